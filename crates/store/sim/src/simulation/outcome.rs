//! Determines whether the cluster has converged, and collects the history to check.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use eyrie_tests::history::{End, History};

use crate::clients::{Client, all, pair};
use crate::simulation::{Report, Simulation};

impl Simulation {
    /// Whether all members known to the leader run and have applied all committed entries, no client waits, all leases
    /// have expired, and no alarm or repair is left.
    pub(super) fn has_converged(&self) -> bool {
        let Some(leader) = self.leader().and_then(|id| self.members[&id].running.as_ref()) else { return false };
        let commit = leader.node().status().commit;
        let members: Vec<u64> = leader.state.members().map(|row| row.id.0).collect();
        let all_applied = members.iter().all(|id| {
            let running = self.members.get(id).and_then(|member| member.running.as_ref());
            running.is_some_and(|running| running.applied() == commit && running.node().status().commit == commit)
        });
        let has_removed = self.members.keys().any(|id| !members.contains(id));
        let is_waiting = self.clients.iter().any(Client::is_waiting);
        let is_clean = leader.state.leases().len() == 0 && self.is_intact();
        all_applied && !has_removed && !is_waiting && is_clean
    }

    pub(super) fn describe_members(&self) -> String {
        let mut text = format!("leader {:?}", self.leader());
        if let Some(state) = self.most_advanced().map(|running| &running.state) {
            let _ = write!(text, "; {} leases; alarms {:?}", state.leases().len(), state.alarms().collect::<Vec<_>>());
        }
        for member in self.members.values() {
            let _ = match &member.running {
                Some(running) => {
                    write!(text, "; {} applied {} of {:?}", member.id, running.applied(), running.node().status())
                }
                None => {
                    write!(
                        text,
                        "; {} down{}",
                        member.id,
                        if member.is_unfit { " with corrupt or lost data" } else { "" }
                    )
                }
            };
        }
        text
    }

    pub(super) fn report(&mut self) -> Result<Report> {
        let checked = self.history()?.check()?;
        let trace = std::mem::take(&mut self.trace);
        Ok(Report { checked, invariants: self.invariants.counts(), starts: self.starts, trace })
    }

    /// Collects all responses to clients and watchers and the final state of the members.
    pub(super) fn history(&mut self) -> Result<History> {
        let mut ends = Vec::new();
        for member in self.members.values() {
            let state = &member.running.as_ref().context("a member is down")?.state;
            let plan = state.plan_range(&all(None))?;
            let revision = plan.revision().0;
            let pairs = plan.run()?.kvs.iter().map(pair).collect::<Result<_>>()?;
            let hash = state.hash_kv(None)?.run()?;
            let digest = (hash.hash, hash.compact_revision);
            ends.push(End { member: format!("member {}", member.id), revision, pairs, digest });
        }
        let streams = std::mem::take(&mut self.streams).into_values().filter(|stream| !stream.responses.is_empty());
        Ok(History {
            ops: std::mem::take(&mut self.ops),
            streams: streams.collect(),
            ends,
            sessions: Default::default(),
        })
    }
}
