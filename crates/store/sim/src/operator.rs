//! A simulated operator, who adds and removes members, and the leader's part in replacing a corrupt one.

use std::collections::BTreeMap;

use anyhow::Result;
use eyrie_cluster::replacement::{self, Step};
use eyrie_raft::{MembershipChange, VoteChange};
use eyrie_state::{Command, Member as Row, MemberId, Term};

use crate::flaw::Flaw;
use crate::member::{Request, Running};
use crate::network::Time;
use crate::simulation::{Simulation, row};

/// A membership change is appended to the log within this time, or never.
const APPEND_TIME_MAX: Time = 1_500_000;

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct Operator {
    /// Desired number of members.
    pub(crate) target_size: usize,
    /// The member with corrupt data, until it is replaced.
    repair: Option<Repair>,
    next_id: u64,
    /// The members that were started once, each with the members at that time.
    started: BTreeMap<u64, Vec<Row>>,
    /// Members whose removal was requested, with the time until which it may still be appended to the log.
    removals: BTreeMap<u64, Time>,
    /// Until this time, a new voter may still be appended to the log.
    adding_until: Time,
}

#[derive(Debug, Clone, Copy)]
struct Repair {
    member: u64,
    /// The term in which its removal was proposed last.
    removed_in: Option<Term>,
}

impl Operator {
    pub(crate) fn new(count: u64) -> Self {
        Self {
            target_size: count as usize,
            repair: None,
            next_id: count + 1,
            started: (1..=count).map(|id| (id, Vec::new())).collect(),
            removals: BTreeMap::new(),
            adding_until: 0,
        }
    }

    /// The operator after all members but one are lost.
    pub(crate) fn after_loss(before: &Self) -> Self {
        Self { repair: None, ..before.clone() }
    }

    /// This member will ask to be replaced.
    pub(crate) fn repair(&mut self, member: u64) {
        self.repair = Some(Repair { member, removed_in: None });
    }

    /// Whether this member may be removed soon.
    pub(crate) fn is_removing(&self, id: u64, now: Time) -> bool {
        self.removals.get(&id).is_some_and(|until| *until > now)
    }

    /// Whether the quorum may grow soon.
    pub(crate) fn is_adding(&self, now: Time) -> bool {
        self.adding_until > now
    }

    /// The members with which an added one has begun.
    pub(crate) fn rows_at_start(&self, id: u64) -> &[Row] {
        self.started.get(&id).map_or(&[], Vec::as_slice)
    }
}

impl Simulation {
    /// Executes the operator's next action: one membership change at a time, and none that would lose the quorum.
    pub(crate) fn operate(&mut self, only_watches: bool) -> Result<()> {
        let Some(running) = self.most_advanced() else { return Ok(()) };
        let rows: Vec<Row> = running.state.members().cloned().collect();
        let commit = running.node().status().commit;
        let removed: Vec<u64> = running.state.removed_members().map(|id| id.0).collect();
        self.start_added_members(&rows);
        self.delete_removed_members(&removed);

        let is_swapped = self.members.values().any(|member| member.own_disk.is_some());
        let Some(leader) = self.leader().filter(|_| !only_watches && !is_swapped) else { return Ok(()) };
        if let Some(repair) = self.operator.repair
            && self.continue_repair(leader, repair)?
        {
            return Ok(());
        }
        self.change_membership(leader, &rows, commit)
    }

    /// The running member that has applied the most entries.
    pub(crate) fn most_advanced(&self) -> Option<&Running> {
        self.members.values().filter_map(|member| member.original()).max_by_key(|running| running.applied())
    }

    /// Whether no data is corrupt or lost, and no alarm or repair is left.
    pub(crate) fn is_intact(&self) -> bool {
        let has_alarm = self.most_advanced().is_some_and(|running| running.state.alarms().len() > 0);
        let is_lost = self.members.values().any(|member| member.disk.is_replacement || member.is_unfit);
        self.operator.repair.is_none() && !has_alarm && !is_lost
    }

    /// Requires no leader: a new member may be needed for the quorum.
    fn start_added_members(&mut self, rows: &[Row]) {
        for row in rows.iter().filter(|row| !self.operator.started.contains_key(&row.id.0)).collect::<Vec<_>>() {
            self.note(&format!("{} is created without data", row.id));
            self.operator.started.insert(row.id.0, rows.to_vec());
            self.create_member(row.id.0, rows);
        }
    }

    /// Ends members that were removed and don't know it: other members reject their connections and report the reason.
    fn delete_removed_members(&mut self, removed: &[u64]) {
        for id in removed {
            if self.members.contains_key(id) {
                self.note(&format!("{id} is informed that it has left the cluster"));
                self.delete_member(*id);
            }
        }
    }

