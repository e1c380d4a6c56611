//! Reads topics without a consumer group.

use std::time::Duration;

use async_trait::async_trait;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::cluster::{Cluster, Offset, PARTITION, to_name};
use super::connection::check;
use super::{KafkaConfig, records};
use crate::batch::BatchBuilder;
use crate::message::{decode_number, encode_number};
use crate::{Batch, Channel, Error, ErrorKind, Message, QueueReader, Result, limits};

pub(super) struct Reader {
    cluster: Cluster,
}

/// The response to a fetch within the topic.
struct Fetched {
    messages: Vec<(i64, Message)>,
    /// The offset after the last acknowledged message.
    end: i64,
}

#[async_trait]
impl QueueReader for Reader {
    async fn read(&mut self, channel: &Channel, from: &[u8], max_bytes: usize) -> Result<Batch> {
        let from = decode_number(from)?.max(0);
        let was_connected = self.cluster.knows_leader(&channel.name);
        match self.read_once(&channel.name, from, max_bytes).await {
            // The broker may have closed an idle connection, or the topic may have another leader.
            Err(error) if was_connected && error.kind == ErrorKind::Unavailable => {
                self.read_once(&channel.name, from, max_bytes).await
            }
            result => result,
        }
    }
}

impl Reader {
    pub(super) fn new(config: &KafkaConfig) -> Self {
        Self { cluster: Cluster::new(config) }
    }

    /// Keeps the connections only if the read succeeds.
    async fn read_once(&mut self, topic: &str, from: i64, max_bytes: usize) -> Result<Batch> {
        let batch = self.read_topic(topic, from, BatchBuilder::new(encode_number(from), max_bytes)).await;
        batch.inspect_err(|_| self.cluster.reset())
    }

    async fn read_topic(&mut self, topic: &str, mut next: i64, mut batch: BatchBuilder) -> Result<Batch> {
        // Unlike a request for the end, a fetch from a new leader can show an earlier end than the old leader had.
        if !self.cluster.knows_leader(topic) && self.cluster.read_offset(topic, Offset::Latest).await?.is_none() {
            return Ok(batch.finish_at_end());
        }

        let mut first_end = None;
        loop {
            let Some(Fetched { messages, end }) = self.fetch(topic, next).await? else {
                let earliest = self.cluster.read_offset(topic, Offset::Earliest).await?.unwrap_or(0);
                if next >= earliest {
                    // Messages may have arrived since the fetch.
                    let is_beyond_end = next >= self.cluster.read_offset(topic, Offset::Latest).await?.unwrap_or(0);
                    return Ok(if is_beyond_end { batch.finish_at_end() } else { batch.finish_early() });
                }
                if !batch.try_skip_gap() {
                    return Ok(batch.finish_early());
                }
                next = earliest;
                continue;
            };

            // What arrives during the read is left for the next one.
            let end = *first_end.get_or_insert(end);
            if messages.is_empty() && next < end {
                let topic = self.cluster.name_topic(topic);
                return Err(Error::unavailable(format!("{topic} returned no message at offset {next} of {end}")));
            }
            for (offset, message) in messages {
                if batch.is_full() || (offset != next && !batch.try_skip_gap()) {
                    return Ok(batch.finish_early());
                }
                next = offset.saturating_add(1);
                if message.properties.values().any(|value| value.contains(char::REPLACEMENT_CHARACTER)) {
                    batch.warn(Some(format!("headers in the topic {topic} are not text; only their text is archived")));
                }
                batch.push(message);
            }

            if next >= end {
                return Ok(batch.finish_at_end());
            }
            if batch.is_full() {
                return Ok(batch.finish_early());
            }
        }
    }

    /// `None` if the offset is outside of the topic.
    async fn fetch(&mut self, topic: &str, offset: i64) -> Result<Option<Fetched>> {
        let name = self.cluster.name_topic(topic);
        let leader = self.cluster.find_leader(topic).await?.ok_or_else(|| self.cluster.lacks_partition(topic))?;
        let mut max_bytes = limits::KAFKA_FETCH_BYTES;
        loop {
            let response = self.cluster.call_at(&leader, &request_records(topic, offset, max_bytes)).await?;
            check(response.error_code, &name)?;

            // Under a quota, a broker returns nothing and names a pause. It never grants more than a few seconds' worth.
            let pause = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
            tokio::time::sleep(pause).await;
            let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            let Some(partition) = partition else {
                if pause.is_zero() || max_bytes == 0 {
                    return Err(Error::unavailable(format!(
                        "{name} returns no messages; raise Kafka's quota `consumer_byte_rate`"
                    )));
                }
                max_bytes /= 2;
                continue;
            };

            if partition.error_code == ResponseError::OffsetOutOfRange.code() {
                return Ok(None);
            }
            check(partition.error_code, &name)?;
            let messages = records::decode(partition.records.unwrap_or_default(), offset);
            return Ok(Some(Fetched {
                messages: messages.map_err(|error| error.within(name))?,
                end: partition.high_watermark,
            }));
        }
    }
}

fn request_records(topic: &str, offset: i64, max_bytes: i32) -> FetchRequest {
    let partition = FetchPartition::default().with_partition(PARTITION).with_fetch_offset(offset);
    let partition = partition.with_partition_max_bytes(max_bytes);
    let named = FetchTopic::default().with_topic(to_name(topic)).with_partitions(vec![partition]);
    FetchRequest::default().with_max_bytes(max_bytes).with_topics(vec![named])
}
