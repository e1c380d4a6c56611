//! Reads and rebuilds the message queue that is Milvus's write-ahead log: rocksmq, Kafka, Pulsar or Woodpecker.
//!
//! Messages are opaque here. `docs/dev/format/queues.md` describes what is read and written of each queue.
//!
//! # Adding a queue
//!
//! 1. Add a folder that implements `Backend` (`backend.rs`), with a `QueueReader` and a `Sink`. `network.rs` has TLS, frames and
//!    retries for a broker.
//! 2. Add a variant to `QueueKind` in the crate `formats` (`metadata/queue.rs`), and to `QueueConfig` in `config.rs`. The compiler
//!    then asks what the kind can do, how its IDs are ordered and numbered, and for its settings, commands and secret. The backup
//!    decides by those answers. The compiler does not ask for `QueueKind::from_number`, for the parser of addresses, or where
//!    Milvus's setting `mq.type` is compared: search for `"pulsar"`.
//! 3. In the crate `settings`, add a variant to `Queue` in `queue.rs`, read it from Milvus's settings there, and list
//!    these settings in `table.rs`.
//! 4. Describe it in docs/dev/format/queues.md and docs/rows.md.
//! 5. It must pass `tests/conformance.rs`. Copy `tests/peers/heavy/pulsar.rs` to run that suite on the real broker, and add the
//!    queue to the black-box test `rows::real_milvus`.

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
