//! Writes topics as their only producer, through restarts and unloads, and each message once.

use std::collections::HashMap;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_basics::UnixMillis;
use eyrie_milvus_formats::QueueKind;
use magnetar_proto::pb::base_command::Type;
use magnetar_proto::pb::{
    BaseCommand, CommandCloseProducer, CommandPartitionedTopicMetadata, CommandProducer, CommandSend, CompressionType,
    KeyValue, MessageMetadata, ProducerAccessMode, ServerError,
};
use tokio::time::Instant;

use super::admin::Admin;
use super::connection::{Connection, Refusal, command};
use super::reader::Reader;
use super::subscription::{Subscription, has_partitions, name_partition};
use super::{Position, PulsarConfig};
use crate::message::write_groups;
use crate::network::Retries;
use crate::rebuild::{Sink, other_messages, read_after};
use crate::{Channel, Error, ErrorKind, Message, Needs, Preparation, Rebuilt, Result, limits};

/// The only producer of its connection.
const PRODUCER: u64 = 1;

pub(super) struct Writer {
    config: PulsarConfig,
    /// By channel.
    topics: HashMap<String, Topic>,
}

/// What is known to be in one topic.
#[derive(Default)]
struct Topic {
    /// `None` after an error, when the topic may have more.
    producer: Option<Producer>,
    count: u64,
    last_id: Option<Bytes>,
}

struct Producer {
    connection: Connection,
    topic: String,
    name: String,
}

/// Changes nothing. The right to produce can only be checked for a topic that exists.
pub(super) async fn check_needs(
    config: &PulsarConfig,
    channels: &[Channel],
    needs: &Needs,
) -> Result<Vec<Preparation>> {
    for Channel { name, .. } in channels {
        let existing = Subscription::open(config, name, Position::START).await?.map(|subscription| subscription.topic);
        let topic = existing.clone().unwrap_or_else(|| config.name_topic(name));
        let mut connection = Connection::open_to_owner(config, &topic).await?;
        check_size(&connection, &topic, needs.largest_message_bytes)?;
        if existing.is_some() {
            let refused = register(&mut connection, &topic, ProducerAccessMode::Shared).await?.err();
            let refused = refused.filter(|refusal| !is_busy(refusal));
            refused.map_or(Ok(()), |refusal| Err(connection.explain(&refusal, &format!("to write {topic}"))))?;
        }
    }

    let command = config.retention_command();
    Ok(match Admin::new(config).await?.read_retention(channels).await {
        Ok(retention) if retention.is_short() => vec![Preparation::SetsRetention { command }],
        Ok(_) => Vec::new(),
        Err(error) => vec![Preparation::RetentionUnknown { cause: error.cause, command }],
    })
}

impl Writer {
    /// Returns when each topic exists, keeps its messages, and has no other producer.
    pub(super) async fn open(config: &PulsarConfig, channels: &[Channel], needs: &Needs) -> Result<Self> {
        let admin = Admin::new(config).await?;
        let mut topics = HashMap::new();
        for Channel { name, .. } in channels {
            let producer = match Producer::open(config, name).await? {
                Some(producer) => Some(producer),
                None => {
                    // the broker creates no topics by itself, so neither those that Milvus will ask for
                    for missing in [name].into_iter().chain(&needs.other_topics) {
                        admin.create_topic(missing).await?;
                    }
                    Producer::open(config, name).await?
                }
            };
            topics.insert(name.clone(), Topic { producer, ..Topic::default() });
        }

        // Without a retention, Pulsar deletes a topic that has no subscription within minutes.
        if needs.longer_retention {
            for Channel { name, .. } in channels {
                admin.set_retention(name).await.map_err(|error| {
                    let next = config.retention_command();
                    Error::new(error.kind, format!("Pulsar would delete the restored messages: {error}. Run `{next}`"))
                        .caused_by(error)
                })?;
            }
        }
        Ok(Self { config: config.clone(), topics })
    }
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, channel: &Channel, messages: Vec<Message>, present: usize) -> Result<()> {
        let topic = self.topics.entry(channel.name.clone()).or_default();
        for message in &messages[..present] {
            topic.advance(message.id.clone());
        }

        for group in write_groups(&messages[present..], limits::WRITE_BYTES) {
            let first = topic.count;
            let mut retries = Retries::new();
            while let Err(error) = topic.store(&self.config, channel, group, first).await {
                retries.pause_after(error).await?;
            }
        }
        Ok(())
    }

    /// Each write is durable already. Milvus can begin as soon as the producers are closed.
    async fn commit(&mut self) -> Result<Rebuilt> {
        for mut producer in self.topics.drain().filter_map(|(_, topic)| topic.producer).collect::<Vec<_>>() {
            let request_id = producer.connection.begin_request();
            let close = CommandCloseProducer { producer_id: PRODUCER, request_id, ..CommandCloseProducer::default() };
            // a broken connection has closed it, too
            let _ = producer
                .connection
                .call(BaseCommand { close_producer: Some(close), ..command(Type::CloseProducer) })
                .await;
        }
        Ok(Rebuilt::default())
    }
}

