//! How the messages of the streaming service become requests.

use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::wal::{Body, LogMessage, Transaction, Transactions};

/// The time in milliseconds, the body, and the ID of its transaction.
type Step = (u64, Body, Option<u64>);

/// The requests as the times of their messages, each after its own time.
fn group(steps: &[Step]) -> Vec<(u64, Vec<u64>, bool)> {
    let mut transactions = Transactions::default();
    let push = |&(at_ms, body, id): &Step| {
        let transaction = id.map(|id| Transaction { id, keepalive_ms: Some(100) });
        let message = LogMessage {
            time: HybridTs::from_unix_ms(at_ms),
            body,
            payload: &[],
            transaction,
            is_streaming: true,
            unknown_in_header: None,
        };
        transactions.push(&message, at_ms)
    };
    steps.iter().filter_map(push).map(|one| (one.time.unix_ms(), one.messages, one.is_whole)).collect()
}

#[test]
fn a_transaction_takes_effect_at_its_commit_and_no_later_tick_precedes_it() {
    let steps = [
        (1, Body::Tick, None),
        (2, Body::Begin, Some(7)),
        (3, Body::Unknown, Some(7)),
        (4, Body::Tick, None),
        (5, Body::Begin, Some(8)),
        (6, Body::Unknown, None),
        (7, Body::Commit, Some(7)),
        (8, Body::Tick, None),
        (9, Body::Commit, Some(8)),
        (10, Body::Tick, None),
    ];
    let expected = [(1, vec![1]), (6, vec![6]), (7, vec![2, 3, 7]), (4, vec![4]), (9, vec![5, 9]), (10, vec![10])];
    assert_eq!(group(&steps), expected.map(|(at_ms, messages)| (at_ms, messages, true)));
}

#[test]
fn a_transaction_that_is_rolled_back_or_expires_has_no_effect_and_holds_no_tick() {
    let steps = [
        (1, Body::Begin, Some(7)),
        (2, Body::Unknown, Some(7)),
        (3, Body::Rollback, Some(7)),
        (4, Body::Begin, Some(8)),
        (90, Body::Unknown, Some(8)),
        (150, Body::Tick, None),
        (200, Body::Tick, None),
    ];
    assert_eq!(group(&steps), [(200, vec![200], true)]);
}

#[test]
fn messages_whose_transaction_began_earlier_are_not_whole() {
    let steps = [(2, Body::Unknown, Some(7)), (3, Body::Commit, Some(7))];
    assert_eq!(group(&steps), [(2, vec![2], false), (3, vec![3], false)]);
}
