use std::num::NonZeroU64;

use proptest::prelude::*;

use super::*;

const ALL: i64 = -1;

/// The period is from 100 to 199.
fn rules() -> Rules {
    Rules {
        period: HybridTs(100)..=HybridTs(199),
        requests: None,
        own: BTreeSet::new(),
        earlier_undos: BTreeMap::new(),
        undo_ends: Vec::new(),
        computed: BTreeMap::new(),
        removes_inserts: false,
        partitions: [PartitionId(1), PartitionId(2)].into(),
        has_partition_key: false,
        expired_before: HybridTs(0),
        expired_at_start: HybridTs(0),
    }
}

fn undone(from: u64, to: u64) -> Undone {
    Undone { period: HybridTs(from)..=HybridTs(to), requests: None }
}

fn row(value: u64) -> Option<StoredRow> {
    NonZeroU64::new(value).map(|digest| StoredRow { digest, offset: 0 })
}

/// Each write is a time, a partition and a value. The value 0 deletes, and any other is an upsert.
fn history(writes: &[(u64, i64, u64)]) -> KeyHistory {
    let mut history = KeyHistory::default();
    writes.iter().for_each(|&(time, partition, value)| write(&mut history, time, partition, row(value)));
    history
}

fn write(history: &mut KeyHistory, time: u64, partition: i64, row: Option<StoredRow>) {
    let change = Change { time: HybridTs(time), partition: PartitionId(partition), row };
    history.add(Change { row: None, ..change });
    history.add(change);
}

fn steps(history: &KeyHistory, rules: &Rules) -> Vec<(i64, u64)> {
    let steps = history.list_steps(rules).into_iter();
    steps.map(|step| (step.partition.0, step.row.map_or(0, |row| row.digest.get()))).collect()
}

#[test]
fn a_deleted_or_overwritten_row_gets_its_last_values_before_the_period() {
    let deleted = history(&[(10, 1, 6), (20, 1, 7), (150, ALL, 0)]);
    assert_eq!(
        (deleted.judge(&rules()), steps(&deleted, &rules())),
        (Some((Effect::Deleted, Fate::Restore)), vec![(1, 7)])
    );

    let overwritten = history(&[(20, 1, 7), (100, 1, 8), (199, 1, 9)]);
    assert_eq!(overwritten.judge(&rules()), Some((Effect::Overwritten, Fate::Restore)));
    assert_eq!(steps(&overwritten, &rules()), [(1, 7)]);
}

#[test]
fn a_write_that_stays_between_two_undone_deletes_comes_back() {
    let rules = Rules { requests: Some([110, 130].map(HybridTs).into()), ..rules() };
    assert_eq!(steps(&history(&[(10, 1, 7), (110, ALL, 0), (120, 1, 8), (130, ALL, 0)]), &rules), [(1, 8)]);
    assert_eq!(steps(&history(&[(10, 1, 7), (110, ALL, 0), (120, ALL, 0), (130, ALL, 0)]), &rules), []);
}

#[test]
fn a_row_that_was_deleted_before_or_after_the_period_stays_deleted() {
    assert_eq!(history(&[(10, 1, 7), (50, ALL, 0), (150, ALL, 0)]).judge(&rules()), None);

    let again = history(&[(10, 1, 7), (150, ALL, 0), (200, ALL, 0)]);
    assert_eq!((again.judge(&rules()), steps(&again, &rules())), (Some((Effect::Deleted, Fate::DeletedLater)), vec![]));

    let elsewhere = history(&[(10, 1, 7), (150, ALL, 0), (200, 2, 0)]);
    assert_eq!(steps(&elsewhere, &rules()), [(1, 7)]);
}

#[test]
fn a_new_row_is_removed_only_on_request_even_if_another_partition_has_its_key() {
    let with_inserts = Rules { removes_inserts: true, ..rules() };
    for new in [history(&[(150, 2, 8)]), history(&[(10, 1, 7), (150, 2, 8)])] {
        assert_eq!((new.judge(&rules()), steps(&new, &rules())), (Some((Effect::Inserted, Fate::KeepNew)), vec![]));
        assert_eq!(steps(&new, &with_inserts), [(2, 0)]);
    }
}

