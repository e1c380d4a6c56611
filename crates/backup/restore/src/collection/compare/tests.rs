//! The turn, the budget, and what is reported.

use eyrie_milvus_formats::comparison::Judgement;
use eyrie_test_support::{assert_says, phrase};

use super::session::{Circumstances, conclude};
use super::turn::{CountCost, Extent, advance, order};
use super::*;

/// The outcome for a collection of which the archive has ten rows.
fn conclude_count(milvus_rows: u64, circumstances: Circumstances) -> ComparisonOutcome {
    let archived = Judgement { archived_rows_min: 10, archived_rows_max: Some(10), ..Judgement::default() };
    conclude(Judgement { milvus_rows, is_counted: true, ..archived }, Vec::new(), circumstances)
}

/// The report of a drill that has reached one of three collections.
fn report_one(mut turn: ComparisonTurn, id: i64, outcome: ComparisonOutcome) -> ComparisonReport {
    advance(&mut turn, id, &outcome);
    let collections = vec![CollectionComparison { collection: "default.birds".into(), id, outcome }];
    ComparisonReport { collections, all_collections: 3, turn, is_encrypted: true, ..ComparisonReport::default() }
}

#[test]
fn collections_take_turns_even_if_they_cannot_be_compared() {
    let mut turn = ComparisonTurn::default();
    for expected in [1, 2, 3, 1] {
        assert_eq!(order(&turn, 1..=3)[0], expected);
        advance(&mut turn, expected, &ComparisonOutcome::NotCompared { reason: String::new() });
    }
}

#[test]
fn a_difference_comes_first_and_fails_every_drill_until_the_collection_agrees() {
    let different = report_one(ComparisonTurn::default(), 2, conclude_count(11, Circumstances::default()));
    assert_says!(different.list_problems()[0], "counts_differ", "default.birds", 11, 10);
    assert!(!different.list_recorded_problems()[0].contains("birds"));
    assert_eq!(order(&different.turn, 1..=3), [2, 3, 1]);

    let skipped = report_one(different.turn, 2, ComparisonOutcome::NotCompared { reason: String::new() });
    assert_says!(skipped.list_problems()[0], "difference_is_unresolved");
    assert_says!(skipped.summarize(), "compared_collections", 0, 3);
    assert!(skipped.summarize().starts_with(&phrase!("compared_collections", 0, 3)));

    let equal = report_one(skipped.turn, 2, conclude_count(10, Circumstances::default()));
    assert!(equal.list_problems().is_empty());
    assert_eq!(order(&equal.turn, 1..=3), [3, 1, 2]);
}

#[test]
fn imports_and_expiry_each_explain_one_direction_of_a_difference() {
    let usual = Circumstances::default();
    for (circumstances, expected) in [
        (usual, ["different", "different"]),
        (Circumstances { has_import: true, ..usual }, ["not_compared", "different"]),
        (Circumstances { serves_expired_rows: true, ..usual }, ["different", "not_compared"]),
        (Circumstances { has_changed: true, ..usual }, ["not_compared", "not_compared"]),
    ] {
        let results = [9, 11].map(|rows| serde_json::json!(conclude_count(rows, circumstances))["result"].clone());
        assert_eq!(results, expected, "{circumstances:?}");
    }
}

#[test]
fn a_collection_waits_for_a_whole_budget_only_if_that_helps() {
    let cost = |message_bytes, binlog_bytes| CountCost { message_bytes, binlog_bytes, writes: 1 };
    let mut budget = Budget::new(1000);
    assert_eq!(budget.choose_extent(cost(100, 400)), Some(Extent::Everything));
    assert_eq!(budget.choose_extent(CountCost { writes: u64::MAX, ..cost(1, 1) }), Some(Extent::NewestBinlogs));

    assert!(budget.try_spend(300) && !budget.try_spend(701));
    assert_eq!(budget.choose_extent(cost(100, 400)), None);
    assert_eq!(budget.choose_extent(cost(100, 9000)), Some(Extent::NewestBinlogs));
    assert_eq!(budget.choose_extent(cost(9000, 0)), Some(Extent::NewestMessages));
}
