//! Compares the state with a simple model: a complete map of pairs for each revision.

use bytes::Bytes;
use eyrie_state::*;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::reference_model::{Model, Pairs};

/// Two states: one is compacted in steps and reopened, the other is never compacted or restarted.
struct Pair {
    worn: State<MemTables>,
    fresh: State<MemTables>,
    /// The durable tables of the first state, as after a crash.
    durable: MemTables,
    /// The log, with the result of each command.
    log: Vec<(Command, Applied)>,
}

impl Pair {
    fn new() -> Self {
        let open = || State::open(MemTables::default()).unwrap();
        Self { worn: open(), fresh: open(), durable: MemTables::default(), log: Vec::new() }
    }

    fn apply(&mut self, command: &Command) -> Applied {
        let index = LogIndex(self.worn.applied().0.0 + 1);
        let worn = self.worn.apply(index, Term(1), command.clone()).unwrap();
        let fresh = self.fresh.apply(index, Term(1), command.clone()).unwrap();
        assert_eq!(worn, fresh, "two states that heard the same say the same");
        self.log.push((command.clone(), worn.clone()));
        worn
    }

    /// Returns to older tables and applies the rest of the log again.
    fn crash(&mut self) {
        self.worn = State::open(self.durable.clone()).unwrap();
        let applied = self.worn.applied().0.0;
        for (index, (command, answer)) in (1..).zip(&self.log).skip(applied as usize) {
            let again = self.worn.apply(LogIndex(index), Term(1), command.clone()).unwrap();
            assert_eq!(&again, answer, "a command does the same when it is applied again after a crash");
        }
    }

    fn reopen(&mut self) {
        let tables = self.worn.tables().clone();
        self.worn = State::open(tables).unwrap();
    }

    fn compare(&self, model: &Model) {
        for state in [&self.worn, &self.fresh] {
            assert_eq!(state.revision().0, model.revision());
            assert_eq!(state.compacted().map_or(-1, |line| line.0), model.compacted);
            assert_eq!(state.key_count(), model.history.last().unwrap().len());
            for revision in 1..=model.revision() {
                let range = Range { revision: Some(Revision(revision)), ..all() };
                let got = state.plan_range(&range).map(|plan| plan.run().unwrap());
                assert_eq!(got, model.get(&range), "at revision {revision}");
            }
            assert_eq!(state.leases().map(|lease| lease.id).collect::<Vec<_>>(), Vec::from_iter(model.leases.clone()));
            for lease in state.leases() {
                let pairs = model.history.last().unwrap().values();
                let keys: Vec<_> = pairs.filter(|kv| kv.lease == lease.id).map(|kv| &kv.key[..]).collect();
                assert_eq!(lease.keys().collect::<Vec<_>>(), keys);
            }
        }
        let line = model.compacted.max(1);
        for revision in line..=model.revision() {
            let hash = |state: &State<MemTables>| state.hash_kv(Some(Revision(revision))).unwrap().run().unwrap();
            assert_eq!(hash(&self.worn), hash(&self.fresh), "the digest does not depend on how far compaction is");
        }
    }
}

fn all() -> Range {
    Range::of(KeyRange::From("\0".into()))
}

/// One step of a test.
#[derive(Debug, Clone)]
enum Happening {
    Command(Command),
    Get(Range),
    Step(usize),
    Reopen,
    Flush,
    Crash,
}