#[test]
fn a_new_row_that_the_period_has_also_deleted_or_overwritten_comes_back() {
    let with_inserts = Rules { removes_inserts: true, ..rules() };
    let deleted = history(&[(110, ALL, 0), (120, 1, 7), (150, ALL, 0)]);
    assert_eq!(deleted.judge(&rules()), Some((Effect::Deleted, Fate::Restore)));
    assert_eq!((steps(&deleted, &rules()), steps(&deleted, &with_inserts)), (vec![(1, 7)], vec![]));

    let overwritten = history(&[(120, 1, 7), (150, 1, 8)]);
    assert_eq!((steps(&overwritten, &rules()), steps(&overwritten, &with_inserts)), (vec![(1, 7)], vec![(1, 0)]));
}

#[test]
fn a_moved_row_returns_to_its_partition() {
    assert_eq!(steps(&history(&[(10, 1, 7), (150, ALL, 0), (151, 2, 8)]), &rules()), [(1, 7), (2, 0)]);
}

#[test]
fn rows_of_dropped_partitions_and_expired_rows_do_not_return() {
    let fate = |history: KeyHistory, rules: &Rules| (history.judge(rules).unwrap().1, steps(&history, rules));
    assert_eq!(fate(history(&[(10, 3, 7), (150, ALL, 0)]), &rules()), (Fate::PartitionDropped, vec![]));
    let with_ttl = Rules { expired_before: HybridTs(11), ..rules() };
    assert_eq!(fate(history(&[(10, 1, 7), (150, ALL, 0)]), &with_ttl), (Fate::Expired, vec![]));
}

#[test]
fn a_write_that_the_undo_has_overtaken_is_repeated() {
    let rules = Rules { own: [HybridTs(301)].into(), ..rules() };
    assert_eq!(steps(&history(&[(10, 1, 7), (150, ALL, 0), (300, 1, 9), (301, 1, 7)]), &rules), [(1, 9)]);
    assert_eq!(steps(&history(&[(10, 1, 7), (150, ALL, 0), (300, ALL, 0), (301, 1, 7)]), &rules), [(1, 0)]);
    assert_eq!(steps(&history(&[(10, 1, 7), (150, ALL, 0), (301, 1, 7), (302, 1, 9)]), &rules), []);

    let mut doubled = history(&[(10, 1, 7), (150, ALL, 0), (301, 1, 7)]);
    doubled.add(Change { time: HybridTs(302), partition: PartitionId(1), row: row(9) });
    assert_eq!(steps(&doubled, &rules), [(1, 9)]);
}

#[test]
fn of_listed_requests_only_those_are_undone() {
    let rules = Rules { requests: Some([HybridTs(150)].into()), ..rules() };
    assert_eq!(steps(&history(&[(10, 1, 7), (120, 1, 8), (150, 1, 9)]), &rules), [(1, 8)]);
    assert_eq!(steps(&history(&[(10, 1, 7), (150, 1, 9), (160, 1, 8)]), &rules), []);
    assert_eq!(history(&[(10, 1, 7), (120, 1, 8)]).judge(&rules), None);
}

#[test]
fn several_rows_of_one_key_come_back_in_their_order() {
    let insert = |history: &mut KeyHistory, time, value| {
        history.add(Change { time: HybridTs(time), partition: PartitionId(1), row: row(value) });
    };
    let mut rules = rules();
    let mut history = history(&[(10, 1, 6)]);
    insert(&mut history, 20, 7);
    insert(&mut history, 150, 8);
    assert_eq!(history.judge(&rules), Some((Effect::Overwritten, Fate::Restore)));
    rules.own = [300, 301].map(HybridTs).into();

    assert!(matches!(history.list_steps(&rules)[..], [Step { row: first, is_appended: false, .. }] if first == row(6)));
    write(&mut history, 300, 1, row(6));
    assert!(
        matches!(history.list_steps(&rules)[..], [Step { row: second, is_appended: true, .. }] if second == row(7))
    );
    insert(&mut history, 301, 7);
    assert_eq!(steps(&history, &rules), []);
}

