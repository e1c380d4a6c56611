//! Decides whether an archive is still the origin of a replica, with the history that was copied.

use super::position;
use crate::{
    Error, ErrorKind,
    catalog::{Catalog, TailPiece, Timeline},
    codec,
    ids::Sha256,
    record::Position,
    spans::subtract,
};

/// Checks that a replica that has lost a record can do without what it has copied since. A round copies that again, as
/// far as the origin still has it.
///
/// # Errors
/// [`ErrorKind::Occupied`] if those copies are the only ones of any revision.
pub fn check_stranded_copies(origin: &Catalog, replica: &Catalog) -> Result<(), Error> {
    let Some(with_copies) = replica.with_stranded_copies() else { return Ok(()) };
    for line in with_copies.timelines() {
        let runs_in = |other: &Catalog| other.timeline(line.id).map(|line| other.runs(line)).unwrap_or_default();
        let elsewhere = runs_in(origin).into_iter().chain(runs_in(replica));
        let Some(run) = subtract(with_copies.runs(line), elsewhere).into_iter().next() else { continue };

        let what = format!(
            "the replica has lost a catalog record, and another copy would remove revisions {} to {} of timeline {}, \
             which the original archive no longer has",
            run.from, run.to, line.id
        );
        let next = "keep this replica: it can still restore these revisions. Choose an empty bucket, prefix or \
                    directory for a new replica";
        return Err(Error::new(ErrorKind::Occupied, what).advise(next));
    }
    Ok(())
}

/// Checks that a round may copy `origin` to `replica`.
///
/// # Errors
/// [`ErrorKind::Occupied`] if it is no replica of this archive, or the origin was set back.
pub fn check_origin(origin: &Catalog, replica: &Catalog) -> Result<(), Error> {
    let refused = |what: String, next: &'static str| Err(Error::new(ErrorKind::Occupied, what).advise(next));
    match &replica.replica {
        None if replica.is_blank() && replica.archive != origin.archive => Ok(()),
        None => refused(
            format!("the destination contains archive {}, which is not a replica", replica.archive),
            "choose an empty bucket, prefix or directory for the replica",
        ),
        Some(known) if known.promoted.is_some() => refused(
            format!(
                "a backup has continued this replica, so the replica is now an independent archive ({})",
                replica.archive
            ),
            "make sure that only one site is in use; choose an empty bucket, prefix or directory for a new replica",
        ),
        Some(known) if known.of != origin.archive => refused(
            format!("the destination is a replica of archive {}, not of archive {}", known.of, origin.archive),
            "keep this replica: it may be the only copy of that archive. Choose an empty bucket, prefix or directory \
             for a new replica",
        ),
        Some(known) => match known.position.and_then(|position| find_setback(origin, replica, position)) {
            Some(sign) => Err(set_back(&sign)),
            None => Ok(()),
        },
    }
}

/// Checks the content of the origin's record that the replica's position names.
///
/// # Errors
/// [`ErrorKind::Occupied`] if it is another record than the one that was copied.
pub fn check_pinned_record(replica: &Catalog, content: &[u8]) -> Result<(), Error> {
    match position(replica) {
        // a damaged record says nothing
        Some(position) if Sha256::of(content) != position.head.sha256 && codec::decode_record(content).is_ok() => {
            Err(set_back(&format!("its record {} differs from the record that was copied", position.head.seq)))
        }
        _ => Ok(()),
    }
}

fn set_back(sign: &str) -> Error {
    let what = format!(
        "the original archive was rolled back to an earlier state: {sign}. The replica has data that the original \
         archive has lost"
    );
    Error::new(ErrorKind::Occupied, what).advise(
        "restore the newest files of the original archive; or continue the backup on the replica; or keep this \
         replica, and choose an empty bucket, prefix or directory for a new replica",
    )
}

/// Misses a rollback if the origin has expired the copied record and change log, and has since reached a higher
/// revision.
fn find_setback(origin: &Catalog, replica: &Catalog, position: Position) -> Option<String> {
    if origin.head.seq < position.head.seq {
        return Some(format!("it ends with record {}, but record {} was copied", origin.head.seq, position.head.seq));
    }
    replica.timelines().filter(|own| own.id <= position.timeline).find_map(|own| {
        // the first one began with the archive, at a time that a repair of the first record does not know
        let has_same_beginning =
            |theirs: &Timeline| own.id == crate::TimelineId(1) || theirs.began_at_ms == own.began_at_ms;
        let is_same = |theirs: &&Timeline| has_same_beginning(theirs) && continues(theirs, own, position);
        let sign = || format!("its timeline {} does not continue the timeline that was copied", own.id);
        origin.timeline(own.id).filter(is_same).is_none().then(sign)
    })
}

/// Whether the origin's timeline agrees with the replica's. This holds also when the origin has expired its records.
fn continues(theirs: &Timeline, own: &Timeline, position: Position) -> bool {
    let newest_full = own.newest_full().map(|full| full.taken.revision);
    let mut new_fulls = theirs.fulls.range(position.next_item..).map(|(_, full)| full.taken.revision);

    theirs.seen.map(|seen| seen.revision) >= own.seen.map(|seen| seen.revision)
        && new_fulls.all(|revision| Some(revision) >= newest_full)
        && theirs.tail.values().all(|piece| agrees(piece, own))
        && theirs
            .rows
            .paired(&own.rows.logs)
            .all(|(theirs, own)| own.is_none_or(|own| own.mark.parts <= theirs.mark.parts))
}

/// Whether the replica has nothing of a segment's revisions, or the segment, or segments that it was merged from.
fn agrees(theirs: &TailPiece, own: &Timeline) -> bool {
    let theirs = &theirs.segment;
    own.overlapping(theirs.first, theirs.last).all(|piece| {
        let own = &piece.segment;
        let is_contained = theirs.first <= own.first && own.last <= theirs.last;
        let has_same_times = (own.first != theirs.first || own.first_at_ms == theirs.first_at_ms)
            && (own.last != theirs.last || own.last_at_ms == theirs.last_at_ms);
        own.stored.path == theirs.stored.path || (theirs.followed_as.is_some() && is_contained && has_same_times)
    })
}
