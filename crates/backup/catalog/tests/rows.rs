//! The row log in the catalog: what a point in time needs of it, and what merges, damage and retention leave.

use std::collections::BTreeSet;

use eyrie_catalog::holds::Held;
use eyrie_catalog::record::{
    ChannelMark, RowFile, RowLogStart, RowMark, RowStop, RowsCut, RowsMerged, RowsStopped, Stored,
};
use eyrie_catalog::retention::{Period, Policy, Rule, plan};
use eyrie_catalog::rows::{RowGap, RowVerdict};
use eyrie_catalog::{Catalog, RecordBody, Revision, TimelineId, UnixMillis, names};

use crate::common::{Archive, Chance, plain, stored};

const MINUTE: i64 = 60_000;

/// A Milvus that is written to, and its archive.
struct Scene {
    archive: Archive,
    log: RowLogStart,
    mark: RowMark,
    /// For each revision: its checkpoint, and the time of the next revision.
    periods: Vec<(Revision, UnixMillis, UnixMillis)>,
}

#[test]
fn a_revision_needs_the_files_from_its_checkpoint_to_its_time() {
    let mut scene = Scene::new();
    (0..3).for_each(|_| scene.write(false));
    scene.write(true);
    (0..3).for_each(|_| scene.write(false));

    assert_eq!(parts_of(&scene.archive.catalog, scene.periods[2]), Ok(BTreeSet::from([0, 1, 2])));
    assert_eq!(parts_of(&scene.archive.catalog, scene.periods[5]), Ok(BTreeSet::from([3, 4, 5])));
    assert_eq!(scene.archive.catalog.protection().row_log.unwrap().until_ms, Some(scene.mark.until_ms));
}

#[test]
fn damage_counts_until_milvus_has_flushed_its_rows() {
    let mut scene = Scene::new();
    (0..3).for_each(|_| scene.write(false));
    let file = scene.archive.catalog.current().rows.files().nth(1).unwrap().file.clone();
    let damage = |scene: &Scene| scene.archive.catalog.clone().with_damage(file.stored.path.clone(), "a test".into());

    let catalog = damage(&scene);
    let protection = catalog.protection().row_log.unwrap();
    assert!(protection.until_ms < Some(file.oldest_ms) && protection.gap.is_some() && catalog.is_row_log_broken());
    assert_eq!(verdict(&catalog, scene.periods[0].0), Some(RowVerdict::Archived));
    assert!(matches!(verdict(&catalog, scene.periods[2].0), Some(RowVerdict::Gap { cause: RowGap::Damaged { .. } })));

    scene.write(true);
    let catalog = damage(&scene);
    assert_eq!(verdict(&catalog, scene.periods[3].0), Some(RowVerdict::Archived));
    assert!(!catalog.is_row_log_broken());
}

#[test]
fn a_part_whose_record_is_lost_is_a_gap() {
    let mut scene = Scene::new();
    scene.write(false);
    let before = scene.mark.until_ms;
    scene.mark.parts += 1;
    scene.write(false);

    assert_eq!(parts_of(&scene.archive.catalog, scene.periods[1]), Err(RowGap::Missing));
    assert!(scene.archive.catalog.protection().row_log.unwrap().until_ms <= Some(before));
}

#[test]
fn revisions_after_a_loss_have_a_gap_and_earlier_ones_have_none() {
    let mut scene = Scene::new();
    scene.write(false);
    scene.archive.write(RecordBody::RowsStopped(RowsStopped::new(RowStop::Lost, "dropped")));
    let later = scene.mark.revision.next();
    scene.archive.cut(later.0, later.0);

    let gap = RowVerdict::Gap { cause: RowGap::Unread { cause: "dropped".into() } };
    assert_eq!(verdict(&scene.archive.catalog, later), Some(gap));
    assert_eq!(verdict(&scene.archive.catalog, scene.mark.revision), Some(RowVerdict::Archived));
    assert!(scene.archive.catalog.current().rows.open_log().is_none());
}

#[test]
fn a_held_revision_keeps_the_segment_that_says_when_its_rows_end() {
    let mut scene = Scene::new();
    (0..3).for_each(|_| scene.write(false));
    let label = "kept".parse().unwrap();
    let revision = scene.periods[0].0;
    scene.archive.write(RecordBody::Held(Held { label, timeline: TimelineId(1), revision, until_ms: None }));
    for _ in 0..3 {
        scene.archive.now.0 += 120 * MINUTE;
        scene.write(true);
        scene.archive.full(scene.mark.revision.0);
        scene.archive.verify_last();
    }

    let hour = Period::hours(1);
    let policy = Policy { fulls: Vec::new(), keep_last: 1, tail: hour, min_age: hour, ..Policy::default() };
    let expired = plan(&scene.archive.catalog, &policy, scene.archive.now).unwrap().record();
    scene.archive.write(RecordBody::Expired(expired));
    assert_eq!(scene.archive.catalog.current().chain_after(revision).count(), 1);
}

#[test]
fn an_expiry_between_damage_and_its_repair_costs_no_revision_and_no_row() {
    let fill = || {
        let mut scene = Scene::new();
        for number in 1..=8 {
            scene.archive.now.0 += 120 * MINUTE;
            scene.write(true);
            if number % 4 == 0 {
                scene.archive.full(scene.mark.revision.0);
                scene.archive.verify_last();
            }
        }
        scene
    };
    let list_parts =
        |scene: &Scene| Vec::from_iter(scene.periods.iter().map(|one| parts_of(&scene.archive.catalog, *one)));
    let policy = Policy { tail: Period::days(2), min_age: Period::hours(1), ..Policy::default() };

    let intact = fill();
    for Stored { path, .. } in intact.archive.catalog.metadata_files() {
        let mut scene = fill();
        let damaged = scene.archive.catalog.clone().with_damage(path.clone(), "a test".into());
        let plan = plan(&damaged, &policy, scene.archive.now).unwrap();
        if !plan.is_empty() {
            scene.archive.write(RecordBody::Expired(plan.record()));
        }
        assert_eq!(list_parts(&scene), list_parts(&intact), "{path:?}");
        let [runs, all_runs] = [&scene, &intact].map(|one| one.archive.catalog.runs(one.archive.catalog.current()));
        assert_eq!(runs, all_runs, "{path:?}");
    }
}

