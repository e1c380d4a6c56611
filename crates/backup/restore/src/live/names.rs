//! The names of collections, for the records of an encrypted archive, which have only their IDs.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{Catalog, PointInTime, Revision};
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::{Key, Roots};
use eyrie_source::etcd::Source;
use eyrie_text::printable;
use serde_json::Value;

use super::RunningMilvus;
use crate::limits::NAMES_READ_LIMIT;

/// What precedes an ID that stands for its collection, and what of that stays before a name. Archives store sentences
/// with these spellings, so they are frozen.
const PREFIXES: [(&str, &str); 3] =
    [("collection with ID ", "collection "), ("ID ", ""), ("collection ", "collection ")];

/// Names by ID.
#[derive(Debug, Clone, Default)]
pub struct CollectionNames(BTreeMap<i64, String>);

impl CollectionNames {
    /// Asks the source, or else decrypts the newest keys of the archive. Has no names if both fail, or are slow.
    #[boxed]
    pub async fn read(config: &Config, archive: &Archive, catalog: &Catalog) -> Self {
        let mut census = Census::default();
        let _ = tokio::time::timeout(NAMES_READ_LIMIT, ask_source(config, catalog, &mut census)).await;
        if census.count() == 0 {
            let _ = tokio::time::timeout(NAMES_READ_LIMIT, read_archive(archive, catalog, &mut census)).await;
        }
        Self(census.collections().map(|(id, name)| (id.0, printable(name))).collect())
    }

    /// Whether names could replace anything in a text. Reading them takes requests, and seconds if the source is down.
    pub fn are_wanted_in(text: &str) -> bool {
        let mut rests = PREFIXES.into_iter().flat_map(|(prefix, _)| text.split(prefix).skip(1));
        rests.any(|rest| rest.starts_with(|letter: char| letter.is_ascii_digit()))
    }

    /// Whether the table has the name of this collection.
    pub fn has(&self, id: i64) -> bool {
        self.0.contains_key(&id)
    }

    /// Replaces the IDs of known collections.
    pub fn fill_in(&self, text: &str) -> String {
        PREFIXES.into_iter().fold(text.to_owned(), |text, (prefix, kept)| self.fill_in_after(&text, prefix, kept))
    }

    /// Like `fill_in`, but in all texts of a value.
    pub fn fill_in_json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.fill_in(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.fill_in_json(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.fill_in_json(field)),
            _ => {}
        }
    }

    fn fill_in_after(&self, text: &str, prefix: &str, kept: &str) -> String {
        let mut parts = text.split(prefix);
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (digits, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
            match digits.parse::<i64>().ok().and_then(|id| self.0.get(&id)) {
                Some(name) => filled.extend([kept, name.as_str(), rest]),
                None => filled.extend([prefix, part]),
            }
        }
        filled
    }
}

/// Where each Milvus of the backup has its keys.
pub fn find_roots(config: &Config, catalog: &Catalog) -> Vec<Roots> {
    let settings = config.milvus.as_ref().and_then(|section| RunningMilvus(section).read_file());
    let meta = settings.map_or_else(|| "meta".to_owned(), |settings| settings.etcd.meta_path);
    catalog.current().source.milvus_roots.iter().map(|root| Roots { meta: meta.clone(), ..Roots::new(root) }).collect()
}

/// Reads the keys of Milvus's root coordinator that begin with a prefix, by default at the latest revision. Returns that
/// revision; `None` if the source no longer has it.
///
/// # Errors
/// The source can't be read.
pub async fn read_root_keys(
    source: &Source,
    roots: &Roots,
    prefix: &str,
    revision: Option<Revision>,
    visit: &mut (dyn FnMut(&Key, &[u8]) + Send),
) -> Result<Option<Revision>> {
    let prefix = format!("{}/{}/root-coord/{prefix}", roots.root, roots.meta);
    let read = source.read_pairs(prefix.as_bytes(), revision.unwrap_or(Revision(0)), |pair| {
        if let Ok(key) = Key::parse(roots, &pair.key) {
            visit(&key, &pair.value);
        }
    });
    read.await
}

async fn ask_source(config: &Config, catalog: &Catalog, census: &mut Census) -> Result<()> {
    let source = Source::connect(&config.source()?).await?;
    for roots in find_roots(config, catalog) {
        read_root_keys(&source, &roots, "database/", None, &mut |key, value| {
            census.put(key.print(&roots).as_bytes(), value)
        })
        .await?;
    }
    Ok(())
}

async fn read_archive(archive: &Archive, catalog: &Catalog, census: &mut Census) -> Result<()> {
    let point = archive.for_view().choose_metadata(catalog, PointInTime::Latest, None).await?;
    point.hold().await.keys().await?.iter().for_each(|(key, value)| census.put(key, value));
    Ok(())
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::record::Collection;

    use super::*;

    #[test]
    fn only_whole_ids_of_known_collections_are_replaced() {
        let names = CollectionNames([(47, "birds".into())].into());
        let [known, unknown] = [47, 471].map(|id| Collection { id, name: None });

        let text = names.fill_in(&format!("{known}, {unknown} and collection 47 lack insert_log/47/1"));

        assert_eq!(text, "birds, ID 471 and collection birds lack insert_log/47/1");
        assert_eq!(names.fill_in("the collection with ID 47"), "the collection birds");
        assert!(names.has(47) && !names.has(471));
        assert!(CollectionNames::are_wanted_in(&text));
        assert!(!CollectionNames::are_wanted_in(&names.fill_in(&format!("7 rows of the collection {known}"))));
    }
}
