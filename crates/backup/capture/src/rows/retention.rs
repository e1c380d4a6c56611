//! Checks Milvus's queue, and says how long the backup may be away before the row log gets a gap.

use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::wording::duration;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_formats::Roots;
use eyrie_milvus_formats::wal::LogPositions;
use eyrie_milvus_queues::{Queue, QueueConfig, Retention};
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::{ROOT_DEFAULT, open_queue_bucket};
use eyrie_source::queue::{list_used_channels, locate_queue};
use eyrie_text::byte_size;

use super::Positions;

/// How long a broker keeps the messages that Milvus has read.
#[derive(Debug, Clone)]
pub struct QueueRetention {
    queue: QueueConfig,
    /// Or why it is unknown.
    retention: Result<Retention, String>,
}

impl QueueRetention {
    /// Reads that of the channels which have collections. `None` without a queue, and for one that is no broker.
    ///
    /// # Errors
    /// The queue cannot be reached, or refuses the login.
    pub async fn read(config: &Config) -> Result<Option<Self>> {
        let Some(section) = &config.milvus else { return Ok(None) };
        let Some(configured) = &section.queue else { return Ok(None) };
        let positions = read_positions(config, configured).await;
        let named = positions.as_ref().ok().and_then(LogPositions::newest_kind);
        let settings = locate_queue(section, named.unwrap_or(configured.kind()))?;

        let bucket = open_queue_bucket(&MilvusSection { queue: Some(settings.clone()), ..section.clone() })?;
        let queue = Queue::new(&settings, bucket)?;
        queue.check_reachable().await?;
        if !settings.kind().is_broker() {
            return Ok(None);
        }

        let Ok(positions) = positions else {
            let retention = Err("etcd does not respond, so Milvus's topics are unknown".to_owned());
            return Ok(Some(Self { queue: settings, retention }));
        };
        let channels = list_used_channels(&positions, settings.kind());
        if let Some(other) = settings.without_namespace()
            && positions.is_streaming()
            && queue.is_empty(&channels).await?
            && Queue::new(&other, None)?.is_empty(&channels).await.is_ok_and(|is_empty| !is_empty)
        {
            let cause = format!(
                "Milvus's topics are in {other}, not in {settings}: early releases of Milvus 2.6 ignore \
                 `pulsar.tenant` and `pulsar.namespace`, so remove both from Milvus's settings"
            );
            return Err(
                Error::new(ErrorKind::SourceConfig, cause).advise("set `namespace: public/default` in `milvus.queue`")
            );
        }

        let retention = queue.read_retention(&channels).await.map_err(|error| error.cause).transpose();
        Ok(retention.map(|retention| Self { queue: settings, retention }))
    }

    /// Whether the retention is unknown, or too short for an ordinary outage of the backup.
    pub fn is_risky(&self) -> bool {
        self.retention.as_ref().map_or(true, |retention| retention.is_short())
    }

    /// What it means for the backup.
    pub fn describe(&self) -> String {
        let queue = &self.queue;
        let retention = match &self.retention {
            Ok(retention) => retention,
            Err(cause) => return format!("it is not known how long {queue} keeps messages for the backup: {cause}"),
        };
        if retention.is_none() {
            return format!(
                "{queue} has no retention: it deletes messages as soon as Milvus has read them. The backup must \
                 therefore run without interruption, and even then the row log can get gaps. A crash of Milvus can \
                 also lose the rows that Milvus has not flushed"
            );
        }

        let time =
            retention.time.map(|time| format!("for {}", duration(time.as_millis().try_into().unwrap_or(u64::MAX))));
        let bytes = retention.bytes.map(|bytes| format!("until a channel has received another {}", byte_size(bytes)));
        match time.into_iter().chain(bytes).collect::<Vec<_>>().join(", or ") {
            limits if limits.is_empty() => {
                format!("{queue} keeps all messages, so the backup can be down for any length of time")
            }
            limits => format!(
                "{queue} keeps a message {limits}, so the backup can be down that long without a gap in the row log"
            ),
        }
    }

    /// How to make it longer.
    pub fn advise(&self) -> String {
        let command = self.queue.describe_longer_retention().unwrap_or_default();
        let condition = if self.retention.is_ok() { "" } else { "if the retention is short, " };
        format!("{condition}raise the retention, for example with `{command}`")
    }
}

async fn read_positions(config: &Config, queue: &QueueConfig) -> Result<LogPositions> {
    let root = config.milvus.as_ref().and_then(|milvus| milvus.root.as_deref()).unwrap_or(ROOT_DEFAULT);
    let roots = Roots::new(root.trim_end_matches('/'));
    let source = Source::connect(&config.source()?).await?;
    Ok(Positions::read(&source, &roots, queue, false).await?.keys)
}
