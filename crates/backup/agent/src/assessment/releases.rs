//! Which release of Milvus is running, and whether a drill has restored a point in time of that release.

use eyrie_catalog::assessment::{Finding, Untested};
use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_catalog::record::Drilled;
use eyrie_catalog::{Catalog, Revision};
use eyrie_milvus_formats::{Key, Roots, version_in};
use eyrie_restore::live::names::find_roots;
use eyrie_source::etcd::Source;
use eyrie_text::printable;

use crate::limits::STORE_READ_LIMIT;

/// The releases that Milvus's keys name: those of its processes, and since 2.6.8 the one that was started last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MilvusReleases {
    /// Empty if they are not known. There are several during a rolling upgrade, or for several Milvus instances.
    pub names: BTreeSet<String>,
    /// Every later revision has the same releases.
    pub(crate) since: Revision,
    /// Whether one Milvus has processes of different releases.
    pub(crate) is_upgrading: bool,
}

impl MilvusReleases {
    /// Reads them from the store. One that cannot be read gives none, since that is a finding of its own.
    #[boxed]
    pub async fn read(config: &Config, catalog: &Catalog) -> Self {
        let roots = find_roots(config, catalog);
        if roots.is_empty() || config.source.endpoints.is_empty() {
            return Self::default();
        }
        let read = tokio::time::timeout(STORE_READ_LIMIT, Self::read_sessions(config, &roots)).await;
        read.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Whether the last drill has passed with these releases; `None` if they or those of the drill are not known.
    pub(crate) fn are_tested_by(&self, last: Option<&Drilled>) -> Option<bool> {
        if self.names.is_empty() {
            return None;
        }
        let Some(drill) = last.filter(|drill| drill.ok && !drill.has_doubt()) else { return Some(false) };
        drill.milvus_releases().map(|tested| *tested == self.names)
    }

    /// The finding that the last drill has passed with other releases. A failed or doubted drill is a finding of its own.
    pub(crate) fn find_untested(&self, catalog: &Catalog) -> Option<Finding> {
        let drill = find_last_drill(catalog).map(|drill| &drill.what).filter(|drill| drill.ok && !drill.has_doubt())?;
        let tested = drill.milvus_releases().filter(|_| self.are_tested_by(Some(drill)) == Some(false))?;
        Some(Finding::Untested(Untested::Release(name_releases(tested), name_releases(&self.names))))
    }

    async fn read_sessions(config: &Config, all_roots: &[Roots]) -> Result<Self> {
        let source = Source::connect(&config.source()?).await?;
        let mut releases = Self::default();
        for roots in all_roots {
            let mut own = BTreeSet::new();
            let prefix = format!("{}/{}/session/", roots.root, roots.meta);
            let read = source.pairs_now(prefix.as_bytes(), |pair| {
                if let Some(name) = Key::parse(roots, &pair.key).ok().and_then(|key| version_in(&key, &pair.value)) {
                    own.insert(name);
                    releases.since = releases.since.max(Revision(pair.mod_revision));
                }
            });
            read.await?;
            releases.is_upgrading |= own.len() > 1;
            releases.names.append(&mut own);
        }
        Ok(releases)
    }
}

/// Releases in a sentence, such as `Milvus 3.0.8`.
pub(crate) fn name_releases(names: &BTreeSet<String>) -> String {
    let names: Vec<String> = names.iter().map(|name| printable(name.as_bytes())).collect();
    format!("Milvus {}", names.join(" and "))
}

/// The last drill of the newest point in time.
pub(crate) fn find_last_drill(catalog: &Catalog) -> Option<&eyrie_catalog::catalog::Past<Drilled>> {
    catalog.drills().iter().rfind(|drill| drill.what.is_of_newest())
}