#[test]
fn merges_and_retention_leave_what_each_kept_revision_needs() {
    let fulls = vec![Rule { every: Period::hours(6), keep: Period::days(2) }];
    let policy = Policy { fulls, keep_last: 1, tail: Period::hours(2), min_age: Period::hours(1), ..Policy::default() };
    let mut expired_files = 0;
    let mut merges = 0;

    for seed in 0..20 {
        let mut scene = Scene::new();
        let mut chance = Chance(seed);
        let mut needs = Vec::new();
        for _ in 0..200 {
            scene.archive.now.0 += chance.below(9).cast_signed() * MINUTE;
            scene.write(chance.below(12) == 0);
            needs.push(parts_of(&scene.archive.catalog, *scene.periods.last().unwrap()).unwrap());
            if chance.below(15) == 0 {
                scene.archive.full(scene.mark.revision.0);
                scene.archive.verify_last();
            }
            merges += usize::from(scene.merge());

            let files = scene.archive.catalog.current().rows.files().count();
            let plan = plan(&scene.archive.catalog, &policy, scene.archive.now).unwrap();
            if !plan.is_empty() && chance.below(4) == 0 {
                scene.archive.write(RecordBody::Expired(plan.record()));
            }
            expired_files += files - scene.archive.catalog.current().rows.files().count();
        }

        scene.archive.checkpoint();
        let catalog = scene.archive.load(None).unwrap().catalog;
        for (period, needed) in scene.periods.iter().zip(needs) {
            if catalog.verdict(catalog.current(), period.0).lost.is_none() {
                assert_eq!(verdict(&catalog, period.0), Some(RowVerdict::Archived), "seed {seed}: {period:?}");
                assert!(parts_of(&catalog, *period).unwrap().is_superset(&needed), "seed {seed}: {period:?}");
            }
        }
    }
    assert!(expired_files > 300 && merges > 100, "{expired_files} expired files, {merges} merges");
}

impl Scene {
    fn new() -> Self {
        let mut archive = Archive::open();
        archive.full(10);
        let now = archive.now;
        let from = Revision(10);
        let channel =
            ChannelMark { name: "dml_0".into(), since_ms: now, id: vec![1], time: None, complete_ms: now, queue: None };
        let mark = RowMark { revision: from, checkpoint_ms: now, channels: vec![channel], ..RowMark::default() };
        let log =
            RowLogStart { began_ms: now, from, queue: "rocksmq".into(), is_streaming: false, lacks_until_ms: None };
        Self { archive, log, mark, periods: Vec::new() }
    }

    /// Adds a revision, and a part with the writes of its time. With `is_flushed`, its checkpoint follows all earlier ones.
    fn write(&mut self, is_flushed: bool) {
        let revision = self.mark.revision.next();
        let number = self.mark.parts;
        let before_ms = self.mark.newest_ms;
        self.archive.cut_mirrored(revision.0, revision.0, Some(revision.0));
        let [began_ms, written_ms, ended_ms] = [0, 400, 900].map(|later| UnixMillis(self.archive.now.0 + later));

        let checkpoint_ms = if is_flushed { began_ms } else { self.mark.checkpoint_ms };
        let parts = number + 1;
        let newest_ms = written_ms;
        let complete_ms = ended_ms;
        let until_ms = ended_ms;
        self.mark = RowMark { parts, newest_ms, complete_ms, until_ms, revision, checkpoint_ms, ..self.mark.clone() };
        self.periods.push((revision, checkpoint_ms, ended_ms));

        let stored = stored(names::rows(TimelineId(1), number, number, "a").unwrap());
        let first = number;
        let last = number;
        let oldest_ms = written_ms;
        let head = plain();
        let file = RowFile { first, last, oldest_ms, before_ms, newest_ms, is_encrypted: false, head, stored };
        let cut = RowsCut { log: self.log.clone(), file: Some(file), mark: self.mark.clone() };
        self.archive.write(RecordBody::RowsCut(cut));
    }

    /// Returns whether a merge was due.
    fn merge(&mut self) -> bool {
        let Some(merge) = self.archive.catalog.next_row_merge() else { return false };
        let first = merge.files[0].clone();
        let last = merge.files.last().unwrap();
        let stored = stored(names::rows(TimelineId(1), first.first, last.last, "b").unwrap());
        let file = RowFile { last: last.last, newest_ms: last.newest_ms, stored, ..first };
        self.archive.write(RecordBody::RowsMerged(RowsMerged { log: merge.log, file }));
        true
    }
}

fn parts_of(catalog: &Catalog, period: (Revision, UnixMillis, UnixMillis)) -> Result<BTreeSet<u64>, RowGap> {
    let (revision, checkpoint_ms, to_ms) = period;
    let reach = catalog.row_reach(catalog.current(), revision, Some(checkpoint_ms), to_ms).unwrap();
    match reach.gap {
        Some(gap) => Err(gap),
        None => Ok(reach.files.iter().flat_map(|one| one.file.first..=one.file.last).collect()),
    }
}

fn verdict(catalog: &Catalog, revision: Revision) -> Option<RowVerdict> {
    catalog.verdict(catalog.current(), revision).rows
}
