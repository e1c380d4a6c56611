//! The settings and rights of topics, and the creation of those that a restore needs.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DescribeConfigsRequest};

use super::cluster::{Cluster, exists, find_address, find_topic, to_name};
use super::connection::check;
use crate::{Channel, Error, ErrorKind, Needs, Preparation, Result, Retention, limits};

/// Kinds of resources with settings.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// The rights that a restore needs, with their bits. Without information, only the highest bit is set.
const RIGHTS: [(&str, i32); 2] = [("Read", 1 << 3), ("Write", 1 << 4)];
/// Since this version, a topic can be created with the broker's `default.replication.factor`.
const CREATION_WITH_DEFAULTS: i16 = 4;
/// The default of `message.max.bytes`.
const DEFAULT_MESSAGE_BYTES: usize = 1_048_588;

/// What Milvus's producers may send. A new topic never takes less, since the broker's default may be unknown.
const MILVUS_MESSAGE_BYTES: usize = 10 << 20;

type Settings = BTreeMap<String, String>;

/// What a restore does to the topics before it writes.
#[derive(Default)]
pub(super) struct TopicPlan {
    /// The channels whose topics do not exist.
    missing: Vec<String>,
    /// The further topics to create.
    others: Vec<String>,
    /// The `max.message.bytes` of new topics, if the default is too low.
    raised_limit: Option<usize>,
    /// Whether the missing topics are left to the broker, which creates them at their first use.
    is_left_to_broker: bool,
    /// The lowest `max.message.bytes` of the channels.
    pub(super) batch_bytes_max: usize,
}