fn key() -> impl Strategy<Value = Bytes> {
    "[a-d][a-b]?".prop_map(Bytes::from)
}
fn keys() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        3 => key().prop_map(KeyRange::One),
        1 => (key(), key()).prop_map(|(a, b)| KeyRange::Span(a, b)),
        1 => key().prop_map(KeyRange::From),
    ]
}
fn lease() -> impl Strategy<Value = LeaseId> {
    (1..4i64).prop_map(LeaseId)
}
fn put() -> impl Strategy<Value = Put> {
    let lease = prop_oneof![2 => Just(LeaseId(0)), 1 => lease()];
    let flags = (any::<bool>(), prop::bool::weighted(0.1), prop::bool::weighted(0.1));
    (key(), "[x-z]?", lease, flags).prop_map(|(key, value, lease, (prev_kv, ignore_value, ignore_lease))| Put {
        key,
        value: if ignore_value { Bytes::new() } else { value.into() },
        lease: if ignore_lease { LeaseId(0) } else { lease },
        prev_kv,
        ignore_value,
        ignore_lease,
    })
}
fn delete() -> impl Strategy<Value = DeleteRange> {
    (keys(), any::<bool>()).prop_map(|(keys, prev_kv)| DeleteRange { keys, prev_kv })
}
fn range() -> impl Strategy<Value = Range> {
    let revision = prop_oneof![2 => Just(None), 1 => (0..40i64).prop_map(|n| Some(Revision(n)))];
    let order = prop_oneof![Just(SortOrder::None), Just(SortOrder::Ascend), Just(SortOrder::Descend)];
    (keys(), revision, 0..4usize, order, prop::bool::weighted(0.1)).prop_map(
        |(keys, revision, limit, order, count_only)| Range { keys, revision, limit, order, count_only, ..all() },
    )
}
fn compare() -> impl Strategy<Value = Compare> {
    let result = prop::sample::select(vec![
        CompareResult::Equal,
        CompareResult::Greater,
        CompareResult::Less,
        CompareResult::NotEqual,
        CompareResult::Unknown,
    ]);
    let target = prop_oneof![
        (0..3i64).prop_map(CompareTarget::Version),
        (0..20i64).prop_map(CompareTarget::Create),
        (0..20i64).prop_map(CompareTarget::Mod),
        "[x-z]?".prop_map(|value| CompareTarget::Value(value.into())),
        (0..3i64).prop_map(CompareTarget::Lease),
    ];
    (keys(), result, target).prop_map(|(keys, result, target)| Compare { keys, result, target })
}
fn txn() -> impl Strategy<Value = Txn> {
    let flat = prop_oneof![
        2 => put().prop_map(Op::Put),
        1 => delete().prop_map(Op::DeleteRange),
        1 => range().prop_map(Op::Range),
    ];
    let op = flat.prop_recursive(2, 8, 3, |op| {
        let txn = (vec(compare(), 0..2), vec(op.clone(), 0..3), vec(op, 0..3));
        txn.prop_map(|(compare, success, failure)| Op::Txn(Txn { compare, success, failure }))
    });
    let txn = (vec(compare(), 0..3), vec(op.clone(), 0..4), vec(op, 0..4))
        .prop_map(|(compare, success, failure)| Txn { compare, success, failure });
    txn.prop_filter("the border refuses it", |txn| validate::txn(txn, 128).is_ok())
}
fn happening() -> impl Strategy<Value = Happening> {
    prop_oneof![
        8 => put().prop_map(|put| Happening::Command(Command::Put(put))),
        4 => delete().prop_map(|delete| Happening::Command(Command::DeleteRange(delete))),
        6 => txn().prop_map(|txn| Happening::Command(Command::Txn(txn))),
        3 => lease().prop_map(|id| Happening::Command(Command::LeaseGrant { id, ttl_secs: 60 })),
        1 => lease().prop_map(|id| Happening::Command(Command::LeaseRevoke { id })),
        2 => (0..40i64).prop_map(|n| Happening::Command(Command::Compact { revision: Revision(n) })),
        5 => range().prop_map(Happening::Get),
        4 => (1..4usize).prop_map(Happening::Step),
        1 => Just(Happening::Reopen),
        2 => Just(Happening::Flush),
        1 => Just(Happening::Crash),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1024, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_state_does_what_the_model_does(happenings in vec(happening(), 1..60)) {
        let mut model = Model::default();
        let mut pair = Pair::new();
        for happening in happenings {
            match happening {
                Happening::Command(command) => {
                    let before = model.history.last().unwrap().clone();
                    let want = model.apply(&command);
                    let applied = pair.apply(&command);
                    prop_assert_eq!(&applied.outcome, &want, "{:?}", command);
                    prop_assert_eq!(applied.revision.0, model.revision());
                    check_events(&applied, &before, model.history.last().unwrap());
                }
                Happening::Get(range) => {
                    for state in [&pair.worn, &pair.fresh] {
                        let got = state.plan_range(&range).map(|plan| plan.run().unwrap());
                        prop_assert_eq!(got, model.get(&range), "{:?}", range);
                    }
                }
                Happening::Step(keys_max) => {
                    let before = pair.worn.compaction_pending();
                    let progress = pair.worn.compaction_step(keys_max).unwrap();
                    prop_assert!(before || progress == Progress::default());
                }
                Happening::Reopen => pair.reopen(),
                Happening::Flush => pair.durable = pair.worn.tables().clone(),
                Happening::Crash => pair.crash(),
            }
        }
        pair.compare(&model);
        pair.reopen();
        pair.compare(&model);
        // When compaction is finished, the remaining history must be what etcd would keep.
        while pair.worn.compaction_step(2).unwrap().more {}
        pair.compare(&model);
        prop_assert_eq!(pair.worn.compaction_finished().is_some(), model.compacted >= 0);
        pair.reopen();
        pair.compare(&model);
        let left = pair.worn.records();
        let mut seen = 0;
        left.scan(Position::default(), Position { main: model.compacted, sub: 0 }, &mut |_, tombstone, _| {
            assert!(!tombstone, "a tombstone below the line is of no use");
            seen += 1;
            true
        }).unwrap();
        let line = &model.history[model.compacted.max(0) as usize];
        prop_assert_eq!(seen, line.values().filter(|kv| kv.mod_revision < model.compacted).count());
    }
}

/// Checks that applying the events to the previous pairs gives the new ones.
fn check_events(applied: &Applied, before: &Pairs, after: &Pairs) {
    let mut pairs = before.clone();
    for event in &applied.events {
        assert_eq!(event.kv.mod_revision, applied.revision.0);
        let prev = pairs.get(&event.kv.key).map(|kv| kv.mod_revision);
        assert_eq!(event.prev.map(|at| at.main), prev, "an event knows where its pair was before");
        if event.delete {
            pairs.remove(&event.kv.key).expect("only what is there is deleted");
            assert_eq!((event.kv.create_revision, event.kv.version, event.kv.value.len()), (0, 0, 0));
        } else {
            pairs.insert(event.kv.key.clone(), event.kv.clone());
        }
    }
    assert_eq!(&pairs, after);
}

#[test]
fn tables_in_memory_keep_the_promises_of_tables() {
    eyrie_state::tables::suite(MemTables::default);
}

#[test]
fn a_wrong_log_entry_stops_the_member() {
    let mut state = State::open(MemTables::default()).unwrap();
    state.apply_noop(LogIndex(1), Term(1)).unwrap();
    assert!(matches!(state.apply_noop(LogIndex(1), Term(1)), Err(FatalError::OutOfOrder { .. })));
    assert!(matches!(state.apply_noop(LogIndex(3), Term(1)), Err(FatalError::OutOfOrder { .. })));
    state.apply_noop(LogIndex(2), Term(2)).unwrap();
    assert_eq!(state.applied(), (LogIndex(2), Term(2)));
}

#[test]
fn a_plan_outlives_what_happens_after_it() {
    let mut pair = Pair::new();
    for value in ["1", "2", "3"] {
        pair.apply(&Command::Put(Put { key: "a".into(), value: value.into(), ..Put::default() }));
    }
    let plan = pair.worn.plan_range(&Range { revision: Some(Revision(3)), ..all() }).unwrap();
    let hash = pair.worn.hash_kv(None).unwrap();
    let want = pair.worn.hash_kv(None).unwrap().run().unwrap();
    pair.apply(&Command::Compact { revision: Revision(4) });
    while pair.worn.compaction_step(1).unwrap().more {}
    pair.apply(&Command::DeleteRange(DeleteRange { keys: all().keys, prev_kv: false }));
    assert_eq!(&plan.run().unwrap().kvs[0].value[..], b"2");
    assert_eq!(hash.run().unwrap(), want);
}

#[test]
fn rows_that_no_release_wrote_are_refused_at_start() {
    let row = |bucket, key: &'static [u8], value: &'static [u8]| {
        let mut tables = MemTables::default();
        let op = TableOp::Put { bucket, key: Bytes::from_static(key), value: Bytes::from_static(value) };
        tables.stage(Change { applied: None, ops: vec![op] }).unwrap();
        State::open(tables).map(drop).unwrap_err().to_string()
    };
    assert!(row(Bucket::Lease, b"\0\0\0\0\0\0\0\x01", b"\x08\x02\x10\x3c").contains("bucket lease"));
    assert!(row(Bucket::Meta, b"scheduledCompactRev", b"short").contains("not a revision"));
    assert!(row(Bucket::Alarm, b"\x10\x09", b"").contains("unknown kind of alarm"));
    assert!(row(Bucket::Members, b"a", b"{").contains("bucket members, row a"));
    assert!(row(Bucket::Members, b"b", br#"{"id":10,"peerURLs":[]}"#).contains("member a"));
    let mut tables = MemTables::default();
    let op = TableOp::PutRecord { at: Position { main: 2, sub: 0 }, tombstone: false, record: "\x7f".into() };
    tables.stage(Change { applied: None, ops: vec![op] }).unwrap();
    assert!(matches!(State::open(tables), Err(FatalError::Tables(TableFault::Damaged { .. }))));
}