#[test]
fn a_period_can_be_widened_after_an_undo() {
    let rules = Rules { earlier_undos: [(HybridTs(300), undone(140, 199))].into(), ..rules() };
    assert_eq!(steps(&history(&[(10, 1, 7), (110, 1, 8), (150, 1, 9), (300, 1, 8)]), &rules), [(1, 7)]);
}

#[test]
fn a_later_write_that_was_undone_does_not_count_until_that_undo_is_taken_back() {
    let undos = [(300, 240, 260), (400, 300, 300)].map(|(at, from, to)| (HybridTs(at), undone(from, to)));
    let rules = Rules { earlier_undos: undos.into(), ..rules() };
    let judge = |later: &[_]| history(&[&[(10, 1, 6), (150, 1, 7)], later].concat()).judge(&rules).unwrap().1;

    assert_eq!(judge(&[(250, ALL, 0), (300, 1, 7)]), Fate::Restore);
    assert_eq!(judge(&[(250, ALL, 0), (300, 1, 7), (400, 1, 0)]), Fate::DeletedLater);
    assert_eq!(judge(&[(220, 1, 8), (250, ALL, 0), (300, 1, 8)]), Fate::WrittenLater);
    // the undo has left this key alone
    assert_eq!(judge(&[(250, ALL, 0)]), Fate::DeletedLater);
}

#[test]
fn the_second_run_of_a_script_is_taken_back_without_a_write() {
    let undos = [(HybridTs(300), undone(240, 260)), (HybridTs(400), undone(300, 300))];
    let judge = |count: usize, value, second_value| {
        let earlier_undos: BTreeMap<_, _> = undos[..count].iter().cloned().collect();
        let rules = Rules { undo_ends: earlier_undos.keys().copied().collect(), earlier_undos, ..rules() };
        history(&[(10, 1, 6), (150, 1, value), (250, 1, second_value)]).judge(&rules).unwrap().1
    };

    assert_eq!([0, 1, 2].map(|count| judge(count, 0, 0)), [Fate::DeletedLater, Fate::Restore, Fate::DeletedLater]);
    assert_eq!([0, 1].map(|count| judge(count, 7, 7)), [Fate::WrittenLater, Fate::Restore]);
    assert_eq!(judge(1, 7, 8), Fate::WrittenLater, "that undo has left a real change alone");
}

#[test]
fn a_request_that_an_undo_has_left_out_still_counts() {
    let large_only = Undone { requests: Some(Arc::new([HybridTs(255)].into())), ..undone(240, 260) };
    let rules =
        Rules { earlier_undos: [(HybridTs(300), large_only)].into(), undo_ends: vec![HybridTs(300)], ..rules() };

    assert_eq!(steps(&history(&[(10, 1, 6), (150, 1, 0), (250, 1, 0)]), &rules), []);
    assert_eq!(steps(&history(&[(10, 1, 6), (150, 1, 0), (255, 1, 0)]), &rules), [(1, 6)]);
}

#[test]
fn a_row_that_was_inserted_a_second_time_is_there_once_afterwards() {
    let mut history = history(&[(10, 1, 6)]);
    history.add(Change { time: HybridTs(150), partition: PartitionId(1), row: row(6) });

    assert!(matches!(history.list_steps(&rules())[..], [Step { row: Some(_), is_appended: false, .. }]));
}

#[test]
fn a_wrong_embedding_is_written_again_once() {
    let mut rules = Rules { own: [HybridTs(300)].into(), ..rules() };
    let mut history = KeyHistory::default();
    let step_counts = [10, 150, 300].map(|time| {
        rules.computed.insert(time, row(time).unwrap());
        write(&mut history, time, 1, row(6).map(|row| StoredRow { offset: time, ..row }));
        history.list_steps(&rules).len()
    });

    assert_eq!(step_counts, [0, 1, 0]);
}