    /// Proposes the next step of a replacement, as the leader does for each request of the corrupt member. Returns
    /// `false` if that is refused, so that the operator has to remove the member.
    fn continue_repair(&mut self, leader: u64, repair: Repair) -> Result<bool> {
        let Some(running) = self.members[&leader].original() else { return Ok(true) };
        if self.members.get(&repair.member).is_some_and(|member| !member.is_unfit) {
            return Ok(true);
        }
        let healthy = self.members.values().filter(|member| member.is_available()).map(|member| MemberId(member.id));
        let request = replacement::Request {
            member: MemberId(repair.member),
            peer_urls: &row(repair.member).peer_urls,
            new_id: MemberId(self.operator.next_id),
            healthy: &healthy.collect::<Vec<_>>(),
            learners_max: 1,
        };

        let term = running.own_term();
        match replacement::next_step(&running.state, &request) {
            Ok(Step::Done(successor)) if successor != request.member => self.operator.repair = None,
            Ok(Step::Done(_)) | Err(_) => return Ok(false),
            Ok(Step::Propose(Command::MemberRemove { id }, _)) => {
                self.operator.repair = Some(Repair { removed_in: term, ..repair });
                self.remove_member(leader, id)?;
            }
            Ok(Step::Propose(Command::AlarmDeactivate { .. }, _))
                if self.flaw == Some(Flaw::AlarmStays) && repair.removed_in != term =>
            {
                self.operator.repair = None;
            }
            Ok(Step::Propose(command, change)) => {
                self.operator.next_id += u64::from(matches!(command, Command::MemberAdd(_)));
                self.propose(leader, &command, change)?;
            }
        }
        Ok(true)
    }

    /// Requests the next membership change, if any is needed and a quorum is available before and after it.
    fn change_membership(&mut self, leader: u64, rows: &[Row], commit: u64) -> Result<()> {
        let is_available = |row: &Row| self.members.get(&row.id.0).is_some_and(|member| member.is_available());
        let voters = rows.iter().filter(|row| !row.learner).count();
        let available = rows.iter().filter(|row| !row.learner && is_available(row)).count();
        let may_remove = |row: &Row| row.learner || available - usize::from(is_available(row)) > (voters - 1) / 2;

        if let Some(unfit) = rows.iter().find(|row| self.members.get(&row.id.0).is_some_and(|member| member.is_unfit)) {
            return if may_remove(unfit) { self.remove_member(leader, unfit.id) } else { Ok(()) };
        }
        if !self.is_intact() {
            return Ok(());
        }
        if let Some(learner) = rows.iter().find(|row| row.learner) {
            let running = self.members.get(&learner.id.0).and_then(|member| member.original());
            let has_caught_up = running.is_some_and(|running| running.applied() * 10 >= commit * 9);
            return if has_caught_up { self.promote_member(leader, learner.id) } else { Ok(()) };
        }
        if rows.len() < self.operator.target_size && (voters == 1 || available > voters.div_ceil(2).min(voters - 1)) {
            let is_learner = self.rng.below(2) == 0;
            return self.add_member(leader, is_learner);
        }
        let candidate = &rows[self.now as usize / 7 % rows.len()];
        if rows.len() > self.operator.target_size && may_remove(candidate) {
            return self.remove_member(leader, candidate.id);
        }
        Ok(())
    }

    /// Adds a learner, and makes the cluster that much larger.
    pub(crate) fn add_learner(&mut self) -> Result<()> {
        self.operator.target_size += 1;
        self.leader().map_or(Ok(()), |leader| self.add_member(leader, true))
    }

    fn add_member(&mut self, leader: u64, learner: bool) -> Result<()> {
        let id = self.operator.next_id;
        self.operator.next_id += 1;
        if !learner {
            self.operator.adding_until = self.now + APPEND_TIME_MAX;
        }
        let vote = if learner { VoteChange::Learner } else { VoteChange::Voter };
        let change = MembershipChange { member: id, vote };
        self.propose(leader, &Command::MemberAdd(Row { learner, ..row(id) }), Some(change))
    }

    fn promote_member(&mut self, leader: u64, id: MemberId) -> Result<()> {
        self.operator.adding_until = self.now + APPEND_TIME_MAX;
        let change = MembershipChange { member: id.0, vote: VoteChange::Voter };
        self.propose(leader, &Command::MemberPromote { id }, Some(change))
    }

    pub(crate) fn remove_member(&mut self, leader: u64, id: MemberId) -> Result<()> {
        let change = MembershipChange { member: id.0, vote: VoteChange::Removed };
        self.operator.removals.insert(id.0, self.now + APPEND_TIME_MAX);
        self.propose(leader, &Command::MemberRemove { id }, Some(change))
    }

    /// Proposes a command in the name of the operator, who does not wait for the response.
    pub(crate) fn propose(&mut self, to: u64, command: &Command, change: Option<MembershipChange>) -> Result<()> {
        self.note(&format!("the operator asks {to}: {command:?}"));
        let request = self.next_request_id();
        self.send_request(to, request, Request::Propose { command: command.encode(), change })
    }
}
