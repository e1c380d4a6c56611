//! What the catalog knows of the agent's findings, of accepted risks and of the audit, and how a replica gets all that.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Catalog, Past};
use crate::assessment::Risk;
use crate::audit::{Audit, AuditedDrill, PossibleLoss};
use crate::codec;
use crate::ids::{Seq, Sha256, UnixMillis, WriterId};
use crate::limits::{FORMAT, REMEMBERED_MAX};
use crate::record::{Accepted, Acknowledged, Drilled, Record, RecordBody, Reported};

/// The part of the state that only verdicts and audits need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Oversight {
    report: Option<AgentReport>,
    accepted: BTreeSet<Risk>,
    /// Whether a drill on another machine has passed since the archive has lost a recipient.
    has_key_elsewhere: bool,
    audit: Audit,
    /// In a replica: the hash of the last [`SharedOversight`].
    #[serde(skip_serializing_if = "Option::is_none")]
    copied: Option<Sha256>,
}

/// The last report of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentReport {
    pub agent: WriterId,
    pub at_ms: UnixMillis,
    pub reported: Reported,
    /// Whether another process has continued the backup since: `take`, `tail`, or an agent that has not reported yet.
    pub is_succeeded: bool,
}

/// See [`CopiedItem::Oversight`](crate::record::CopiedItem::Oversight).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedOversight {
    oversight: Oversight,
    drills: Vec<Past<Drilled>>,
    failed_drills: Vec<Past<Drilled>>,
    acknowledged: Option<Acknowledged>,
    acknowledged_gaps: Vec<UnixMillis>,
}

impl Oversight {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Takes any record.
    pub(super) fn note(&mut self, record: &Record) {
        let Record { at_ms, writer, .. } = record;
        record.loss_secs.into_iter().for_each(|secs| self.audit.add_loss(PossibleLoss { at_ms: *at_ms, secs }));
        match (&record.what, &mut self.report) {
            (RecordBody::Reported(reported), report) => {
                let reported = reported.clone();
                *report = Some(AgentReport { agent: writer.clone(), at_ms: *at_ms, reported, is_succeeded: false });
            }
            (RecordBody::Accepted(Accepted { risks, ends_report }), report) => {
                self.accepted.extend(risks);
                report.take_if(|report| *ends_report && report.is_succeeded);
            }
            (RecordBody::FullTaken(_) | RecordBody::TailCut(_) | RecordBody::Progress(_), Some(report)) => {
                report.is_succeeded |= report.agent != *writer;
            }
            _ => {}
        }
    }

    pub(super) fn note_drill(&mut self, at_ms: UnixMillis, drilled: &Drilled) {
        self.audit.add_drill(AuditedDrill::of(at_ms, drilled));
        self.has_key_elsewhere |=
            drilled.ok && drilled.scope.as_ref().is_some_and(|scope| scope.is_elsewhere && scope.is_newest);
    }

    /// The key that was tested elsewhere may be the one that can no longer decrypt.
    pub(super) fn note_lost_recipient(&mut self) {
        self.has_key_elsewhere = false;
        self.accepted.remove(&Risk::LocalKey);
    }
}

impl Catalog {
    /// The last report of an agent; `None` if the archive has had no agent.
    pub fn agent_report(&self) -> Option<&AgentReport> {
        self.oversight.report.as_ref()
    }

    /// The standing risks that the user has accepted.
    pub fn accepted_risks(&self) -> BTreeSet<Risk> {
        self.oversight.accepted.iter().copied().chain(self.accepts_shared_place.then_some(Risk::SharedPlace)).collect()
    }

    /// The past drills and losses, with the drills that only a checkpoint of an earlier format has.
    pub fn audit(&self) -> Audit {
        let mut audit = self.oversight.audit.clone();
        self.drills.iter().for_each(|drill| audit.add_drill(AuditedDrill::of(drill.at_ms, &drill.what)));
        audit
    }

    /// Whether a record should carry this loss.
    pub(super) fn is_new_loss(&self, loss: PossibleLoss) -> bool {
        self.oversight.audit.is_new(loss)
    }

    /// Whether an agent writes encrypted files, and no drill has shown a private key outside of its machine.
    pub(crate) fn has_only_local_key(&self) -> bool {
        self.oversight.report.is_some() && !self.sealed_to.is_empty() && !self.oversight.has_key_elsewhere
    }

    /// What a replica needs to give this catalog's verdict; `None` if the replica has that.
    pub(crate) fn share_oversight(&self, replica: &Self) -> Option<SharedOversight> {
        let shared = SharedOversight {
            oversight: Oversight { accepted: self.accepted_risks(), copied: None, ..self.oversight.clone() },
            drills: self.drills.clone(),
            failed_drills: self.open_drills().cloned().collect(),
            acknowledged: self.acknowledged,
            acknowledged_gaps: self.acknowledged_gaps.clone(),
        };
        let has_nothing = shared.oversight.is_empty() && shared.drills.is_empty() && shared.acknowledged.is_none();
        (!has_nothing && replica.oversight.copied != Some(shared.hash())).then_some(shared)
    }

    /// The replica's own drills stay, and no drill of the origin closes one that has failed. `seq` is the item's record.
    pub(super) fn adopt_oversight(&mut self, seq: Seq, shared: SharedOversight) {
        let own = &mut self.oversight;
        own.copied = Some(shared.hash());
        own.report = shared.oversight.report;
        own.accepted = shared.oversight.accepted;
        own.has_key_elsewhere = shared.oversight.has_key_elsewhere;
        own.audit.began_ms = shared.oversight.audit.began_ms.or(own.audit.began_ms);
        shared.oversight.audit.losses.into_iter().for_each(|loss| own.audit.add_loss(loss));
        shared.oversight.audit.drills.into_iter().for_each(|drill| own.audit.add_drill(drill));

        self.acknowledged = self.acknowledged.max(shared.acknowledged);
        let gaps: BTreeSet<UnixMillis> =
            self.acknowledged_gaps.iter().copied().chain(shared.acknowledged_gaps).collect();
        self.acknowledged_gaps = gaps.into_iter().collect();
        merge_drills(&mut self.drills, shared.drills, seq);
        merge_drills(&mut self.failed_drills, shared.failed_drills, seq);
        self.drills.drain(..self.drills.len().saturating_sub(REMEMBERED_MAX));
    }
}

impl SharedOversight {
    fn hash(&self) -> Sha256 {
        Sha256::of(&codec::encode_state(FORMAT, self))
    }
}

/// Replaces the copied drills among `own`. One that is new to the replica gets the number `seq`.
fn merge_drills(own: &mut Vec<Past<Drilled>>, copied: Vec<Past<Drilled>>, seq: Seq) {
    let earlier = std::mem::take(own);
    for mut drill in copied {
        drill.seq = earlier.iter().find(|known| known.at_ms == drill.at_ms).map_or(seq, |known| known.seq);
        drill.what.scope.iter_mut().for_each(|scope| scope.is_copied = true);
        own.push(drill);
    }
    let is_own = |drill: &Past<Drilled>| !drill.what.is_copied() && own.iter().all(|one| one.at_ms != drill.at_ms);
    let kept: Vec<_> = earlier.into_iter().filter(is_own).collect();
    // The copied ones keep their order, which is not that of their times if the origin's clock was set back.
    for drill in kept {
        let position = own.iter().rposition(|other| other.at_ms <= drill.at_ms).map_or(0, |before| before + 1);
        own.insert(position, drill);
    }
}
