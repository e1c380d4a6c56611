//! What retention keeps at the boundaries of ranges, ages and locks.

use eyrie_archive::holds::Held;
use eyrie_archive::retention::{ByUse, Kept, Listed, ObjectPlan, plan};
use eyrie_archive::{
    Entry, ExpirePlan, LivedMillis, Period, Policy, RecordBody, ReferencedRange, References, Revision, SourcePath,
    TimelineId, UnixMillis, names,
};

use crate::common::{Archive, full_record, hash, stored};

const HOUR: i64 = 3_600_000;
const FIRST: TimelineId = TimelineId(1);

#[test]
fn an_object_is_needed_exactly_if_a_kept_or_future_revision_references_it() {
    let (second, current) = (TimelineId(2), TimelineId(3));
    let kept = [(FIRST, 2, 2), (FIRST, 5, 7), (second, 1, 3), (second, 8, 8), (current, 4, 6)];
    let ranges = kept.map(|(timeline, from, to)| Kept { timeline, from: Revision(from), to: Revision(to) });
    for timeline in [FIRST, second, current] {
        let is_kept = |at: i64| kept.iter().any(|&(line, from, to)| line == timeline && (from..=to).contains(&at));
        for from in 1..=9 {
            for to in (from..=9).map(Some).chain([None]) {
                let expected = (from..=to.unwrap_or(9)).any(is_kept) || (timeline == current && to.is_none());
                let range = ReferencedRange { timeline, from: Revision(from), to: to.map(Revision) };
                let expired = object(1).uses[0];
                for uses in [vec![range], vec![expired, range], vec![range, expired]] {
                    assert_eq!(ByUse { current }.need(&ranges, &Entry { uses, ..object(1) }), expected, "{range:?}");
                }
            }
        }
    }
}

#[test]
fn references_of_another_timeline_or_of_later_revisions_free_nothing() {
    let read = Kept { timeline: FIRST, from: Revision(10), to: Revision(20) };
    let listed = Listed { of: &[read], objects: &std::collections::BTreeSet::new() };
    assert!(listed.need(&[Kept { timeline: TimelineId(2), ..read }], &object(1)));
    assert!(listed.need(&[Kept { from: Revision(9), ..read }], &object(1)));
}

#[test]
fn a_hold_of_any_revision_keeps_it_and_the_objects_that_only_it_references() {
    for at in 10..=30 {
        let mut archive = with_days(Archive::open());
        assert_eq!(removed(&short_plan(&archive), vec![object(at)]), 1, "revision {at} without a hold");

        let held = Held { label: "upgrade".parse().unwrap(), timeline: FIRST, revision: Revision(at), until_ms: None };
        archive.write(RecordBody::Held(held));
        let plan = short_plan(&archive);
        assert!(plan.kept.iter().any(|kept| (kept.from.0..=kept.to.0).contains(&at)), "revision {at}");
        assert_eq!(removed(&plan, vec![object(at)]), 0, "revision {at}");
    }
}

#[test]
fn an_unreferenced_object_stays_while_it_is_young_or_locked() {
    let archive = with_days(Archive::open());
    let (plan, lived) = (short_plan(&archive), archive.catalog.lived_at(archive.now));
    let min_age = Period::days(1).millis();
    for (age, lock, count) in [
        (0, None, 0),
        (min_age - 1, None, 0),
        (min_age + 1, None, 1),
        (min_age + 1, Some(1), 0),
        (min_age + 1, Some(-1), 1),
    ] {
        let mut entry = Entry { lived_ms: LivedMillis(lived.0 - age), ..object(1) };
        entry.stored.locked_until_ms = lock.map(|left_ms: i64| UnixMillis(archive.now.0 + left_ms));
        assert_eq!(removed(&plan, vec![entry]), count, "age {age}, lock {lock:?}");
    }
}

#[test]
fn the_newest_version_of_an_object_stays_as_long_as_an_older_one() {
    let plan = short_plan(&with_days(Archive::open()));
    let (needed, expired) = (|| object(60), || object(1));
    assert_eq!(removed(&plan, vec![needed(), expired()]), 0);
    assert_eq!(removed(&plan, vec![needed(), expired(), expired()]), 1);
    assert_eq!(removed(&plan, vec![expired(), needed()]), 1);
    assert_eq!(removed(&plan, vec![expired(), expired()]), 2);
}

#[test]
fn a_snapshot_and_its_objects_stay_until_its_lock_ends() {
    for (lock_hours, expires) in [(1000, false), (1, true)] {
        let mut archive = Archive::open();
        let mut record = full_record(10, archive.now);
        if let RecordBody::FullTaken(full) = &mut record {
            full.stored.locked_until_ms = Some(UnixMillis(archive.now.0 + lock_hours * HOUR));
        }
        let locked = archive.write(record);
        let plan = short_plan(&with_days(archive));
        assert_eq!(plan.record().fulls.contains(&locked), expires);
        assert_eq!(removed(&plan, vec![object(10)]), usize::from(expires));
    }
}

/// Adds six days, each with a verified snapshot and two segments: the revisions 10 to 70.
fn with_days(mut archive: Archive) -> Archive {
    for revision in [10, 20, 30, 40, 50, 60] {
        archive.now.0 += 24 * HOUR;
        archive.full(revision);
        archive.cut_mirrored(revision + 1, revision + 5, Some(revision + 5));
        archive.cut_mirrored(revision + 6, revision + 10, Some(revision + 10));
        archive.verify_last();
    }
    archive
}

fn short_plan(archive: &Archive) -> ExpirePlan {
    let (tail, min_age) = (Period::hours(1), Period::days(1));
    let policy = Policy { fulls: Vec::new(), keep_last: 1, tail, min_age, ..Policy::default() };
    plan(&archive.catalog, &policy, archive.now).unwrap()
}

/// How many of these versions of one object are deleted.
fn removed(plan: &ExpirePlan, versions: Vec<Entry>) -> usize {
    ObjectPlan::of_paths(plan, std::iter::once(versions), &ByUse { current: FIRST }).removed.len()
}

/// An old object that only this revision references.
fn object(revision: i64) -> Entry {
    let source = SourcePath::new("files/a").unwrap();
    let stored = stored(names::object(&source, names::Encoding::default()).unwrap());
    let uses = vec![ReferencedRange { timeline: FIRST, from: Revision(revision), to: Some(Revision(revision)) }];
    Entry { source, len: 1, sha256: hash("a"), crc32c: None, blocks: None, stored, lived_ms: LivedMillis(0), uses }
}
