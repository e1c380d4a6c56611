//! States and members for the tests of this crate.

use eyrie_state::{
    Bucket, Change, Command, LogIndex, MemTables, Member, MemberId, State, TableOp, Tables, Term, member_json,
    member_key,
};

/// A voter that has never run.
pub(crate) fn member(id: u64) -> Member {
    let peer_urls = vec![format!("http://m{id}")];
    Member { id: MemberId(id), name: String::new(), peer_urls, client_urls: vec![], learner: false }
}

/// Tables that contain entry 1 and these members.
pub(crate) fn tables(members: &[Member]) -> MemTables {
    let row = |member: &Member| TableOp::Put {
        bucket: Bucket::Members,
        key: member_key(member.id).into_bytes().into(),
        value: member_json(member).into_bytes().into(),
    };
    let mut tables = MemTables::default();
    tables.stage(Change { applied: Some((LogIndex(1), Term(1))), ops: members.iter().map(row).collect() }).unwrap();
    tables
}

/// The state of a cluster with the voters 1 to `count`.
pub(crate) fn cluster_of(count: u64) -> State<MemTables> {
    State::open(tables(&(1..=count).map(member).collect::<Vec<_>>())).unwrap()
}

/// Applies a command that must succeed.
pub(crate) fn apply(state: &mut State<MemTables>, command: Command) {
    let index = LogIndex(state.applied().0.0 + 1);
    state.apply(index, Term(1), command).unwrap().outcome.unwrap();
}