impl Topic {
    /// Stores what is missing of a group, which begins with the topic's message number `first`.
    async fn store(&mut self, config: &PulsarConfig, channel: &Channel, group: &[Message], first: u64) -> Result<()> {
        let rest = |count: u64| &group[usize::try_from(count - first).unwrap_or(usize::MAX).min(group.len())..];
        let mut producer = match self.producer.take() {
            Some(producer) => producer,
            None => {
                // Once the broker admits a new producer, the writes of the old one are stored or have failed.
                let producer = Producer::open(config, &channel.name).await?;
                self.catch_up(config, channel, rest(self.count)).await?;
                producer.ok_or_else(|| Error::config(format!("{} does not exist", config.name_topic(&channel.name))))?
            }
        };

        let messages = rest(self.count);
        for (message, sequence) in messages.iter().zip(self.count..) {
            producer.send(message, sequence).await?;
        }
        for _ in messages {
            let position = producer.receive_receipt(self.count).await?;
            self.advance(position.id());
        }
        self.producer = Some(producer);
        Ok(())
    }

    /// Counts the messages that were stored without a receipt.
    async fn catch_up(&mut self, config: &PulsarConfig, channel: &Channel, mut sent: &[Message]) -> Result<()> {
        let mut reader = Reader::new(config);
        loop {
            let stored =
                read_after(&mut reader, QueueKind::Pulsar, channel, self.last_id.as_ref(), limits::WRITE_BYTES).await?;
            if stored.is_empty() {
                return Ok(());
            }
            for message in stored {
                if !sent.split_off_first().is_some_and(|sent| sent.has_content_of(&message)) {
                    return Err(other_messages(channel));
                }
                self.advance(message.id);
            }
        }
    }

    fn advance(&mut self, id: Bytes) {
        self.count += 1;
        self.last_id = Some(id);
    }
}

impl Producer {
    /// `None` if the topic does not exist, and the broker does not create it.
    async fn open(config: &PulsarConfig, channel: &str) -> Result<Option<Self>> {
        let Some(topic) = resolve_topic(config, channel).await? else { return Ok(None) };
        let deadline = Instant::now() + limits::PULSAR_PRODUCER_LINGERS;
        loop {
            let mut connection = Connection::open_to_owner(config, &topic).await?;
            match register(&mut connection, &topic, ProducerAccessMode::Exclusive).await? {
                Ok(name) => return Ok(Some(Self { connection, topic, name })),
                Err(Refusal { code: ServerError::TopicNotFound, .. }) => return Ok(None),
                Err(refusal) if !is_busy(&refusal) => {
                    return Err(connection.explain(&refusal, &format!("to write {topic}")));
                }
                Err(_) if Instant::now() >= deadline => {
                    return Err(Error::not_empty(format!("{topic} has another producer: Milvus, or another restore")));
                }
                Err(_) => tokio::time::sleep(limits::BROKER_FIRST_PAUSE).await,
            }
        }
    }

