//! Lost records that the user has accepted are no longer damage: nothing can repair them, and nothing needs them.

use eyrie_archive::unguarded::catalog::read_record;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{Catalog, Damage, RecordBody, Seq};

/// The damage without those records. A writer notes them in its first record, and writes a checkpoint next.
///
/// # Errors
/// The bucket failed.
pub async fn leave_out(archive: &Archive, catalog: &Catalog, mut damage: Vec<Damage>) -> Result<Vec<Damage>> {
    // readers begin at the newest checkpoint that they can use
    if damage.iter().any(Damage::is_of_checkpoint) {
        return Ok(damage);
    }
    for (checkpoint, _) in catalog.checkpoints() {
        if !damage.iter().filter_map(Damage::lost_range).any(|(_, to)| to < *checkpoint) {
            continue;
        }
        let before = read_record(archive.unguarded().bucket(), Seq(checkpoint.0.saturating_sub(1))).await?;
        let Some(RecordBody::WriterTookOver(takeover)) = before.map(|record| record.what) else { continue };

        // the first record can be repaired
        let is_accepted = |(from, to): (Seq, Seq)| {
            from > Seq::FIRST && takeover.accepted.iter().any(|(first, last)| *first <= from && to <= *last)
        };
        // records that the writer has read without the lost ones may not fit
        let follows_loss = |seq: Seq| seq <= *checkpoint && takeover.accepted.iter().any(|(first, _)| *first < seq);
        damage.retain(|one| match one {
            Damage::Unfit { seq, .. } => !follows_loss(*seq),
            _ => !one.lost_range().is_some_and(is_accepted),
        });
    }
    Ok(damage)
}
