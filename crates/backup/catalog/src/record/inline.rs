//! Change-log segments and settings that travel inside their records, which saves a request for each.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

use crate::ids::{Revision, Sha256, TimelineId};

/// The stored bytes of a segment, compressed and encrypted as its file would be. Base64 in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Inline(Arc<[u8]>);

/// See [`RecordBody::TailStored`](super::RecordBody::TailStored).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailStored {
    /// The timeline of the segments.
    pub timeline: TimelineId,
    /// The first revision of each.
    pub segments: Vec<Revision>,
}

/// Settings, compressed and encrypted like the full snapshot whose record has them. So replicas, retention and changes of
/// keys treat both alike.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSetup {
    /// The hash of their text.
    pub sha256: Sha256,
    /// The hash of the text without what the backup has observed of its machine, if that is another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings_sha256: Option<Sha256>,
    /// Whether the settings are compressed.
    pub zstd: bool,
    /// Whether the settings are encrypted.
    pub age: bool,
    /// The stored bytes.
    pub content: Inline,
}

impl Inline {
    /// Copies the bytes.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<String> for Inline {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        STANDARD.decode(text).map(|bytes| Self(bytes.into()))
    }
}

impl From<Inline> for String {
    fn from(inline: Inline) -> Self {
        STANDARD.encode(inline.0)
    }
}
