//! Gives a restored collection its grants again, when Milvus deletes them with the remains of its dropped namesake.

use std::convert::Infallible;
use std::time::Instant;

use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::progress::Reporter;
use eyrie_archive::{Result, state_file};
use eyrie_basics::UnixMillis;
use eyrie_catalog::Revision;
use eyrie_milvus_client::{Milvus, grants};
use eyrie_milvus_formats::Roots;
use eyrie_milvus_formats::grants::{EndangeredGrants, StoredGrants, StoredNames};
use eyrie_restore::live::names::{find_roots, read_root_keys};
use eyrie_source::etcd::Source;
use serde::{Deserialize, Serialize};

use crate::limits::{GRANTS_KNOWN_FOR_MS, GRANTS_NAMES_AGE_MAX, GRANTS_WATCH_PAUSE};
use crate::notify::Notifications;
use crate::{Monitor, Severity};

/// What outlasts a restart of the agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Watched {
    endangered: Vec<EndangeredGrants>,
    /// The grants that Milvus has deleted, and that were not given again yet.
    swept: Vec<EndangeredGrants>,
    /// When all of them were last seen.
    seen_ms: UnixMillis,
}

struct Keeper<'k> {
    config: &'k Config,
    section: &'k MilvusSection,
    notices: &'k Notifications,
    reporter: &'k Reporter,
    watched: Watched,
    known: Option<Reading>,
}

/// The grants and the collections at one revision.
struct Reading {
    grants: StoredGrants,
    names: StoredNames,
    revision: Revision,
    read_at: Instant,
}

/// The keys of one Milvus in its store.
struct Keys<'k> {
    source: Source,
    roots: &'k Roots,
}

pub(crate) async fn keep_grants(
    config: &Config,
    monitor: &Monitor,
    notices: &Notifications,
    reporter: &Reporter,
) -> Infallible {
    let Some(section) = &config.milvus else { return std::future::pending().await };
    let path = state_file::path(config, "grants", &config.archive.url);
    let mut keeper = Keeper { config, section, notices, reporter, watched: state_file::read(&path), known: None };

    loop {
        tokio::time::sleep(GRANTS_WATCH_PAUSE).await;
        let reading = monitor.archive().borrow().reading.clone();
        let mut all_roots = reading.map(|reading| find_roots(config, &reading.catalog)).unwrap_or_default();
        all_roots.retain(|roots| config.milvus_root().is_none_or(|root| Roots::new(root).root == roots.root));
        let [roots] = &all_roots[..] else { continue };

        let stored = keeper.watched.clone();
        // The backup reports a source that is unreachable.
        if keeper.find_swept(roots).await.is_ok() {
            keeper.give_back().await;
        }
        if keeper.watched != stored
            && let Err(why) = state_file::write(&path, &keeper.watched)
        {
            reporter.warn(format!(
                "{why}; if Milvus deletes grants while the agent restarts, the agent will not detect that"
            ));
        }
    }
}

impl Reading {
    /// Whether the collections need not be read again, given the present grants.
    fn is_current(&self, grants: &StoredGrants) -> bool {
        let names_matter = grants.names_a_collection() || self.names.list_dropped().next().is_some();
        self.grants == *grants && (!names_matter || self.read_at.elapsed() < GRANTS_NAMES_AGE_MAX)
    }
}

