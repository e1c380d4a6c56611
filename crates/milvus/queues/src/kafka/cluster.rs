//! Sends requests to the right broker: any one, or the leader of a topic.

use std::collections::HashMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::Request;

use super::KafkaConfig;
use super::connection::{Connection, check};
use crate::network::{Credentials, Retries, race};
use crate::{Error, Result, limits};

/// Milvus uses only this partition of a topic.
pub(super) const PARTITION: i32 = 0;
/// Since this version, a request for metadata can name a topic without creating it.
const METADATA_WITHOUT_CREATION: i16 = 4;
/// Since this one, it can ask for the user's rights.
const METADATA_WITH_RIGHTS: i16 = 8;

/// An end of a topic, as Kafka's request names it.
#[derive(Clone, Copy)]
pub(super) enum Offset {
    Latest = -1,
    Earliest = -2,
}

/// Connections are opened when they are needed. A failed or canceled request drops its own.
pub(super) struct Cluster {
    pub(super) config: KafkaConfig,
    /// The broker of `brokers` that has responded first.
    bootstrap: Option<Connection>,
    /// By address.
    brokers: HashMap<String, Connection>,
    /// The addresses of the leaders, by topic.
    leaders: HashMap<String, String>,
}

impl Cluster {
    pub(super) fn new(config: &KafkaConfig) -> Self {
        Self { config: config.clone(), bootstrap: None, brokers: HashMap::new(), leaders: HashMap::new() }
    }

    /// Fails at once if no broker responds.
    pub(super) async fn connect(config: &KafkaConfig) -> Result<Self> {
        let mut cluster = Self::new(config);
        cluster.bootstrap = Some(cluster.take_bootstrap().await?);
        Ok(cluster)
    }

    /// Forgets connections and leaders, which an error may have outdated.
    pub(super) fn reset(&mut self) {
        *self = Self::new(&self.config);
    }

    /// A topic, for messages.
    pub(super) fn name_topic(&self, topic: &str) -> String {
        format!("the topic {topic} of Kafka at {}", self.config.brokers.join(","))
    }

    pub(super) fn knows_leader(&self, topic: &str) -> bool {
        self.leaders.contains_key(topic)
    }

    /// The version of a request that the brokers take, if any.
    pub(super) async fn find_version<R: Request>(&mut self) -> Result<Option<i16>> {
        let connection = self.take_bootstrap().await?;
        Ok(self.bootstrap.insert(connection).version::<R>())
    }

    /// The brokers, and at least these topics if they exist. Creates none.
    pub(super) async fn describe(&mut self, topics: &[&str]) -> Result<MetadataResponse> {
        let version = self.find_version::<MetadataRequest>().await?.unwrap_or_default();
        let request = if version < METADATA_WITHOUT_CREATION {
            MetadataRequest::default().with_topics(None)
        } else {
            let request = request_metadata(topics).with_allow_auto_topic_creation(false);
            request.with_include_topic_authorized_operations(version >= METADATA_WITH_RIGHTS)
        };
        self.call_any(&request).await
    }

    /// Makes a broker create these topics, if it does so at their first use.
    pub(super) async fn use_topics(&mut self, topics: &[&str]) -> Result<()> {
        self.call_any(&request_metadata(topics)).await.map(drop)
    }

    pub(super) async fn call_any<R: Request + Sync>(&mut self, request: &R) -> Result<R::Response> {
        let mut connection = self.take_bootstrap().await?;
        let response = connection.call(request, limits::BROKER_TRANSFER_TIMEOUT).await?;
        self.bootstrap = Some(connection);
        Ok(response)
    }

    pub(super) async fn call_at<R: Request + Sync>(&mut self, address: &str, request: &R) -> Result<R::Response> {
        let mut connection = match self.brokers.remove(address) {
            Some(connection) => connection,
            None => Connection::open(address, &self.read_credentials().await?, self.config.sasl.as_ref()).await?,
        };
        let response = connection.call(request, limits::BROKER_TRANSFER_TIMEOUT).await?;
        self.brokers.insert(address.to_owned(), connection);
        Ok(response)
    }

