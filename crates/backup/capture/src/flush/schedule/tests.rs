//! The schedule against a model of Milvus, in steps of a second.

use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::CollectionName;

use super::*;

/// The time from a request to flush until the checkpoint is stored.
const FLUSH_SECS: u64 = 3;
/// The interval at which Milvus stores a checkpoint.
const CHECKPOINT_SECS: u64 = 60;

/// Milvus and an agent.
struct World {
    schedule: FlushSchedule,
    now_secs: u64,
    collections: Vec<Collection>,
    /// Since then, Milvus neither responds nor saves its clock.
    stopped_secs: Option<u64>,
    flush_failure: Option<FailureKind>,
    count_failure: Option<FailureKind>,
    /// Milvus accepts flushes, and does not execute them.
    is_stalled: bool,
    counts: u64,
}

#[derive(Default)]
struct Collection {
    id: i64,
    is_released: bool,
    rows: RowCounts,
    has_open_segment: bool,
    checkpoint_secs: u64,
    checkpoint_stored_secs: u64,
    /// The times of the unflushed writes.
    buffered: Vec<u64>,
    flushing_since_secs: Option<u64>,
    /// The times of all requests to flush.
    flushes: Vec<u64>,
    /// The greatest age that an unflushed write has reached.
    worst_secs: u64,
}

#[test]
fn idle_collections_are_never_flushed() {
    for limit_secs in [10, 30, 80, 600] {
        let mut world = World::new(limit_secs, 2);
        world.collections[0].rows = RowCounts { live: 90, stored: 100 };
        world.collections[1].is_released = true;
        world.run(1000);
        // a compaction
        world.collections[0].rows.stored = 90;
        world.run(1000);
        assert_eq!((world.flushes(), world.trouble()), (0, None), "{limit_secs}");
    }
}

#[test]
fn a_single_write_is_flushed_once_and_in_time_whenever_it_happens() {
    type Write = fn(&mut World, usize);
    // limit, write, whether the collection is released, and the least and the greatest age at the end of the flush
    let cases: [(u64, Write, bool, u64, u64); 7] = [
        (30, World::insert, false, 15, 34),
        (30, World::insert, true, 30, 34),
        (30, World::delete, false, 15, 34),
        (30, World::delete, true, 80, 85),
        (60, World::delete, false, 30, 64),
        (120, World::insert, false, 120, 124),
        (120, World::delete, true, 120, 124),
    ];
    for (case, (limit_secs, write, is_released, least_secs, most_secs)) in cases.into_iter().enumerate() {
        for delay_secs in 1..130 {
            let mut world = World::new(limit_secs, 1);
            world.collections[0].is_released = is_released;
            world.run(delay_secs);
            write(&mut world, 0);
            world.run(400);

            let worst_secs = world.collections[0].worst_secs;
            assert!((least_secs..=most_secs).contains(&worst_secs), "case {case}, {delay_secs}: {worst_secs}");
            assert_eq!((world.flushes(), world.trouble()), (1, None), "case {case}, {delay_secs}");
        }
    }
}

#[test]
fn steady_writes_are_flushed_once_per_period() {
    let mut world = World::new(30, 3);
    world.run(1);
    for _ in 0..600 {
        world.insert(0);
        world.delete(1);
        world.insert(2);
        world.delete(2);
        world.run(1);
    }
    world.run(600);

    for collection in &world.collections {
        assert!(collection.worst_secs <= 34, "{}: {}", collection.id, collection.worst_secs);
        assert!(collection.flushes.windows(2).all(|pair| pair[1] - pair[0] >= 30), "{:?}", collection.flushes);
        assert!(collection.flushes.last() < Some(&670), "{:?}", collection.flushes);
    }
}

#[test]
fn an_application_that_flushes_is_left_alone_but_its_next_delete_is_found() {
    for delay_secs in 1..70 {
        let mut world = World::new(30, 1);
        world.run(delay_secs);
        for _ in 0..9 {
            world.insert(0);
            world.collections[0].flushing_since_secs = Some(world.now_secs);
            world.run(FLUSH_SECS + 1);
        }
        assert_eq!(world.flushes(), 0);

        // the count still rises
        world.delete(0);
        world.run(200);
        assert!(world.collections[0].worst_secs <= 34, "{delay_secs}: {}", world.collections[0].worst_secs);
    }
}