#[test]
fn a_key_that_one_request_has_inserted_twice_comes_back_twice() {
    let rules = Rules { own: [HybridTs(300)].into(), ..rules() };
    let history = history(&[(10, 1, 6), (10, 1, 7), (150, ALL, 0), (300, 1, 6)]);

    assert!(matches!(history.list_steps(&rules)[..], [Step { row: next, is_appended: true, .. }] if next == row(7)));
    assert!(!history.may_need(&rules, HybridTs(10), PartitionId(1)), "a binlog would add them again");
}

#[test]
fn the_result_of_an_undo_that_went_further_back_stays() {
    let rules = Rules { earlier_undos: [(HybridTs(300), undone(40, 199))].into(), ..rules() };

    assert_eq!(steps(&history(&[(10, 1, 6), (50, 1, 7), (150, ALL, 0), (300, 1, 6)]), &rules), []);
}

#[test]
fn a_row_is_new_if_the_earlier_one_had_expired() {
    let rules =
        Rules { expired_before: HybridTs(90), expired_at_start: HybridTs(20), removes_inserts: true, ..rules() };

    assert_eq!(steps(&history(&[(10, 1, 6), (150, 1, 7)]), &rules), [(1, 0)]);
}

#[test]
fn a_row_of_a_binlog_is_needed_unless_a_later_delete_before_the_period_has_reached_it() {
    let cases = [(49, ALL, true), (50, ALL, true), (51, ALL, false), (99, 1, false), (99, 2, true), (100, ALL, true)];
    for (time, partition, expected) in cases {
        let is_needed = history(&[(time, partition, 0)]).may_need(&rules(), HybridTs(50), PartitionId(1));
        assert_eq!(is_needed, expected, "a delete at {time} in partition {partition}");
    }
}

#[test]
fn of_the_rows_of_one_key_only_those_stay_away_that_have_expired_or_lost_their_partition() {
    assert_eq!(steps(&history(&[(10, 3, 6), (20, 1, 7), (150, ALL, 0)]), &rules()), [(1, 7)]);

    let with_ttl = Rules { expired_before: HybridTs(20), ..rules() };
    assert_eq!(steps(&history(&[(19, 2, 6), (20, 1, 7), (150, ALL, 0)]), &with_ttl), [(1, 7)]);
}

#[test]
fn a_new_row_that_was_written_again_after_the_period_is_not_removed() {
    let rules = Rules { removes_inserts: true, ..rules() };
    for later_value in [8, 9] {
        let history = history(&[(150, 1, 8), (200, 1, later_value)]);
        assert_eq!(history.judge(&rules), Some((Effect::Inserted, Fate::WrittenLater)));
        assert!(history.list_steps(&rules).is_empty());
    }
}

proptest! {
    /// The application writes between each decision and its execution.
    #[test]
    fn races_end_with_the_rows_of_the_application(
        past in prop::collection::btree_map(1..200u64, (1..3i64, 0..4u64), 1..8),
        races in prop::collection::vec((1..3i64, 0..4u64), 1..4),
    ) {
        let mut rules = rules();
        let past: Vec<_> = past.into_iter().map(|(time, (partition, value))| (time, partition, value)).collect();
        let mut history = history(&past);
        let mut without_undo = history.clone();
        let mut races = races.into_iter();

        for time in (300..).step_by(10).take(6) {
            let planned = history.list_steps(&rules);
            if let Some((partition, value)) = races.next() {
                write(&mut history, time, partition, row(value + 10));
                write(&mut without_undo, time, partition, row(value + 10));
            }
            for (time, step) in (time + 1..).zip(planned) {
                rules.own.insert(HybridTs(time));
                write(&mut history, time, step.partition.0, step.row);
            }
        }

        let rows = |history: &KeyHistory| {
            let mut rows = history.list_rows(&|_| true);
            rows.sort_by_key(|row| row.partition);
            rows.iter().map(|row| (row.partition, row.row)).collect::<Vec<_>>()
        };
        prop_assert_eq!(rows(&history), rows(&without_undo));
        prop_assert!(history.list_steps(&rules).is_empty());
    }
}
