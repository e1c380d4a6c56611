//! The keys that a check reads several times. They may be more than fit into memory.

use bytes::Bytes;
use eyrie_archive::Result;
use eyrie_archive::key_space::KeySpace;
use eyrie_basics::UnixMillis;
use eyrie_catalog::Revision;
use eyrie_paged::PagedMap;
use eyrie_source::etcd::Source;

/// The keys of the source at one revision. Those that are no text are left out: they are not of a Milvus.
#[derive(Debug)]
pub(super) struct SourceKeys {
    pub(super) revision: Revision,
    pairs: PagedMap<String, Vec<u8>>,
}

impl SourceKeys {
    /// Reads the keys that the source has now.
    pub(super) async fn read(source: &Source) -> Result<Self> {
        let mut pairs = PagedMap::new();
        let keep = |pair: eyrie_api::mvccpb::KeyValue| {
            if let Ok(key) = std::str::from_utf8(&pair.key) {
                pairs.insert(key.to_owned(), pair.value.to_vec());
            }
        };
        let revision = source.pairs_now(b"", keep).await?;
        Ok(Self { revision, pairs })
    }

    /// Keys and values, in key order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + Clone {
        self.pairs.iter().map(|(key, value)| (key.into_bytes(), value))
    }

    /// These keys in memory.
    pub(super) fn into_key_space(self) -> KeySpace {
        let pairs = self.iter().map(|(key, value)| (Bytes::from(key), Bytes::from(value))).collect();
        KeySpace { revision: self.revision, at_ms: UnixMillis::now(), pairs }
    }
}
