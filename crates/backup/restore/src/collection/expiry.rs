//! Keeps the TTL of a collection from deleting the restored rows.

use std::collections::BTreeMap;

use eyrie_archive::Result;
use eyrie_archive::findings::CollectionWarning;
use eyrie_basics::UnixMillis;
use eyrie_milvus_formats::Release;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::Deletes;
use eyrie_milvus_formats::row_bounds::TTL;

use super::contents::Contents;
use super::point::Reader;

impl Reader<'_> {
    /// If rows have outlived the TTL since the point in time, removes the TTL. Rows that had expired before are deleted.
    pub(super) async fn outlast_ttl(&mut self, contents: &mut Contents) -> Result<()> {
        let at_point = &contents.at_point;
        let name = at_point.archived.name();
        let backup = &at_point.archived.backup;
        let of_schema = backup.schema.iter().flat_map(|schema| &schema.properties);
        let properties = backup.properties.iter().chain(of_schema);
        if let Some(field) = properties.clone().find(|pair| pair.key == "ttl_field") {
            self.warn(&name, CollectionWarning::ExpiresByField(field.value.clone()));
        }
        let secs = properties.filter(|pair| pair.key == TTL).find_map(|pair| pair.value.parse::<u64>().ok());
        let Some(ttl_ms) = secs.filter(|secs| *secs > 0).map(|secs| secs.saturating_mul(1000)) else { return Ok(()) };

        let first_alive_at = |at_ms: UnixMillis| HybridTs::from_unix_ms(at_ms.unsigned().saturating_sub(ttl_ms)).0;
        // earlier releases serve an expired row until a compaction removes it
        let hides_expired = at_point.version.parse().is_ok_and(|release: Release| release >= Release::V2_6);
        let first_served = if hides_expired { first_alive_at(at_point.at_ms) } else { 0 };
        let first_alive = first_alive_at(UnixMillis::now());
        let (mut hidden, mut outlived) = (BTreeMap::<i64, Deletes>::new(), 0);
        let mut is_counted = true;
        // a partition gets the TTL of the existing collection
        if self.wanted.partition.is_none() {
            let counted = contents.count_rows(self.archive, None, |segment, key, time| match time < first_served {
                true => hidden.entry(segment.segment_id).or_default().add(key.clone(), time + 1),
                false => outlived += u64::from(time < first_alive),
            });
            match counted.await {
                Ok(_) => {}
                Err(error) if error.kind.is_passing_storage_failure() => return Err(error),
                // the copy reports a damaged log
                Err(_) => is_counted = false,
            }
        }
        if is_counted && outlived == 0 {
            self.warn(&name, CollectionWarning::Expires(ttl_ms));
            return Ok(());
        }

        contents.add_deletes(self.archive, &hidden)?;
        let backup = &mut contents.at_point.archived.backup;
        backup.properties.retain(|pair| pair.key != TTL);
        backup.schema.iter_mut().for_each(|schema| schema.properties.retain(|pair| pair.key != TTL));
        self.warn(&name, CollectionWarning::TtlLeftOut { ttl_ms, outlived: is_counted.then_some(outlived) });
        Ok(())
    }
}