    async fn send(&mut self, message: &Message, sequence: u64) -> Result<()> {
        let too_large = |_| Error::config("a message is too large for Pulsar");
        let body = zstd::bulk::compress(&message.payload, 0).map_err(|error| Error::of(ErrorKind::Config, error))?;
        check_size(&self.connection, &self.topic, body.len())?;

        let to_pair = |(key, value): (&String, &String)| KeyValue { key: key.clone(), value: value.clone() };
        let metadata = MessageMetadata {
            producer_name: self.name.clone(),
            sequence_id: sequence,
            // retention counts from the time of the write
            publish_time: UnixMillis::now().unsigned(),
            properties: message.properties.iter().map(to_pair).collect(),
            compression: Some(CompressionType::Zstd.into()),
            uncompressed_size: Some(message.payload.len().try_into().map_err(too_large)?),
            ..MessageMetadata::default()
        };
        let send = CommandSend { producer_id: PRODUCER, sequence_id: sequence, ..CommandSend::default() };
        self.connection.send_entry(&BaseCommand { send: Some(send), ..command(Type::Send) }, &metadata, &body).await
    }

    async fn receive_receipt(&mut self, sequence: u64) -> Result<Position> {
        let response = self.connection.receive(limits::BROKER_TRANSFER_TIMEOUT).await?.command;
        if let Some(refusal) = Refusal::find(&response) {
            return Err(self.connection.explain(&refusal, &format!("a message for {}", self.topic)));
        }
        let id = response.send_receipt.filter(|receipt| receipt.sequence_id == sequence).and_then(|one| one.message_id);
        let position = id.as_ref().map(Position::of).filter(|position| position.is_message());
        position.ok_or_else(|| self.connection.fail(&format!("has not confirmed a message for {}", self.topic)))
    }
}

/// The name under which Milvus's client will find the topic. As for that client, a broker may create it now.
async fn resolve_topic(config: &PulsarConfig, channel: &str) -> Result<Option<String>> {
    let topic = config.name_topic(channel);
    let mut connection = Connection::open(config).await?;
    let request = CommandPartitionedTopicMetadata {
        topic: topic.clone(),
        request_id: connection.begin_request(),
        ..CommandPartitionedTopicMetadata::default()
    };

    let request = BaseCommand { partition_metadata: Some(request), ..command(Type::PartitionedMetadata) };
    match connection
        .call(request)
        .await?
        .map(|response| response.partition_metadata_response.unwrap_or_default().partitions())
    {
        Ok(0) => Ok(Some(topic)),
        Ok(1) => Ok(Some(name_partition(&topic, 0))),
        Ok(_) => Err(has_partitions(&topic)),
        Err(Refusal { code: ServerError::TopicNotFound, .. }) => Ok(None),
        Err(refusal) => Err(connection.explain(&refusal, &topic)),
    }
}

/// Returns the name that the broker gives the producer.
async fn register(
    connection: &mut Connection,
    topic: &str,
    mode: ProducerAccessMode,
) -> Result<Result<String, Refusal>> {
    let producer = CommandProducer {
        topic: topic.to_owned(),
        producer_id: PRODUCER,
        request_id: connection.begin_request(),
        producer_access_mode: Some(mode.into()),
        ..CommandProducer::default()
    };
    let response = connection.call(BaseCommand { producer: Some(producer), ..command(Type::Producer) }).await?;
    Ok(response.map(|response| response.producer_success.unwrap_or_default().producer_name))
}

fn is_busy(refusal: &Refusal) -> bool {
    matches!(refusal.code, ServerError::ProducerBusy | ServerError::ProducerFenced)
}

fn check_size(connection: &Connection, topic: &str, bytes: usize) -> Result<()> {
    let limit = connection.message_bytes_max;
    if bytes > limit {
        return Err(Error::config(format!(
            "Pulsar accepts messages of up to {limit} bytes, but the restore has a message of {bytes} bytes for \
             {topic}. Raise `maxMessageSize` in the broker's settings, and `nettyMaxFrameSizeBytes` in BookKeeper's"
        )));
    }
    Ok(())
}