#[test]
fn a_delete_before_the_first_count_of_a_new_collection_is_found() {
    let mut world = World::new(30, 0);
    world.run(5);
    world.collections.push(Collection { checkpoint_secs: 5, checkpoint_stored_secs: 5, ..Collection::new(1) });
    world.delete(0);
    world.run(200);
    assert!(world.collections[0].worst_secs <= 34, "{}", world.collections[0].worst_secs);
}

#[test]
fn many_collections_are_flushed_in_turns() {
    let mut world = World::new(30, 100);
    for _ in 0..200 {
        (0..100).for_each(|index| world.insert(index));
        let before = world.flushes();
        world.run(1);
        assert!(world.flushes() - before <= FLUSH_CALLS_MAX);
    }
    assert!(world.collections.iter().all(|collection| collection.worst_secs <= 41));
}

#[test]
fn from_80_seconds_no_rows_are_counted() {
    let mut world = World::new(80, 1);
    world.run(600);
    assert_eq!(world.counts, 0);
}

#[test]
fn a_rejected_flush_is_trouble_until_it_succeeds_or_the_collection_is_dropped() {
    let mut world = World::new(30, 6);
    world.flush_failure = Some(FailureKind::Denied);
    (0..5).for_each(|index| world.insert(index));
    world.run(40);
    assert_eq!(world.trouble(), None);
    world.run(60);
    assert_eq!(
        world.schedule.trouble(100_000).unwrap().effect(),
        "c1, c2, c3 and 2 other collections cannot be flushed"
    );
    assert!(world.collections[0].flushes.windows(2).all(|pair| pair[1] - pair[0] >= 10));

    world.collections.drain(1..5);
    world.run(1);
    assert_eq!(world.schedule.trouble(101_000).unwrap().without_names().effect(), "ID 1 cannot be flushed");

    world.flush_failure = None;
    world.run(15);
    assert_eq!((world.trouble(), world.collections[0].buffered.len()), (None, 0));
}

#[test]
fn a_stopped_milvus_is_trouble_and_its_start_flushes_no_idle_collection() {
    let mut world = World::new(30, 1);
    world.run(50);
    world.stopped_secs = Some(50);
    world.run(600);
    assert_eq!(world.trouble(), Some(FailureKind::Unreachable));

    // the data node stores its first checkpoint 20 s after the start
    world.stopped_secs = None;
    world.collections[0].checkpoint_stored_secs = world.now_secs + 20 - CHECKPOINT_SECS;
    world.run(100);
    assert_eq!((world.trouble(), world.flushes()), (None, 0));
}

#[test]
fn a_flush_without_effect_is_trouble_and_is_repeated_slowly() {
    let mut world = World::new(10, 1);
    world.is_stalled = true;
    world.insert(0);
    world.run(45);
    for _ in 0..200 {
        world.run(1);
        assert_eq!(world.trouble(), Some(FailureKind::Stalled));
    }
    assert_eq!(world.flushes(), 4);

    world.is_stalled = false;
    world.run(70);
    assert_eq!(world.trouble(), None);
}

#[test]
fn without_counts_deletes_are_still_flushed_late() {
    let mut world = World::new(30, 1);
    world.count_failure = Some(FailureKind::Uncounted);
    world.run(20);
    world.delete(0);
    world.run(200);
    assert_eq!((world.trouble(), world.flushes()), (Some(FailureKind::Uncounted), 1));
    assert!(world.collections[0].worst_secs <= 85);
}

#[test]
fn a_flush_that_missed_a_rename_is_repeated_at_once_with_the_new_name() {
    let mut schedule = FlushSchedule::new(30_000);
    let old = WriteState { has_open_segment: true, ..state(1, 0, 40) };
    let flush = schedule.plan(vec![old.clone()], 0).remove(0);
    schedule.finish(&flush, Outcome::Flush(Err(Failure::new(FailureKind::OtherMilvus, "not found"))), 0);

    let new = WriteState { name: CollectionName::new("other", "new"), ..old };
    let flush = schedule.plan(vec![new.clone()], 1000).remove(0);
    assert_eq!((flush.kind, flush.collection), (CallKind::Flush, new));
}

