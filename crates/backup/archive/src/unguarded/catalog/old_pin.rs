//! Checks a pin that is far behind, without reading every record since.
//!
//! ```text
//! newest checkpoint record ─▶ the one before ─▶ … ─▶ the first one after the pin ─▶ record by record ─▶ pin
//! ```
//! Each of these records has the hash of the next one in this chain.

use eyrie_catalog::limits::RECORD_BYTES_MAX;
use eyrie_catalog::{Catalog, Link, Seq, Sha256, codec, names};
use eyrie_object_storage::bucket::Bucket;
use futures::{StreamExt, TryStreamExt};

use super::reading::read_file;
use crate::Result;

/// Whether a catalog that was read without the pin continues the pinned record. `false` does not say what is wrong.
pub(super) async fn continues(bucket: &Bucket, catalog: &Catalog, pin: Link) -> Result<bool> {
    let read = |seq: Seq| async move {
        read_file(bucket, &names::record(seq), RECORD_BYTES_MAX as u64).await.map(|content| (seq, content))
    };
    if pin.seq < catalog.records_from() {
        let (_, pinned) = read(pin.seq).await?;
        return Ok(pinned.map_or(pin.seq > Seq::FIRST, |bytes| Sha256::of(&bytes) == pin.sha256));
    }

    let mut chain: Vec<Seq> = catalog.checkpoints().iter().map(|(seq, _)| *seq).filter(|seq| *seq >= pin.seq).collect();
    let Some(&first_checkpoint) = chain.first().filter(|seq| **seq <= catalog.head().seq) else { return Ok(false) };
    chain.splice(..0, (pin.seq.0..first_checkpoint.0).map(Seq));
    chain.reverse();

    let mut expected = catalog.checkpoint();
    let mut records = futures::stream::iter(chain).map(read).buffered(bucket.parallel_small_reads());
    while let Some((seq, Some(bytes))) = records.try_next().await? {
        let found = Link { seq, sha256: Sha256::of(&bytes) };
        if Some(found) != expected || seq == pin.seq {
            return Ok(Some(found) == expected && found == pin);
        }
        let Ok(record) = codec::decode_record(&bytes) else { break };
        let previous = record.prev.map(|sha256| Link { seq: Seq(seq.0 - 1), sha256 });
        expected = if seq > first_checkpoint { record.checkpoint } else { previous };
    }
    Ok(false)
}
