//! The status of the replicas, their findings and their alarms.

use std::collections::BTreeMap;

use eyrie_archive::config::ReplicaSection;
use eyrie_archive::wording::{duration, plural};
use eyrie_catalog::assessment::{Finding, ReplicaFault};
use eyrie_catalog::{Catalog, Protection, Revision, UnixMillis};
use eyrie_text::{ArchiveFlags, command};
use serde::Serialize;

use super::{Alarm, AlarmKind, Facts, Phase};
use crate::clock::Now;
use crate::jobs::Job;

/// What the agent knows of a replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReplicaFacts {
    pub name: String,
    pub address: String,
    pub max_lag_ms: u64,
    /// When the last successful copy of this process began, by the steady clock.
    pub copied_steady_ms: Option<u64>,
    /// Time since then, or since the agent became responsible for the replica.
    pub behind_ms: u64,
    pub copied_bytes: u64,
    /// Why the last copy failed.
    pub failure: Option<ReplicaFailure>,
    pub failed_jobs: BTreeMap<Job, String>,
    pub protection: Option<Protection>,
    pub verified_at: Option<UnixMillis>,
    pub damaged_files: u64,
    /// One of them.
    pub first_damage: Option<String>,
    /// Damage to the catalog that the last verification found.
    pub unrecorded_damage: Option<String>,
    /// Data of the archive that the last copy could not give to it.
    pub lacking: Vec<String>,
}

/// A failed copy.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaFailure {
    pub text: String,
    /// Only an operator can resolve it.
    pub is_lasting: bool,
}

/// The state of a replica. Values are `None` until this process has copied to it.
#[derive(Debug, Clone, Serialize)]
pub struct ReplicaStatus {
    /// The replica's name in the configuration.
    pub name: String,
    pub address: String,
    /// The replica has everything that the archive had this long ago.
    pub behind_ms: Option<u64>,
    /// The newest revision of its current timeline that can be restored from it.
    pub recoverable_revision: Option<Revision>,
    /// The period of inserts and deletes that a restore from it would lose.
    pub rows_rpo_ms: Option<u64>,
    /// The period of changes of the metadata that a restore from the replica would lose.
    pub metadata_rpo_ms: Option<u64>,
    /// The replica's last verification.
    pub verified_at_ms: Option<UnixMillis>,
    /// The replica's files that are known to be damaged.
    pub damaged_files: u64,
    /// Bytes that this process has copied to it.
    pub copied_bytes: u64,
    /// Why the last copy failed.
    pub failure: Option<String>,
    pub has_alarm: bool,
}

impl ReplicaFacts {
    pub(crate) fn new(section: &ReplicaSection) -> Self {
        let address = eyrie_text::safe_text(&section.archive.url.to_string());
        Self { name: section.name.clone(), address, max_lag_ms: section.max_lag.millis(), ..Self::default() }
    }

    /// Records a successful copy.
    pub(crate) fn note_copy(&mut self, began: Now, bytes: u64, catalog: Option<&Catalog>) {
        self.copied_steady_ms = Some(began.steady_ms);
        self.copied_bytes += bytes;
        self.failure = None;
        self.note_catalog(catalog);
    }

    pub(crate) fn note_catalog(&mut self, catalog: Option<&Catalog>) {
        let Some(catalog) = catalog else { return };
        self.protection = Some(catalog.protection());
        self.verified_at = catalog.verifications().last().map(|last| last.at_ms);
        self.damaged_files = catalog.damaged().count() as u64;
        self.first_damage = catalog.damaged().next().map(|(path, what)| format!("{path}: {what}"));
    }

    /// Whether the last copy has succeeded.
    pub(crate) fn is_reachable(&self) -> bool {
        self.copied_steady_ms.is_some() && self.failure.is_none()
    }

    pub(crate) fn is_restorable(&self) -> bool {
        self.protection.as_ref().is_some_and(|known| known.restorable.is_some())
    }

    pub(super) fn status(&self, facts: &Facts) -> ReplicaStatus {
        let protection = self.protection.as_ref();
        ReplicaStatus {
            name: self.name.clone(),
            address: self.address.clone(),
            behind_ms: self.copied_steady_ms.map(|_| self.behind_ms),
            recoverable_revision: protection.and_then(|known| known.restorable.as_ref()).map(|point| point.revision),
            rows_rpo_ms: protection.and_then(|known| known.rows_rpo_ms(facts.now)),
            metadata_rpo_ms: protection.and_then(|known| known.metadata_rpo_ms(facts.now)),
            verified_at_ms: self.verified_at,
            damaged_files: self.damaged_files,
            copied_bytes: self.copied_bytes,
            failure: self.failure.as_ref().map(|failure| super::wording::one_line(&failure.text)),
            has_alarm: facts.keeps_replicas() && !(self.list_findings(facts).is_empty() && self.failed_jobs.is_empty()),
        }
    }

