//! Reads and rebuilds the message queue that is Milvus's write-ahead log: rocksmq, Kafka, Pulsar or Woodpecker.
//!
//! Messages are opaque here. `docs/format/queues.md` describes what is read and written of each queue.

mod backend;
mod batch;
mod config;
mod error;
mod files;
mod input;
mod kafka;
mod limits;
mod message;
mod network;
mod numbering;
mod pulsar;
mod queue;
mod rebuild;
mod retention;
mod rocksmq;
mod woodpecker;

pub use backend::{Needs, Preparation};
pub use batch::{Batch, IdleChannel};
pub use config::{LOCAL_WOODPECKER, QueueConfig, kind_of_type};
pub use error::{Error, ErrorKind, Result};
pub use kafka::{KafkaConfig, KafkaSasl, SaslMechanism};
pub use message::{Channel, Message, compare_ids};
pub use network::BrokerTls;
pub use numbering::Numbering;
pub use pulsar::PulsarConfig;
pub use queue::{Queue, QueueReader, Rebuilt};
pub use rebuild::QueueWriter;
pub use retention::Retention;
