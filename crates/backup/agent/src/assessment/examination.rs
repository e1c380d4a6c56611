//! The evidence of a command that looks at a backup from outside.

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_capture::maintenance::verify::accepted;
use eyrie_catalog::assessment::{Check, Evidence, Finding, Observations, Stop, StoreFault};
use eyrie_catalog::{Catalog, Reading, UnixMillis};

use super::agent::AgentPage;
use super::{
    AgentState, AgentTrace, MilvusReleases, ReplicaCopy, ShownWarning, examine_milvus, find_obstacles, find_risks,
    find_store_fault, locks, replicas,
};
use crate::Followed;

/// What a command has read so far.
#[derive(Debug, Default)]
pub struct Examination {
    /// The catalog; `None` if there is none, or it cannot be read.
    pub reading: Option<Reading>,
    pub evidence: Evidence,
    /// This and the following fields are set by [`Examination::complete`].
    pub replicas: Vec<ReplicaCopy>,
    /// What the schemas of the collections show about a later restore.
    pub obstacles: Vec<ShownWarning>,
    pub releases: MilvusReleases,
    /// The state of an agent that has answered on this machine.
    answered: Option<AgentState>,
}

impl Examination {
    /// Reads the catalog, and looks up a sample of the files that the newest point in time needs.
    ///
    /// # Errors
    /// There is no archive, or it cannot be read.
    #[boxed]
    pub async fn of_archive(archive: &Archive) -> Result<Self> {
        let mut reading = archive.read_recent_catalog().await?;
        reading.damage = accepted::leave_out(archive, &reading.catalog, reading.damage).await?;
        let mut evidence = Evidence::of(&reading);
        evidence.findings.extend(archive.probe(&reading.catalog).await?.map(Finding::FilesDamaged));
        Ok(Self { reading: Some(reading), evidence, ..Self::default() })
    }

    /// The examination of an archive that could not be read.
    pub fn of_failure(error: &Error) -> Self {
        let findings =
            vec![if error.kind == ErrorKind::NoArchive { Finding::NoArchive } else { Self::classify(error) }];
        Self { evidence: Evidence { findings, ..Evidence::default() }, ..Self::default() }
    }

    /// The finding for an archive that had a catalog, and cannot be read now.
    pub(crate) fn classify(error: &Error) -> Finding {
        match error.kind {
            ErrorKind::NoArchive | ErrorKind::ArchiveVanished | ErrorKind::CatalogDamaged => {
                Finding::ArchiveEmptied(error.what())
            }
            _ => Finding::ArchiveUnreadable(error.what(), error.advice()),
        }
    }

    /// The catalog, if it could be read.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.reading.as_ref().map(|reading| &reading.catalog)
    }

    /// Adds all other evidence: what the configuration names, and what the agent has stored. `may_be_monitor` if no person
    /// reads the result.
    #[boxed(?Send)]
    pub async fn complete(&mut self, config: &Config, archive: &Archive, may_be_monitor: bool) {
        let mut own = Observations::default();
        let trace = self.catalog().map(AgentTrace::of);
        let has_report = trace.as_ref().is_some_and(AgentTrace::has_current_report);

        self.add_replicas(config, archive, &mut own).await;
        if let Some(catalog) = self.catalog().filter(|_| config.archive.object_lock.is_some()) {
            own.set(Check::Lock(None), locks::examine(config, archive, catalog, None).await);
        }
        self.add_source(config, archive, &mut own).await;
        if config.source.endpoints.is_empty() && !has_report {
            self.evidence.findings.push(Finding::Store(StoreFault::NotConfigured));
        }

        let page =
            if config.source.endpoints.is_empty() { None } else { AgentPage::read(config, may_be_monitor).await };
        let stop = match (page, trace.as_ref().and_then(AgentTrace::find_stop)) {
            (Some(AgentPage { failure: Some(cause), .. }), _) => {
                self.answered = Some(AgentState::Running);
                Some(Stop::Failed(cause))
            }
            (Some(AgentPage { running: true, .. }), Some(Stop::Silent(_)) | None) => {
                self.answered = Some(AgentState::Running);
                None
            }
            (_, stop) => stop,
        };
        self.evidence.findings.extend(stop.map(Finding::Stopped));

        // Only an agent that runs would notice a repair.
        if !has_report {
            own.set(Check::Files, []);
            config.replicas.iter().for_each(|replica| own.set(Check::Replica(replica.name.clone()), []));
        }
        self.evidence.add_observations(&own, trace.map(|trace| trace.list_stored(false)).unwrap_or_default());
    }

    /// Whether a backup writes the archive.
    pub fn agent_state(&self) -> AgentState {
        self.answered.or(self.catalog().map(|catalog| AgentTrace::of(catalog).state())).unwrap_or(AgentState::Unknown)
    }

    /// Reads the configured store and Milvus, and what an agent on this machine has noted about a move of Milvus.
    async fn add_source(&mut self, config: &Config, archive: &Archive, own: &mut Observations) {
        let has_source = !config.source.endpoints.is_empty();
        let Some(catalog) = self.reading.as_ref().map(|reading| &reading.catalog) else {
            self.evidence.findings.extend(has_source.then_some(Finding::Store(StoreFault::NotCompared)));
            return;
        };
        let fault = find_store_fault(config, archive, catalog).await.map(Finding::Store);
        self.evidence.findings.extend(Followed::read(config).find_move(UnixMillis::now()).map(Finding::MilvusMoved));
        if !has_source {
            return self.evidence.findings.extend(fault);
        }

        if catalog.has_milvus() && catalog.replica().is_none() {
            own.set(Check::Setup, find_risks(config));
        }
        own.set(Check::Milvus, examine_milvus(config).await);
        if fault.is_none() {
            let obstacles = find_obstacles(config, catalog).await;
            if obstacles.is_complete || !obstacles.findings.is_empty() {
                own.set(Check::Keys, obstacles.findings);
            }
            self.obstacles = obstacles.warnings;
            self.releases = MilvusReleases::read(config, catalog).await;
            own.set(Check::Release, self.releases.find_untested(catalog));
        }
        own.set(Check::Store, fault);
    }

    /// Reads the catalog of each configured replica, and looks up a sample of its files and its lock.
    async fn add_replicas(&mut self, config: &Config, archive: &Archive, own: &mut Observations) {
        let archived_until = self.evidence.protection.as_ref().and_then(|known| known.metadata_until_ms);
        let origin = self.reading.as_ref().map(|reading| (archive, &reading.catalog));
        let examine = |section| replicas::examine(config, section, origin, archived_until);
        for (copy, fault, unlocked) in futures::future::join_all(config.replicas.iter().map(examine)).await {
            self.evidence.findings.extend(fault.map(|fault| Finding::Replica { name: copy.name.clone(), fault }));
            own.set(Check::Lock(Some(copy.name.clone())), unlocked);
            self.replicas.push(copy);
        }
    }
}