    pub(super) fn list_findings(&self, facts: &Facts) -> Vec<Finding> {
        if !facts.keeps_replicas() {
            let fault = ReplicaFault::Unreadable("this process does not copy to it".into());
            return vec![Finding::Replica { name: self.name.clone(), fault }];
        }
        let is_overdue =
            self.behind_ms > self.max_lag_ms || self.failure.as_ref().is_some_and(|known| known.is_lasting);
        let delay = match self.copied_steady_ms {
            _ if is_overdue => Some(ReplicaFault::Behind(Some(self.behind_ms))),
            None => Some(ReplicaFault::Unreadable("the agent has not copied to it yet".into())),
            Some(_) => None,
        };
        let damage = self.find_damage().or(self.lacking.first()).cloned().map(ReplicaFault::Damaged);
        delay.into_iter().chain(damage).map(|fault| Finding::Replica { name: self.name.clone(), fault }).collect()
    }

    /// The alarm of one of those findings.
    pub(super) fn raise(&self, fault: &ReplicaFault, facts: &Facts) -> Alarm {
        let alarm = match fault {
            ReplicaFault::Unreadable(_) => Alarm { is_expected: true, ..self.behind(facts) },
            ReplicaFault::Behind(_) | ReplicaFault::OtherArchive => self.behind(facts),
            ReplicaFault::Damaged(first) if self.find_damage().is_some() => self.damaged(first),
            ReplicaFault::Damaged(first) => self.incomplete(first),
        };
        Alarm { subject: self.name.clone().into(), ..alarm }
    }

    pub(super) fn job_failed(&self, facts: &Facts) -> Option<Alarm> {
        let (job, why) = self.failed_jobs.first_key_value()?;
        if !facts.keeps_replicas() {
            return None;
        }
        let sentence = format!("The job {} failed on the replica {}, and will be retried.", job.name(), self.name);
        let alarm = Alarm::new(AlarmKind::ReplicaJobFailed, sentence, format!("Cause: {why}"));
        Some(Alarm { subject: self.name.clone().into(), ..alarm })
    }

    fn find_damage(&self) -> Option<&String> {
        self.unrecorded_damage.as_ref().or(self.first_damage.as_ref())
    }

    fn behind(&self, facts: &Facts) -> Alarm {
        let name = &self.name;
        let sentence = if self.copied_steady_ms.is_none() {
            format!("The replica {name} has not been brought up to date since the agent started.")
        } else {
            let loss = match self.protection.as_ref().and_then(|known| known.metadata_rpo_ms(facts.now)) {
                Some(rpo_ms) => format!("would lose at least the last {}", duration(rpo_ms)),
                None => "cannot recover the current timeline".into(),
            };
            let behind = duration(self.behind_ms);
            format!("The replica {name} is {behind} behind the archive. A restore from the replica {loss}.")
        };
        let advice = match &self.failure {
            Some(failure) => format!("Cause: {}", failure.text),
            None => "A copy is running. If this alarm continues, check the speed of the replica's bucket.".into(),
        };
        Alarm::new(AlarmKind::ReplicaBehind, sentence, advice)
    }

    fn damaged(&self, first: &str) -> Alarm {
        let name = &self.name;
        let sentence = format!("The replica {name} is damaged ({}).", plural(self.damaged_files.max(1), "file"));
        let advice = format!(
            "First problem: {first}. The agent repairs each file that is intact in the archive. To see what is \
             affected, run `{verify}` with `--replica {name}`.",
            verify = command!("verify").on(ArchiveFlags::NONE)
        );
        Alarm::new(AlarmKind::ReplicaDamaged, sentence, advice)
    }

    fn incomplete(&self, first: &str) -> Alarm {
        let name = &self.name;
        let sentence =
            format!("The replica {name} is missing data, so some points in time cannot be restored from it.");
        let advice = format!(
            "First problem: {first}. If a file of the archive is damaged, run `{verify}`; the agent then copies the \
             repaired file. If the data of a hold is missing, create a new replica, or release the hold. To see what \
             the replica contains, run `{list}` with `--replica {name}`.",
            verify = command!("verify --read-data --repair").on(ArchiveFlags::NONE),
            list = command!("list").on(ArchiveFlags::NONE)
        );
        Alarm::new(AlarmKind::ReplicaDamaged, sentence, advice)
    }
}

impl Facts {
    /// Only the process that copies to the replicas has their alarms.
    pub(super) fn keeps_replicas(&self) -> bool {
        !matches!(self.phase, Phase::Standby | Phase::Absent)
    }
}