impl World {
    fn new(limit_secs: u64, collections: i64) -> Self {
        Self {
            schedule: FlushSchedule::new(limit_secs * 1000),
            now_secs: 0,
            collections: (1..=collections).map(Collection::new).collect(),
            stopped_secs: None,
            flush_failure: None,
            count_failure: None,
            is_stalled: false,
            counts: 0,
        }
    }

    fn insert(&mut self, index: usize) {
        let collection = &mut self.collections[index];
        collection.rows.live += 10;
        collection.rows.stored += 10;
        collection.has_open_segment = true;
        collection.buffered.push(self.now_secs);
    }

    fn delete(&mut self, index: usize) {
        self.collections[index].rows.live -= 1;
        self.collections[index].buffered.push(self.now_secs);
    }

    fn run(&mut self, secs: u64) {
        for _ in 0..secs {
            self.now_secs += 1;
            if self.stopped_secs.is_none() {
                self.collections.iter_mut().for_each(|collection| collection.advance(self.now_secs));
            }

            let clock_secs = self.stopped_secs.unwrap_or(self.now_secs);
            let states = self.collections.iter().map(|one| WriteState {
                has_open_segment: one.has_open_segment,
                ..state(one.id, one.checkpoint_secs, clock_secs)
            });
            for call in self.schedule.plan(states.collect(), self.now_secs * 1000) {
                let outcome = self.execute(&call);
                self.schedule.finish(&call, outcome, self.now_secs * 1000);
            }
        }
    }

    fn execute(&mut self, call: &Call) -> Outcome {
        let collection = self.collections.iter_mut().find(|one| one.id == call.collection.id.0).unwrap();
        let stopped = self.stopped_secs.map(|_| FailureKind::Unreachable);
        let check = |kind: Option<FailureKind>| stopped.or(kind).map_or(Ok(()), |kind| Err(Failure::new(kind, "no")));
        match call.kind {
            CallKind::Identify => Outcome::Inspection(check(None).map(|()| None)),
            CallKind::Count => {
                self.counts += 1;
                Outcome::Inspection(
                    check(self.count_failure).map(|()| (!collection.is_released).then_some(collection.rows)),
                )
            }
            CallKind::Flush => {
                collection.flushes.push(self.now_secs);
                let result = check(self.flush_failure);
                if result.is_ok() && !self.is_stalled {
                    collection.flushing_since_secs = Some(self.now_secs);
                }
                Outcome::Flush(result.map(|()| Some(at(self.now_secs))))
            }
        }
    }

    fn flushes(&self) -> usize {
        self.collections.iter().map(|collection| collection.flushes.len()).sum()
    }

    fn trouble(&self) -> Option<FailureKind> {
        self.schedule.trouble(self.now_secs * 1000).map(|trouble| trouble.failure.kind)
    }
}

impl Collection {
    fn new(id: i64) -> Self {
        Self { id, rows: RowCounts { live: 1000, stored: 1000 }, ..Self::default() }
    }

    fn advance(&mut self, now_secs: u64) {
        self.worst_secs = self.worst_secs.max(self.buffered.first().map_or(0, |first| now_secs - first));

        let flushed = self.flushing_since_secs.take_if(|since| now_secs >= *since + FLUSH_SECS);
        if let Some(flushed_secs) = flushed {
            self.buffered.retain(|written| *written > flushed_secs);
            self.has_open_segment &= !self.buffered.is_empty();
        }
        if flushed.is_some() || now_secs >= self.checkpoint_stored_secs + CHECKPOINT_SECS {
            self.checkpoint_secs = self.buffered.first().copied().unwrap_or(now_secs);
            self.checkpoint_stored_secs = now_secs;
        }
    }
}

/// A time of Milvus's clock.
pub(in crate::flush) fn at(secs: u64) -> HybridTs {
    HybridTs::from_unix_ms(1_800_000_000_000 + secs * 1000)
}

/// A collection without an open segment, named `c1` for the ID 1.
pub(in crate::flush) fn state(id: i64, checkpoint_secs: u64, clock_secs: u64) -> WriteState {
    WriteState {
        root: "by-dev".into(),
        id: CollectionId(id),
        name: CollectionName::new("", &format!("c{id}")),
        checkpoint: at(checkpoint_secs),
        clock_ms: at(clock_secs).unix_ms(),
        is_clock_saved: true,
        has_open_segment: false,
    }
}
