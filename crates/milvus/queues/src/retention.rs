//! How long a broker keeps the messages that Milvus has read.

use std::time::Duration;

/// Milvus may leave a write unflushed for ten minutes, and takes minutes to come back.
const SHORT_TIME: Duration = Duration::from_mins(30);

/// The limits of one channel. A message is dropped when either is passed; `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The age of a message.
    pub time: Option<Duration>,
    /// The size of the later messages.
    pub bytes: Option<u64>,
}

impl Retention {
    /// Whether messages can vanish as soon as Milvus has read them.
    pub fn is_none(self) -> bool {
        self.time == Some(Duration::ZERO) || self.bytes == Some(0)
    }

    /// Whether messages can vanish during an ordinary outage of Milvus or of the backup.
    pub fn is_short(self) -> bool {
        self.is_none() || self.time.is_some_and(|time| time < SHORT_TIME)
    }

    /// The lower of each limit.
    pub(crate) fn min(self, other: Self) -> Self {
        let time = self.time.into_iter().chain(other.time).min();
        let bytes = self.bytes.into_iter().chain(other.bytes).min();
        Self { time, bytes }
    }
}
