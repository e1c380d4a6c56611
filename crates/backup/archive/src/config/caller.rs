//! What a command adds to its configuration.

use eyrie_text::ArchiveFlags;

use super::Config;
use crate::leases::Leasing;

/// The command that uses a configuration. The default is that of the agent and the console.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    /// The flags that proposed commands repeat.
    pub flags: ArchiveFlags,
    pub leasing: Leasing,
    /// Whether the command waits for a bucket that throttles.
    pub is_patient: bool,
}

impl Config {
    /// This configuration for a command.
    #[must_use]
    pub fn for_caller(mut self, caller: &Caller) -> Self {
        let replicas = self.replicas.iter_mut().map(|replica| &mut replica.archive);
        let milvus = self.milvus.as_mut().map(|section| &mut section.bucket);
        for bucket in replicas.chain(milvus).chain([&mut self.archive]) {
            bucket.retry.is_patient = caller.is_patient;
        }
        Self { caller: caller.clone(), ..self }
    }
}
