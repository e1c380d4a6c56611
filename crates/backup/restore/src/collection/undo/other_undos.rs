//! What follows for an undo from the other undos of its collection.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use eyrie_archive::rows::{last_of, millis_of};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::undo::{Rules, Undone};

use super::UndoRequest;
use super::journal::{Journal, Recorded};

/// The times from the start of the first millisecond to the end of the last.
pub(super) fn span((from_ms, to_ms): (UnixMillis, UnixMillis)) -> RangeInclusive<HybridTs> {
    HybridTs::from_unix_ms(from_ms.unsigned())..=last_of(to_ms)
}

/// The milliseconds of the first and the last time.
pub(super) fn find_ends(times: &BTreeSet<HybridTs>) -> Option<(UnixMillis, UnixMillis)> {
    Some((millis_of(*times.first()?), millis_of(*times.last()?)))
}

/// For each request of these undos, the requests that its undo has taken back.
pub(super) fn map_requests(undos: &[Recorded]) -> BTreeMap<HybridTs, Undone> {
    let mut requests = BTreeMap::new();
    for undo in undos {
        let undone = Undone { period: span(undo.period), requests: undo.selected.clone().map(Arc::new) };
        requests.extend(undo.times.iter().map(|time| (*time, undone.clone())));
    }
    requests
}

/// The last time of each undo. One with the first version of the journal has taken back only what it has overwritten.
pub(super) fn list_ends(undos: &[Recorded]) -> Vec<HybridTs> {
    undos.iter().filter(|undo| undo.id.is_some()).filter_map(|undo| undo.times.last().copied()).collect()
}

/// Whether an undo has taken back the same requests, and was not taken back itself.
pub(super) fn is_recorded(rules: &Rules) -> bool {
    let undone = Undone { period: rules.period.clone(), requests: rules.requests.clone().map(Arc::new) };
    let undos = || rules.undo_ends.iter().map(|end| (end, &rules.earlier_undos[end]));
    undos().any(|(end, one)| *one == undone && !undos().any(|(_, other)| other.contains(end)))
}

/// An interrupted undo may have overtaken writes of the application, and only that undo repairs them.
pub(super) fn refuse_unfinished(journal: &Journal, request: &UndoRequest) -> Result<()> {
    let may_follow_start = |undo: &Recorded| {
        let unanswered = undo.unanswered.iter().map(|intent| intent.to_ms);
        undo.times.iter().map(|time| millis_of(*time)).chain(unanswered).any(|at_ms| at_ms >= request.from_ms)
    };
    let other = journal.list_unfinished()?.into_iter().find(|(undo, _)| may_follow_start(undo));

    // two interrupted undos must not wait for each other
    let (Some((undo, places)), false) = (other, journal.is_resumed()) else { return Ok(()) };
    Err(Error::new(ErrorKind::Request, "another undo of this collection is running, or was interrupted").advise(format!(
        "finish that undo first: run its command again, with {}. You can revert it afterwards. If it cannot finish, \
         delete {places}; its writes then count as writes of the application",
        write_flags(undo.period),

    )))
}

/// A period with the writes of an undo, but without the start of its mistake, would bring the mistake back. The same
/// command has such a period when it is repeated with relative times.
pub(super) fn refuse_redo(finished: &[Recorded], request: &UndoRequest) -> Result<()> {
    let period = span((request.from_ms, request.to_ms));
    let is_cut =
        |undo: &&Recorded| undo.period.0 < request.from_ms && undo.times.range(period.clone()).next().is_some();
    let Some(undo) = finished.iter().filter(is_cut).min_by_key(|undo| undo.period) else { return Ok(()) };

    let cause = format!(
        "this period contains the writes of the finished undo with {}, so undoing this period could repeat the \
         original mistake",
        write_flags(undo.period)
    );
    Err(Error::new(ErrorKind::Request, cause).advise(format!(
        "if you mean the same mistake, nothing is left to do. For another mistake, choose a period without those \
         writes, or pass --min-rows. To revert the finished undo, pass {} --of-undo",
        write_flags(find_written(undo))
    )))
}

