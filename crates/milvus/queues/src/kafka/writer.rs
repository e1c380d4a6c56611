//! Writes topics from offset 0, through quotas and changes of leader, and each message once.

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use kafka_protocol::records::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE};

use super::KafkaConfig;
use super::cluster::{Cluster, Offset, PARTITION, to_name};
use super::connection::check;
use super::records::{self, Producer};
use super::topics::TopicPlan;
use crate::message::{decode_number, write_groups};
use crate::network::Retries;
use crate::rebuild::Sink;
use crate::{Channel, Error, ErrorKind, Message, Needs, Rebuilt, Result, limits};

/// Every replica that is in sync acknowledges a write.
const ALL_REPLICAS: i16 = -1;

pub(super) struct Writer {
    cluster: Cluster,
    /// `None` if the brokers do not recognize a repeated batch.
    producer: Option<Producer>,
    /// How many messages it has written, by topic.
    sequences: HashMap<String, i32>,
    group_bytes: usize,
}

impl Writer {
    /// Returns when each topic exists and has a leader.
    pub(super) async fn open(config: &KafkaConfig, channels: &[Channel], needs: &Needs) -> Result<Self> {
        let mut cluster = Cluster::connect(config).await?;
        let mut retries = Retries::new();
        loop {
            match Self::prepare(&mut cluster, channels, needs).await {
                Ok((producer, group_bytes)) => {
                    return Ok(Self { cluster, producer, sequences: HashMap::new(), group_bytes });
                }
                Err(error) => retries.pause_after(error).await?,
            }
            cluster.reset();
        }
    }

    async fn prepare(cluster: &mut Cluster, channels: &[Channel], needs: &Needs) -> Result<(Option<Producer>, usize)> {
        let plan = TopicPlan::make(cluster, channels, needs).await?;
        plan.create(cluster).await?;

        for Channel { name, .. } in channels {
            let topic = cluster.name_topic(name);
            match cluster.read_offset(name, Offset::Earliest).await? {
                Some(0) => {}
                Some(_) => {
                    return Err(Error::not_empty(format!("{topic} was used before, and does not begin at offset 0")));
                }
                None => return Err(Error::unavailable(format!("{topic} was not created"))),
            }
        }
        Ok((register(cluster).await?, limits::WRITE_BYTES.min(plan.batch_bytes_max / 10 * 9)))
    }

    async fn write_group(&mut self, topic: &str, group: &[Message]) -> Result<()> {
        let first = decode_number(&group[0].id)?;
        let count = i32::try_from(group.len()).unwrap_or(i32::MAX);
        let sequence = self.sequences.get(topic).copied().unwrap_or(0);
        let batch = match self.producer {
            Some(producer) => records::encode(group, producer, sequence)?,
            None => records::encode(group, Producer { id: NO_PRODUCER_ID, epoch: NO_PRODUCER_EPOCH }, NO_SEQUENCE)?,
        };

        let mut retries = Retries::new();
        while let Err(error) = self.produce(topic, batch.clone(), first).await {
            retries.pause_after(error).await?;
            self.cluster.reset();
            // only the response may have been lost
            if self.producer.is_none() && self.cluster.await_offset(topic, Offset::Latest).await? > Some(first) {
                break;
            }
        }
        self.sequences.insert(topic.to_owned(), sequence.wrapping_add(count));
        Ok(())
    }

    async fn produce(&mut self, topic: &str, batch: Bytes, first: i64) -> Result<()> {
        let name = self.cluster.name_topic(topic);
        let leader = self.cluster.find_leader(topic).await?.ok_or_else(|| self.cluster.lacks_partition(topic))?;
        let partition = PartitionProduceData::default().with_index(PARTITION).with_records(Some(batch));
        let named = TopicProduceData::default().with_name(to_name(topic)).with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(ALL_REPLICAS)
            .with_timeout_ms(limits::KAFKA_OPERATION_TIMEOUT_MS)
            .with_topic_data(vec![named]);

        // Under a quota, the broker stores the batch, and reads no further request for a while.
        let response = self.cluster.call_at(&leader, &request).await?;
        tokio::time::sleep(Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0))).await;

        let partition = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        let partition = partition.ok_or_else(|| self.cluster.lacks_partition(topic))?;
        if partition.error_code == ResponseError::DuplicateSequenceNumber.code() {
            return Ok(());
        }
        check(partition.error_code, &name)?;
        if partition.base_offset != first {
            return Err(Error::not_empty(format!("{name} received messages from another producer during the restore")));
        }
        Ok(())
    }
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, channel: &Channel, messages: Vec<Message>, present: usize) -> Result<()> {
        for group in write_groups(&messages[present..], self.group_bytes) {
            self.write_group(&channel.name, group).await?;
        }
        Ok(())
    }

    /// All replicas have acknowledged each write already.
    async fn commit(&mut self) -> Result<Rebuilt> {
        Ok(Rebuilt::default())
    }
}

/// Before Kafka 2.8, a producer's ID takes a right of its own.
async fn register(cluster: &mut Cluster) -> Result<Option<Producer>> {
    if cluster.find_version::<InitProducerIdRequest>().await?.is_none() {
        return Ok(None);
    }
    let response = cluster.call_any(&InitProducerIdRequest::default().with_transactional_id(None)).await?;
    match check(response.error_code, "cannot get a producer's ID from Kafka") {
        Ok(()) => Ok(Some(Producer { id: response.producer_id.0, epoch: response.producer_epoch })),
        Err(error) if error.kind == ErrorKind::Unavailable => Err(error),
        Err(_) => Ok(None),
    }
}
