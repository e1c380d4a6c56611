//! What retention keeps at the boundaries of ranges, ages and locks, and after damage or a loss.

use eyrie_catalog::holds::Held;
use eyrie_catalog::record::{
    CheckedWrites, CollectionPeak, Decrease, HoleFound, IndexMerged, MilvusSummary, NamedPoint, Repacked, RowFile,
    RowLogStart, RowMark, RowsCut, Source, Stored, TailCut, TimelineBegan, WriteCheck,
};
use eyrie_catalog::retention::{ByUse, Kept, ObjectPlan, Rule, plan, plan_forget};
use eyrie_catalog::{
    Catalog, Entry, ExpirePlan, LivedMillis, Period, Policy, RecordBody, ReferencedRange, References, Revision, Seq,
    TimelineId, UnixMillis, names,
};

use crate::common::{Archive, full_record, plain, segment, source, stored, unused_object};

const HOUR: i64 = 3_600_000;
const FIRST: TimelineId = TimelineId(1);

#[test]
fn an_object_is_needed_exactly_if_a_kept_or_future_revision_references_it() {
    let second = TimelineId(2);
    let current = TimelineId(3);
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
    let plan = short_plan(&archive);
    let lived = archive.catalog.lived_at(archive.now);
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
    let needed = || object(60);
    let expired = || object(1);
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

#[test]
fn a_hold_keeps_its_revision_with_and_without_the_repair_of_any_file() {
    for at in 10..=30 {
        let mut archive = with_days(Archive::open());
        let held = Held { label: "upgrade".parse().unwrap(), timeline: FIRST, revision: Revision(at), until_ms: None };
        archive.write(RecordBody::Held(held));

        let line = archive.catalog.current();
        let snapshots = line.fulls.values().map(|full| &full.taken.stored.path);
        for path in snapshots.chain(line.tail.values().map(|piece| &piece.segment.stored.path)) {
            let damaged = archive.catalog.clone().with_damage(path.clone(), "a test".into());
            let is_recoverable = damaged.runs(line).iter().any(|run| run.has(Revision(at)));
            let plan = plan(&damaged, &short_policy(), archive.now).unwrap();
            assert_eq!(keeps(&plan, at), is_recoverable, "revision {at}, {path}");
            assert_eq!(removed(&plan, vec![object(at)]), 0, "revision {at}, {path}");
        }
    }
}

#[test]
fn after_two_damages_the_repair_of_the_snapshot_alone_is_enough_for_the_later_revisions() {
    let mut archive = with_days(Archive::open());
    let line = archive.catalog.current();
    let snapshot = line.fulls.values().find(|full| full.taken.revision == Revision(30)).unwrap().taken.stored.clone();
    let segment = line.tail[&Revision(21)].segment.stored.clone();
    let damage = |catalog: Catalog, file: Stored| catalog.with_damage(file.path, "a test".into());

    let damaged = damage(damage(archive.catalog.clone(), segment.clone()), snapshot);
    let policy = Policy { tail: Period::days(30), ..short_policy() };
    archive.write(RecordBody::Expired(plan(&damaged, &policy, archive.now).unwrap().record()));

    let repaired = damage(archive.catalog, segment);
    assert!(repaired.runs(repaired.current()).iter().any(|run| run.has(Revision(32))));
}

#[test]
fn each_point_that_cures_a_loss_stays_until_the_loss_is_accepted() {
    let mut archive = Archive::open();
    archive.full(5);
    archive.cut_mirrored(6, 10, Some(10));
    archive.verify_last();
    // five collections are dropped, after the revisions 15, 25 and so on; a pause follows the first drop
    for (base, left, pause_secs) in [(10, 4, 1), (20, 3, 1800), (30, 2, 1), (40, 1, 1), (50, 0, 1)] {
        archive.full(base);
        let times = (archive.now, UnixMillis(archive.now.0 + pause_secs * 1000));
        let revision = Revision(base + 5);
        let cause = Some(Decrease::Dropped);
        let ended_at_ms = Some(times.1);
        archive.now = times.1;
        archive.write(RecordBody::TailCut(TailCut {
            segment: segment(FIRST, base + 1, base + 10, times, "a"),
            mirrored_to: Some(Revision(base + 10)),
            up_to_date_ms: None,
            milvus: Some(MilvusSummary { collections: left, ..MilvusSummary::default() }),
            peaks: vec![CollectionPeak { revision, collections: left + 1, cause, ended_at_ms, quiet_since_ms: None }],
            rows: None,
        }));
    }
    let point = NamedPoint { timeline: FIRST, revision: Revision(50), at: "50".into() };
    archive.write(RecordBody::WriteCheck(WriteCheck::begin(CheckedWrites::EndedLog { log: archive.now }, Some(point))));
    archive.now.0 += 30 * HOUR;
    archive.full(60);
    archive.cut_mirrored(61, 70, Some(70));
    archive.verify_last();

    for keep_before_loss in [true, false] {
        let plan = plan(&archive.catalog, &Policy { keep_before_loss, ..short_policy() }, archive.now).unwrap();
        // verified, before all drops, after the pause, the last with most collections, and those of the check
        for at in [7, 15, 25, 35, 50, 51] {
            assert_eq!(keeps(&plan, at), keep_before_loss, "revision {at}");
        }
        assert!(!keeps(&plan, 45));
    }
}

#[test]
fn a_timeline_without_objects_leaves_the_newest_and_the_newest_verified_point_with_objects() {
    let mut archive = with_days(Archive::open());
    archive.full(70);
    archive.cut_mirrored(71, 80, Some(80));
    archive.now.0 += 30 * HOUR;
    let source = Source { objects: false, ..source() };
    archive.write(RecordBody::TimelineBegan(TimelineBegan { parent: None, why: "a test".into(), source }));
    archive.full(5);
    archive.verify_last();

    for (at, stays) in [(55, false), (69, true), (80, true)] {
        assert_eq!(keeps(&short_plan(&archive), at), stays, "revision {at}");
        assert_eq!(plan_forget(&archive.catalog, FIRST, Some(Revision(at))).is_err(), stays, "revision {at}");
    }
}

#[test]
fn a_snapshot_with_missing_objects_does_not_take_the_place_of_a_complete_one() {
    let by_count = Policy { keep_last: 2, ..short_policy() };
    let by_slot = Policy { fulls: vec![Rule { every: Period::days(2), keep: Period::days(30) }], ..short_policy() };
    for (policy, incomplete, complete) in [(by_count, 50, 40), (by_slot, 30, 20)] {
        let mut archive = with_days(Archive::open());
        assert!(!keeps(&plan(&archive.catalog, &policy, archive.now).unwrap(), complete), "{policy}");

        let from = Revision(incomplete);
        let objects = vec![object(incomplete).source];
        let hole = HoleFound {
            from,
            to: Some(from),
            cause: "a test".into(),
            code: None,
            objects,
            count: 1,
            details: Vec::new(),
        };
        archive.write(RecordBody::HoleFound(hole));
        assert!(keeps(&plan(&archive.catalog, &policy, archive.now).unwrap(), complete), "{policy}");
    }
}

#[test]
fn replaced_files_stay_while_they_are_young_or_their_replacement_is_damaged() {
    let index = |nonce: &str| stored(names::index(Seq(1), nonce, names::Encoding::default()).unwrap());
    let mut archive = with_days(Archive::open());
    let of_tail = archive.merge(61, 70);
    let packs = vec![stored(names::pack(names::PackId(1)))];
    let of_pack = archive.write(RecordBody::Repacked(Repacked { piece: index("a"), packs }));
    let piece = index("b");
    let up_to = of_pack;
    let merged = IndexMerged { piece, from: None, is_rebuilt: false, up_to, objects: 0, bytes: 0, stored_bytes: 0 };
    let of_index = archive.write(RecordBody::IndexMerged(merged));

    let expired = |catalog: &Catalog, minutes: i64| {
        plan(catalog, &short_policy(), UnixMillis(archive.now.0 + minutes * 60_000)).unwrap().record().superseded
    };
    assert!(expired(&archive.catalog, 59).is_empty());
    assert_eq!(expired(&archive.catalog, 61), [of_tail, of_index]);
    assert_eq!(expired(&archive.catalog, 25 * 60), [of_tail, of_pack, of_index]);

    let tail = archive.catalog.current().tail[&Revision(61)].segment.stored.path.clone();
    for (path, other) in [(tail, of_index), (index("b").path, of_tail)] {
        assert_eq!(expired(&archive.catalog.clone().with_damage(path, "a test".into()), 61), [other]);
    }
}

#[test]
fn all_rows_after_the_newest_restorable_revision_stay() {
    let mut archive = with_days(Archive::open());
    let began_ms = archive.now;
    let from = Revision(70);
    let log = RowLogStart { began_ms, from, queue: "kafka".into(), is_streaming: false, lacks_until_ms: None };
    // the queue is read on, while the change log has a gap
    archive.gap(71);
    for part in 0..5 {
        let at_ms = archive.now;
        let stored = stored(names::rows(FIRST, part, part, "a").unwrap());
        let first = part;
        let last = part;
        let oldest_ms = at_ms;
        let before_ms = began_ms;
        let newest_ms = at_ms;
        let file = RowFile { first, last, oldest_ms, before_ms, newest_ms, is_encrypted: false, head: plain(), stored };
        let mark = RowMark { parts: part + 1, revision: Revision(80), checkpoint_ms: at_ms, ..RowMark::default() };
        archive.write(RecordBody::RowsCut(RowsCut { log: log.clone(), file: Some(file), mark }));
    }
    archive.now.0 += 30 * HOUR;

    let expired = short_plan(&archive).record();
    assert!(expired.rows.is_empty() && !expired.fulls.is_empty(), "{expired:?}");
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
    plan(&archive.catalog, &short_policy(), archive.now).unwrap()
}

fn short_policy() -> Policy {
    Policy { fulls: Vec::new(), keep_last: 1, tail: Period::hours(1), min_age: Period::days(1), ..Policy::default() }
}

/// Whether a revision of the first timeline stays recoverable.
fn keeps(plan: &ExpirePlan, at: i64) -> bool {
    plan.kept.iter().any(|kept| kept.timeline == FIRST && (kept.from.0..=kept.to.0).contains(&at))
}

/// How many of these versions of one object are deleted.
fn removed(plan: &ExpirePlan, versions: Vec<Entry>) -> usize {
    ObjectPlan::of_paths(plan, std::iter::once(versions), &ByUse { current: FIRST }).removed.len()
}

/// An old object that only this revision references.
fn object(revision: i64) -> Entry {
    let uses = vec![ReferencedRange { timeline: FIRST, from: Revision(revision), to: Some(Revision(revision)) }];
    Entry { uses, ..unused_object() }
}