/// Where Milvus generates keys, an undo moves rows to keys that an overlapping period does not connect with the old ones.
pub(super) fn refuse_moved_rows(finished: &[Recorded], request: &UndoRequest) -> Result<()> {
    let period = (request.from_ms, request.to_ms);
    let refuse = |undo: &Recorded, advice: String| {
        let cause = format!(
            "Milvus generates the primary keys, so the undo with {} may have given new keys to rows of this period",
            write_flags(undo.period)
        );
        Err(Error::new(ErrorKind::Request, cause).advise(advice))
    };
    let find_reversal = |undo: &Recorded| finished.iter().find(|other| other.period == find_written(undo));

    for undo in finished.iter().filter(|undo| find_written(undo) != period) {
        let has_its_writes = undo.times.range(span(period)).next().is_some();
        let overlaps = undo.period != period && undo.period.0 <= period.1 && period.0 <= undo.period.1;
        if has_its_writes || overlaps && request.removes_inserts {
            let (first_ms, last_ms) = find_written(undo);
            return refuse(
                undo,
                format!(
                    "undo each mistake with its own period. Exclude the period of the earlier undo, and its writes \
                     from {first_ms} to {last_ms}. If the earlier undo kept the old keys, set `allow_insert_auto_id` \
                     again instead"
                ),
            );
        }

        if undo.period != period || !request.removes_inserts {
            continue;
        }

        // each reversal takes back the one before
        let chain: Vec<&Recorded> =
            std::iter::successors(Some(undo), |undo| find_reversal(undo)).take(finished.len()).collect();
        if let Some(last) = chain.last()
            && chain.len().is_multiple_of(2)
        {
            let command = request.renderer.write_reversal(find_written(last), true);
            return refuse(last, format!("revert that undo instead, with `{command}`"));
        }
    }
    Ok(())
}

/// The times of its first and last write.
fn find_written(undo: &Recorded) -> (UnixMillis, UnixMillis) {
    find_ends(&undo.times).unwrap_or_default()
}

fn write_flags((from_ms, to_ms): (UnixMillis, UnixMillis)) -> String {
    format!("--from {} --to {}", from_ms.to_local_millis(), to_ms.to_local_millis())
}

#[cfg(test)]
mod tests {
    use eyrie_milvus_formats::ids::CollectionId;

    use super::super::journal::Line;
    use super::*;
    use crate::render::{Operation, Renderer};

    fn make_request(from_ms: i64, to_ms: i64) -> UndoRequest {
        UndoRequest {
            collection: "birds".into(),
            from_ms: UnixMillis(from_ms),
            to_ms: UnixMillis(to_ms),
            min_rows: 0,
            removes_inserts: true,
            is_reversal: false,
            key_map: None,
            renderer: Renderer::new(Operation::Undo, Vec::<String>::new()),
        }
    }

    #[test]
    fn an_interrupted_undo_stops_those_that_would_meet_its_writes() {
        let state = tempfile::tempdir().unwrap();
        let read = |from, to| {
            Journal::read(state.path(), CollectionId(7), (UnixMillis(from), UnixMillis(to)), BTreeMap::new()).unwrap().0
        };
        let mut interrupted = read(10, 20);
        interrupted.begin(None).unwrap();
        interrupted.append(&[Line::Found(HybridTs::from_unix_ms(30).0)]).unwrap();

        let check = |from, to| refuse_unfinished(&read(from, to), &make_request(from, to));
        assert!(
            check(5, 20)
                .unwrap_err()
                .next_step(eyrie_text::ArchiveFlags::NONE)
                .contains("--from 1970-01-01T00:00:00.010Z")
        );
        assert!(check(10, 20).is_ok() && check(40, 50).is_ok());
    }

    #[test]
    fn a_period_has_the_writes_of_an_undo_only_together_with_its_mistake() {
        let times = [HybridTs::from_unix_ms(30)].into();
        let undos = [Recorded { period: (UnixMillis(10), UnixMillis(20)), times, ..Recorded::default() }];
        let is_accepted = |(from, to)| refuse_redo(&undos, &make_request(from, to)).is_ok();
        assert_eq!([(15, 35), (10, 35), (15, 29), (31, 35)].map(is_accepted), [false, true, true, true]);
    }

    #[test]
    fn a_period_whose_rows_have_new_keys_is_neither_widened_nor_undone_after_its_reversal() {
        let undos = [(10, 20, 30), (30, 30, 40)].map(|(from, to, written)| Recorded {
            period: (UnixMillis(from), UnixMillis(to)),
            times: [HybridTs::from_unix_ms(written)].into(),
            ..Recorded::default()
        });
        let check = |count, from, to| refuse_moved_rows(&undos[..count], &make_request(from, to));

        assert!(check(1, 5, 20).is_err() && check(1, 25, 35).is_err());
        assert!(
            check(1, 10, 20).is_ok() && check(1, 30, 30).is_ok() && check(2, 40, 40).is_ok() && check(2, 1, 9).is_ok()
        );
        assert!(check(2, 10, 20).unwrap_err().next_step(eyrie_text::ArchiveFlags::NONE).contains("00.040Z --of-undo"));
    }
}
