//! Standing risks: choices of the setup with which an ordinary loss takes data with it, or goes unnoticed.

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

/// A risk that fails the verdict until the setup changes, or the user accepts the risk by its name.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, EnumString, IntoStaticStr, VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Risk {
    /// The archive has Milvus's metadata, but none of its objects.
    MetadataOnly,
    /// Milvus's queue is not archived, and nothing limits the age of unflushed writes.
    UnflushedRows,
    /// All copies would be lost with Milvus's disk, machine or storage server.
    SharedPlace,
    /// No private key is known to exist outside of the agent's machine.
    LocalKey,
    /// Without Milvus's address, nothing notices that Milvus is down, and no drill compares rows.
    NoAddress,
    /// No alarm would reach anybody.
    NoReceiver,
}

impl Risk {
    /// The names of all risks.
    pub fn names() -> impl Iterator<Item = &'static str> {
        Self::VARIANTS.iter().map(|risk| risk.name())
    }

    /// The name by which the user accepts it.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