    /// With `ZooKeeper`, only the controller creates and deletes topics.
    pub(super) async fn call_controller<R: Request + Sync>(&mut self, request: &R) -> Result<R::Response> {
        let metadata = self.describe(&[]).await?;
        if let Some(address) = find_address(&metadata, metadata.controller_id)
            && let Ok(response) = self.call_at(&address, request).await
        {
            return Ok(response);
        }
        self.call_any(request).await
    }

    /// The address of a topic's leader; `None` if the topic does not exist.
    pub(super) async fn find_leader(&mut self, topic: &str) -> Result<Option<String>> {
        if let Some(leader) = self.leaders.get(topic) {
            return Ok(Some(leader.clone()));
        }

        let metadata = self.describe(&[topic]).await?;
        let Some(found) = find_topic(&metadata, topic).filter(|found| exists(found)) else { return Ok(None) };
        check(found.error_code, &self.name_topic(topic))?;
        let partition = found.partitions.iter().find(|partition| partition.partition_index == PARTITION);
        let leader = partition.and_then(|partition| find_address(&metadata, partition.leader_id));
        let leader = leader.ok_or_else(|| Error::unavailable(format!("{} has no leader", self.name_topic(topic))))?;

        self.leaders.insert(topic.to_owned(), leader.clone());
        Ok(Some(leader))
    }

    /// `None` if the topic does not exist. A new leader refuses until it knows what the old one has acknowledged.
    pub(super) async fn read_offset(&mut self, topic: &str, offset: Offset) -> Result<Option<i64>> {
        let Some(leader) = self.find_leader(topic).await? else { return Ok(None) };
        let partition = ListOffsetsPartition::default().with_partition_index(PARTITION).with_timestamp(offset as i64);
        let named = ListOffsetsTopic::default().with_name(to_name(topic)).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![named]);

        let response = self.call_at(&leader, &request).await?;
        let partition = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let partition = partition.ok_or_else(|| self.lacks_partition(topic))?;
        check(partition.error_code, &self.name_topic(topic))?;
        Ok(Some(partition.offset))
    }

    /// Like `read_offset`, but through a change of leader.
    pub(super) async fn await_offset(&mut self, topic: &str, offset: Offset) -> Result<Option<i64>> {
        let mut retries = Retries::new();
        loop {
            match self.read_offset(topic, offset).await {
                Ok(offset) => return Ok(offset),
                Err(error) => retries.pause_after(error).await?,
            }
            self.reset();
        }
    }

    pub(super) fn lacks_partition(&self, topic: &str) -> Error {
        Error::unavailable(format!("{} is missing in a response", self.name_topic(topic)))
    }

    async fn take_bootstrap(&mut self) -> Result<Connection> {
        if let Some(connection) = self.bootstrap.take() {
            return Ok(connection);
        }
        let credentials = self.read_credentials().await?;
        let mut attempts = Vec::new();
        for address in &self.config.brokers {
            attempts.push(Connection::open(address, &credentials, self.config.sasl.as_ref()));
        }
        race(attempts.into_iter()).await
    }

    async fn read_credentials(&mut self) -> Result<Credentials> {
        Credentials::read(self.config.tls.as_ref(), self.config.sasl.as_ref().map(|sasl| &sasl.password)).await
    }
}

pub(super) fn to_name(topic: &str) -> TopicName {
    TopicName(topic.to_owned().into())
}

pub(super) fn find_topic<'m>(metadata: &'m MetadataResponse, topic: &str) -> Option<&'m MetadataResponseTopic> {
    metadata.topics.iter().find(|found| found.name.as_ref().is_some_and(|name| name.as_str() == topic))
}

/// A topic that the user may not describe counts as existing, so that its error is reported.
pub(super) fn exists(topic: &MetadataResponseTopic) -> bool {
    topic.error_code != ResponseError::UnknownTopicOrPartition.code()
}

pub(super) fn find_address(metadata: &MetadataResponse, id: BrokerId) -> Option<String> {
    let broker = metadata.brokers.iter().find(|broker| broker.node_id == id)?;
    let host = broker.host.as_str();
    let port = broker.port;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

fn request_metadata(topics: &[&str]) -> MetadataRequest {
    let named = topics.iter().map(|topic| MetadataRequestTopic::default().with_name(Some(to_name(topic))));
    MetadataRequest::default().with_topics(Some(named.collect()))
}
