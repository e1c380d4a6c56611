//! Creates, starts, stops and deletes members.

use anyhow::Result;
use eyrie_raft::{LogStart, Membership};
use eyrie_state::{
    Bucket, Change, LogIndex, MemTables, Member as Row, MemberId, TableOp, Tables, Term, member_json, member_key,
};

use super::{Event, Simulation};
use crate::disk::Disk;
use crate::limits::TICK;
use crate::member::{Member, Received, membership_of};
use crate::network::Time;

impl Simulation {
    /// The disk with which an initial member begins.
    pub(crate) fn founding_disk(&self) -> Disk {
        let rows: Vec<Row> = (1..=self.founders).map(row).collect();
        Disk::new(
            LogStart { index: self.founders, term: 1, membership: membership_of(&rows) },
            tables(&rows, self.founders),
        )
    }

    /// The disk with which a member begins that was added to these.
    pub(crate) fn joining_disk(rows: &[Row]) -> Disk {
        Disk::new(LogStart { index: 0, term: 0, membership: Membership::default() }, tables(rows, 0))
    }

    /// Creates a new member without data, as after `member add`.
    pub(crate) fn create_member(&mut self, id: u64, rows: &[Row]) {
        self.members.insert(id, Member::new(id, Self::joining_disk(rows)));
        self.start_after(id, 5_000);
    }

    pub(crate) fn start_after(&mut self, id: u64, time: Time) {
        self.after(time, Event::Start(id));
    }

    pub(super) fn start(&mut self, id: u64) -> Result<()> {
        if self.phase.keeps_down(id) || self.members.get(&id).is_none_or(|member| member.is_up() || member.is_unfit) {
            return Ok(());
        }
        self.starts += 1;
        self.step(id, Member::start)?;
        let run = self.members[&id].run;
        let phase = self.rng.below(TICK);
        self.after(phase, Event::Tick(id, run));
        Ok(())
    }

    /// Shuts a member down in an orderly way and restarts it.
    pub(crate) fn stop(&mut self, id: u64) -> Result<()> {
        self.note(&format!("{id} is stopped"));
        self.step_running(id, |running, _, context| {
            running.stop(context);
            Ok(())
        })
    }

    /// Crashes a member and restarts it after `back_after`, if set.
    pub(crate) fn crash(&mut self, id: u64, power_cut: bool, back_after: Option<Time>) {
        let Some(member) = self.members.get_mut(&id).filter(|member| member.is_up()) else { return };
        member.crash(power_cut, &mut self.rng);
        self.note(&format!("{id} {}", if power_cut { "loses power" } else { "is killed" }));
        if let Some(time) = back_after {
            self.start_after(id, time);
        }
        for other in self.members.keys().copied().filter(|other| *other != id).collect::<Vec<_>>() {
            let delay = 500 + self.rng.below(3_000);
            self.lose_peer(other, id, delay);
        }
    }

    /// Closes the connections between two members.
    pub(crate) fn disconnect(&mut self, one: u64, other: u64) {
        self.lose_peer(one, other, 100);
        self.lose_peer(other, one, 100);
    }

    /// A member detects that its connection to another one is closed. A snapshot transfer in progress fails with it.
    fn lose_peer(&mut self, id: u64, peer: u64, delay: Time) {
        self.after(delay, Event::Receive(id, Box::new(Received::PeerLost(peer))));
        self.after(delay, Event::Receive(id, Box::new(Received::SnapshotFailed(peer))));
    }

    /// Removes a member permanently.
    pub(crate) fn delete_member(&mut self, id: u64) {
        self.members.remove(&id);
        for client in &mut self.clients {
            if client.member == id {
                client.member = *self.members.keys().next().unwrap_or(&1);
            }
        }
    }

    /// The leader with the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leaders = self.members.values().filter_map(|member| Some((member.original()?.own_term()?, member.id)));
        leaders.max().map(|(_, id)| id)
    }

    /// Commits tables, continues compactions and releases old log entries, in small random steps.
    pub(super) fn maintain(&mut self) -> Result<()> {
        for member in self.members.values_mut() {
            if self.rng.below(20) == 0 {
                member.commit_tables();
            }
            if self.rng.below(100) == 0 {
                member.release_log(2 + self.rng.below(30), self.flaw)?;
            }
            member.compact_step()?;
        }
        self.after(5_000, Event::Maintenance);
        Ok(())
    }
}

/// Creates a member's row in the member table.
pub(crate) fn row(id: u64) -> Row {
    Row {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: vec![],
        learner: false,
    }
}

/// Creates tables that contain only the cluster's members.
fn tables(rows: &[Row], applied: u64) -> MemTables {
    let mut tables = MemTables::default();
    let put = |row: &Row| TableOp::Put {
        bucket: Bucket::Members,
        key: member_key(row.id).into_bytes().into(),
        value: member_json(row).into_bytes().into(),
    };
    let applied = (LogIndex(applied), Term(u64::from(applied > 0)));
    let change = Change { applied: Some(applied), ops: rows.iter().map(put).collect() };
    tables.stage(change).expect("tables in memory take everything");
    tables
}