impl TopicPlan {
    /// Changes nothing. Settings that the user may not read count as Kafka's defaults.
    pub(super) async fn make(cluster: &mut Cluster, channels: &[Channel], needs: &Needs) -> Result<Self> {
        let names = channels.iter().map(|channel| &channel.name).chain(&needs.other_topics);
        let metadata = cluster.describe(&names.map(String::as_str).collect::<Vec<_>>()).await?;
        let is_missing = |name: &String| !find_topic(&metadata, name).is_some_and(exists);
        let broker = or_unknown(read_broker_settings(cluster).await)?;
        let default_limit = parse(&broker, "message.max.bytes").unwrap_or(DEFAULT_MESSAGE_BYTES);

        let mut plan = Self {
            missing: channels.iter().map(|channel| channel.name.clone()).filter(is_missing).collect(),
            batch_bytes_max: default_limit,
            ..Self::default()
        };
        for Channel { name, .. } in channels {
            if let Some(topic) = find_topic(&metadata, name) {
                check_rights(topic, &cluster.name_topic(name))?;
            }
            if !is_missing(name) {
                plan.check_limit(cluster, name, needs.largest_message_bytes).await?;
            }
        }
        if needs.largest_message_bytes > default_limit && !plan.missing.is_empty() {
            plan.raised_limit = Some(needs.largest_message_bytes.max(MILVUS_MESSAGE_BYTES));
        }

        let creates_topics: Option<bool> = parse(&broker, "auto.create.topics.enable");
        let can_create = cluster.find_version::<CreateTopicsRequest>().await? >= Some(CREATION_WITH_DEFAULTS);
        let validated = match plan.missing.first() {
            Some(name) if !can_create => {
                let topic = cluster.name_topic(name);
                Err(Error::config(format!(
                    "Eyrie cannot create topics in a Kafka older than 2.4; create {topic} and the other missing topics \
                     manually"
                )))
            }
            _ => plan.request_creation(cluster, &plan.missing, Mode::Validate).await,
        };
        // a policy may forbid what the broker does by itself
        let is_too_large = plan.raised_limit.is_some() && broker.contains_key("message.max.bytes");
        match validated {
            Err(error) if error.kind == ErrorKind::Config && creates_topics != Some(false) && !is_too_large => {
                return Ok(Self { raised_limit: None, is_left_to_broker: true, ..plan });
            }
            validated => validated?,
        }

        if can_create && creates_topics != Some(true) {
            let others: Vec<String> = needs.other_topics.iter().filter(|name| is_missing(name)).cloned().collect();
            match plan.request_creation(cluster, &others, Mode::Validate).await {
                Ok(()) => plan.others = others,
                Err(_) if creates_topics.is_none() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(plan)
    }

    pub(super) fn list_preparations(self) -> Vec<Preparation> {
        let created = (!self.others.is_empty()).then_some(Preparation::CreatesTopics(self.others));
        created.into_iter().chain(self.raised_limit.map(Preparation::RaisesMessageLimit)).collect()
    }

    /// The new topics get their leaders a little later.
    pub(super) async fn create(&self, cluster: &mut Cluster) -> Result<()> {
        if self.is_left_to_broker {
            cluster.use_topics(&self.missing.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        } else {
            self.request_creation(cluster, &self.missing, Mode::Create).await?;
        }
        self.request_creation(cluster, &self.others, Mode::Create).await
    }

    async fn check_limit(&mut self, cluster: &mut Cluster, topic: &str, needed: usize) -> Result<()> {
        let settings = or_unknown(read_topic_settings(cluster, topic).await)?;
        let Some(limit) = parse(&settings, "max.message.bytes") else { return Ok(()) };
        self.batch_bytes_max = self.batch_bytes_max.min(limit);
        if needed <= limit {
            return Ok(());
        }

        Err(Error::config(format!(
            "{} accepts messages of up to {limit} bytes, but the restore has a message of {needed} bytes. Raise that \
             limit with `kafka-configs.sh --bootstrap-server {} --alter --topic {topic} --add-config \
             max.message.bytes={needed}`",
            cluster.name_topic(topic),
            cluster.config.brokers.join(",")
        )))
    }

    async fn request_creation(&self, cluster: &mut Cluster, topics: &[String], mode: Mode) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let limit = self.raised_limit.map(|bytes| {
            CreatableTopicConfig::default()
                .with_name("max.message.bytes".into())
                .with_value(Some(bytes.to_string().into()))
        });
        let describe = |name: &String| {
            let topic = CreatableTopic::default().with_name(to_name(name)).with_num_partitions(1);
            topic.with_replication_factor(-1).with_configs(limit.iter().cloned().collect())
        };
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(describe).collect())
            .with_timeout_ms(limits::KAFKA_OPERATION_TIMEOUT_MS)
            .with_validate_only(mode == Mode::Validate);

        let response = cluster.call_controller(&request).await?;
        for topic in response.topics.iter().filter(|topic| topic.error_code != ResponseError::TopicAlreadyExists.code())
        {
            let reason = topic.error_message.as_ref().map(|text| format!(" ({text})")).unwrap_or_default();
            check(topic.error_code, &format!("cannot create {}{reason}", cluster.name_topic(&topic.name)))?;
        }
        Ok(())
    }
}

/// Checks that these topics could be created again after their deletion.
pub(super) async fn check_creatable(cluster: &mut Cluster, names: &[String]) -> Result<()> {
    let broker = or_unknown(read_broker_settings(cluster).await)?;
    if parse(&broker, "auto.create.topics.enable") == Some(true) {
        return Ok(());
    }
    if cluster.find_version::<CreateTopicsRequest>().await? < Some(CREATION_WITH_DEFAULTS) {
        return Err(Error::config("Eyrie cannot recreate the topics in a Kafka older than 2.4"));
    }
    TopicPlan::default().request_creation(cluster, names, Mode::Validate).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Validate,
    Create,
}

/// The shortest retention of the channels that exist, or else the broker's default.
pub(super) async fn read_retention(cluster: &mut Cluster, channels: &[Channel]) -> Result<Retention> {
    let mut shortest: Option<Retention> = None;
    for Channel { name, .. } in channels {
        if cluster.find_leader(name).await?.is_some() {
            let settings = read_topic_settings(cluster, name).await?;
            let retention = to_retention(parse(&settings, "retention.ms"), parse(&settings, "retention.bytes"))?;
            shortest = Some(shortest.unwrap_or_default().min(retention));
        }
    }
    if let Some(shortest) = shortest {
        return Ok(shortest);
    }

    let settings = read_broker_settings(cluster).await?;
    let units = [("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];
    let time_ms = units.into_iter().find_map(|(name, unit)| Some(parse::<i64>(&settings, name)?.saturating_mul(unit)));
    to_retention(time_ms, parse(&settings, "log.retention.bytes"))
}

/// A negative number is no limit.
fn to_retention(time_ms: Option<i64>, bytes: Option<i64>) -> Result<Retention> {
    let (Some(time_ms), Some(bytes)) = (time_ms, bytes) else {
        return Err(Error::config("Kafka's settings do not show its retention"));
    };
    Ok(Retention { time: time_ms.try_into().ok().map(Duration::from_millis), bytes: bytes.try_into().ok() })
}

fn check_rights(topic: &MetadataResponseTopic, name: &str) -> Result<()> {
    if topic.error_code == ResponseError::TopicAuthorizationFailed.code() {
        return Err(Error::denied(format!("the Kafka user needs the permission Describe for {name}")));
    }
    let granted = topic.topic_authorized_operations;
    match RIGHTS.iter().find(|(_, bit)| granted != i32::MIN && granted & bit == 0) {
        Some((right, _)) => Err(Error::denied(format!("the Kafka user needs the permission {right} for {name}"))),
        None => Ok(()),
    }
}

async fn read_topic_settings(cluster: &mut Cluster, topic: &str) -> Result<Settings> {
    let response = cluster.call_any(&request_settings(TOPIC, topic.to_owned())).await?;
    collect_settings(response, &format!("the settings of {}", cluster.name_topic(topic)))
}

/// The settings of the first broker that responds.
async fn read_broker_settings(cluster: &mut Cluster) -> Result<Settings> {
    let metadata = cluster.describe(&[]).await?;
    let mut failure = Error::unavailable("Kafka lists no broker");
    for id in metadata.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>() {
        let Some(address) = find_address(&metadata, id) else { continue };
        match cluster.call_at(&address, &request_settings(BROKER, id.to_string())).await {
            Ok(response) => return collect_settings(response, &format!("the settings of Kafka at {address}")),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn request_settings(kind: i8, name: String) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(name.into());
    DescribeConfigsRequest::default().with_resources(vec![resource.with_configuration_keys(None)])
}

fn collect_settings(response: kafka_protocol::messages::DescribeConfigsResponse, subject: &str) -> Result<Settings> {
    let mut settings = Settings::new();
    for result in response.results {
        check(result.error_code, subject)?;
        let pairs = result.configs.into_iter().filter_map(|one| Some((one.name.to_string(), one.value?.to_string())));
        settings.extend(pairs);
    }
    Ok(settings)
}

/// A restore does not need the right to read settings.
fn or_unknown(settings: Result<Settings>) -> Result<Settings> {
    settings.or_else(|error| if error.kind == ErrorKind::Unavailable { Err(error) } else { Ok(Settings::new()) })
}

fn parse<T: std::str::FromStr>(settings: &Settings, name: &str) -> Option<T> {
    settings.get(name)?.parse().ok()
}