impl Keys<'_> {
    async fn read_grants(&self, at: Option<Revision>) -> Result<(StoredGrants, Option<Revision>)> {
        let mut grants = StoredGrants::default();
        let revision = read_root_keys(&self.source, self.roots, "credential/grantee-", at, &mut |key, value| {
            grants.add(key, value)
        })
        .await?;
        Ok((grants, revision))
    }

    /// Returns `None` if the revision is compacted.
    async fn read(&self, at: Option<Revision>) -> Result<Option<Reading>> {
        let (grants, Some(read)) = self.read_grants(at).await? else { return Ok(None) };
        let revision = at.unwrap_or(read);
        let mut names = StoredNames::default();
        let read = read_root_keys(&self.source, self.roots, "database/", Some(revision), &mut |key, value| {
            names.add(key, value)
        })
        .await?;
        Ok(read.map(|_| Reading { grants, names, revision, read_at: Instant::now() }))
    }

    /// The grants just before Milvus forgot a dropped collection between two readings. They may be newer than the first.
    async fn find_last_grants(&self, known: Option<&Reading>, now: &Reading) -> Result<Vec<EndangeredGrants>> {
        let Some(known) = known else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for (name, id) in known.names.list_dropped().filter(|(name, id)| now.names.has_only_namesake(name, *id)) {
            let mut last = Vec::new();
            let mut with = known.revision.0;
            let mut without = now.revision.0;
            while without - with > 1 {
                let middle = with.midpoint(without);
                match self.read(Some(Revision(middle))).await? {
                    Some(past) if past.names.list_dropped().all(|(_, other)| other != id) => without = middle,
                    past => {
                        with = middle;
                        last = past.map(|past| past.names.list_endangered(&past.grants)).unwrap_or_default();
                    }
                }
            }
            found.extend(last.into_iter().filter(|one| one.collection() == name));
        }
        Ok(found)
    }
}

impl Keeper<'_> {
    async fn find_swept(&mut self, roots: &Roots) -> Result<()> {
        let keys = Keys { source: Source::connect(&self.config.source()?).await?, roots };
        let (grants, revision) = keys.read_grants(None).await?;
        if !self.known.as_ref().is_some_and(|known| known.is_current(&grants)) {
            let Some(now) = keys.read(revision).await? else { return Ok(()) };
            // Milvus deletes a collection and the two kinds of keys of its grants one after another.
            tokio::time::sleep(GRANTS_WATCH_PAUSE / 10).await;
            if keys.read_grants(None).await?.0 != now.grants {
                return Ok(());
            }

            let mut earlier = self.watched.endangered.clone();
            for last in keys.find_last_grants(self.known.as_ref(), &now).await? {
                earlier.retain(|one| one.collection_id != last.collection_id);
                earlier.push(last);
                self.watched.seen_ms = UnixMillis::now();
            }
            self.watched.swept.extend(earlier.into_iter().filter(|one| one.are_swept(&now.names, &now.grants)));
            self.watched.endangered = now.names.list_endangered(&now.grants);
            self.known = Some(now);
        }

        if self.watched.swept.is_empty() && !self.watched.endangered.is_empty() {
            self.watched.seen_ms = UnixMillis::now();
        }
        Ok(())
    }

    async fn give_back(&mut self) {
        for swept in std::mem::take(&mut self.watched.swept) {
            let name = swept.collection();
            let Some(left) = self.give(&swept).await else {
                self.watched.swept.push(swept);
                continue;
            };

            let what = format!(
                "Milvus has deleted the grants on {name} while it cleaned up a dropped collection of the same name"
            );
            if left.is_empty() {
                self.reporter.info(format!("{what}; the agent has restored the grants"));
                continue;
            }
            self.reporter.warn(format!("{what}. Do this yourself: {}", left.join("; ")));
            let text = format!(
                "Milvus has deleted the grants on the collection with the ID {} by mistake, so its users will lose \
                 access. Grant the privileges again; the agent's log lists them.",
                swept.collection_id
            );
            self.notices.send("grants-lost", Severity::Critical, text);
        }
    }

    /// Returns what is left to the operator; `None` if Milvus cannot be reached yet.
    async fn give(&self, swept: &EndangeredGrants) -> Option<Vec<String>> {
        // After a long time without the agent, somebody may have revoked one of them.
        let is_recent = UnixMillis::now().since(self.watched.seen_ms) <= GRANTS_KNOWN_FOR_MS;
        let Some(settings) = self.section.connection().ok().filter(|_| is_recent && self.section.address.is_some())
        else {
            return Some(swept.grants.iter().map(|grant| format!("grant {grant}")).collect());
        };
        let milvus = Milvus::connect(&settings).await.ok()?;
        grants::give(&milvus, &swept.collection(), &swept.grants).await.ok()
    }
}
