//! Reads and rebuilds the message queue that is Milvus's write-ahead log: rocksmq, Kafka or Woodpecker.
//!
//! Messages are opaque here. `docs/format/queues.md` describes what is read and written of each queue.

mod batch;
mod config;
mod error;
mod files;
mod input;
mod kafka;
mod limits;
mod message;
mod numbering;
mod queue;
mod rebuild;
mod rocksmq;
mod woodpecker;

pub use batch::Batch;
pub use config::{KafkaConfig, KafkaSasl, KafkaTls, LOCAL_WOODPECKER, QueueConfig, SaslMechanism};
pub use error::{Error, ErrorKind, Result};
pub use message::{Channel, Message, compare_ids};
pub use numbering::Numbering;
pub use queue::{Queue, QueueReader, QueueWriter, Rebuilt};
