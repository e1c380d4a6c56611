//! The evidence of a command that looks at a backup from outside.

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::assessment::{Evidence, Finding, StoreFault};
use eyrie_catalog::{Catalog, Reading, UnixMillis};

use super::{AgentState, ReplicaCopy, ShownWarning, agent_page, find_obstacles, find_store_fault, locks, replicas};
use crate::Followed;

/// What a command has read so far. Each further method adds evidence.
#[derive(Debug, Default)]
pub struct Examination {
    /// The catalog; `None` if there is none, or it cannot be read.
    pub reading: Option<Reading>,
    pub evidence: Evidence,
    /// The replicas, once they were read.
    pub replicas: Vec<ReplicaCopy>,
    /// The agent's alarms that answer none of the questions, or that its alarms could not be read.
    pub agent_warnings: Vec<ShownWarning>,
}

impl Examination {
    /// Reads the catalog, and looks up a sample of the files that the newest point in time needs.
    ///
    /// # Errors
    /// There is no archive, or it cannot be read.
    #[boxed]
    pub async fn of_archive(archive: &Archive) -> Result<Self> {
        let reading = archive.read_recent_catalog().await?;
        let mut evidence = Evidence::of(&reading);
        evidence.findings.extend(archive.probe(&reading.catalog).await?.map(Finding::FilesDamaged));
        Ok(Self { reading: Some(reading), evidence, ..Self::default() })
    }

    /// The examination of an archive that could not be read.
    pub fn of_failure(error: &Error) -> Self {
        let findings = match error.kind {
            ErrorKind::NoArchive => Vec::new(),
            _ => vec![Self::classify(error)],
        };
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

    /// Reads the configured store, and what an agent on this machine has noted about a move of Milvus.
    #[boxed]
    pub async fn add_store(&mut self, config: &Config, archive: &Archive) {
        let fault = match self.catalog() {
            Some(catalog) => find_store_fault(config, archive, catalog).await,
            None if config.source.endpoints.is_empty() => None,
            None => Some(StoreFault::NotCompared),
        };
        self.evidence.findings.extend(fault.map(Finding::Store));
        self.evidence.findings.extend(Followed::read(config).find_move(UnixMillis::now()).map(Finding::MilvusMoved));
    }

    /// Reads Milvus's keys for what this release does not understand, unless the store has a finding. Returns the warnings
    /// about other collections.
    #[boxed]
    pub async fn add_obstacles(&mut self, config: &Config) -> Vec<ShownWarning> {
        let is_store_read = !self.evidence.findings.iter().any(|finding| matches!(finding, Finding::Store(_)));
        let Some(catalog) = self.catalog().filter(|_| is_store_read) else { return Vec::new() };
        let obstacles = find_obstacles(config, catalog).await;
        self.evidence.findings.extend(obstacles.findings);
        obstacles.warnings
    }

    /// Reads whether the archive is locked, if that is configured.
    #[boxed]
    pub async fn add_lock(&mut self, config: &Config, archive: &Archive) {
        let Some(catalog) = self.catalog() else { return };
        let finding = locks::examine(config, archive, catalog, None).await;
        self.evidence.findings.extend(finding);
    }

    /// Reads the catalog of each configured replica, and looks up a sample of its files and its lock.
    #[boxed]
    pub async fn add_replicas(&mut self, config: &Config) {
        let archived_until = self.evidence.protection.as_ref().and_then(|known| known.metadata_until_ms);
        let origin = self.catalog().map(|catalog| catalog.origin().clone());
        let examine = |section| replicas::examine(config, section, origin.as_ref(), archived_until);
        for (copy, fault, unlocked) in futures::future::join_all(config.replicas.iter().map(examine)).await {
            self.evidence.findings.extend(fault.map(|fault| Finding::Replica { name: copy.name.clone(), fault }));
            self.evidence.findings.extend(unlocked);
            self.replicas.push(copy);
        }
    }

    /// Adds what only the agent at `agent.listen` knows, such as damage in Milvus's bucket.
    #[boxed]
    pub async fn add_agent(&mut self, config: &Config) {
        match agent_page::read_alarms(config).await {
            Some((findings, warnings)) => {
                self.evidence.findings.extend(findings);
                self.agent_warnings = warnings.into_iter().map(ShownWarning::of_agent_alarm).collect();
            }
            None if self.agent_state() == AgentState::Running && config.milvus.is_some() => {
                self.agent_warnings = vec![ShownWarning::of_silent_agent(config)];
            }
            None => {}
        }
    }

    /// Whether a backup writes the archive.
    pub fn agent_state(&self) -> AgentState {
        match self.catalog() {
            None => AgentState::Unknown,
            Some(catalog) if is_backup_running(catalog) => AgentState::Running,
            Some(_) => AgentState::Stopped,
        }
    }
}
