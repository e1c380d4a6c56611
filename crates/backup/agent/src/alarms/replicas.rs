//! The status of the replicas, and their findings.

use std::collections::BTreeMap;

use eyrie_archive::config::ReplicaSection;
use eyrie_catalog::assessment::{Assessment, Check, Finding, Observations, ReplicaFault, Subject};
use eyrie_catalog::{Catalog, Protection, Revision, UnixMillis};
use serde::Serialize;

use super::Facts;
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
    /// The jobs that this process has run, each with the cause of its failure.
    pub jobs: BTreeMap<Job, Option<String>>,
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

    pub(super) fn status(&self, assessment: &Assessment, facts: &Facts) -> ReplicaStatus {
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
            failure: self.failure.as_ref().map(|failure| eyrie_text::safe_text(&failure.text)),
            has_alarm: assessment
                .findings
                .iter()
                .any(|one| one.subject() == Subject::Replica { name: self.name.clone() }),
        }
    }

    /// Adds what the copies and the jobs of this process have shown.
    pub(super) fn observe(&self, all: &mut Observations) {
        for (job, failure) in &self.jobs {
            let [job, replica] = [job.name().to_owned(), self.name.clone()];
            let failed = |cause| Finding::JobFailed { job: job.clone(), replica: Some(replica.clone()), cause };
            all.set(Check::Job(job.clone(), Some(replica.clone())), failure.clone().map(failed));
        }

        let is_overdue =
            self.behind_ms > self.max_lag_ms || self.failure.as_ref().is_some_and(|known| known.is_lasting);
        if self.copied_steady_ms.is_none() && !is_overdue {
            return;
        }
        let delay = is_overdue.then(|| match &self.failure {
            Some(failure) => ReplicaFault::Failing(failure.text.clone()),
            None => ReplicaFault::Behind(Some(self.behind_ms)),
        });
        let damage = self.unrecorded_damage.clone().or(self.first_damage.clone()).map(ReplicaFault::Damaged);
        let damage = damage.or(self.lacking.first().cloned().map(ReplicaFault::Incomplete));
        let faults = delay.into_iter().chain(damage);
        all.set(
            Check::Replica(self.name.clone()),
            faults.map(|fault| Finding::Replica { name: self.name.clone(), fault }),
        );
    }
}
