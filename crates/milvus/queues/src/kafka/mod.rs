//! Kafka: one topic per channel, of which Milvus uses the first partition. An ID is an offset.

mod cluster;
mod config;
mod connection;
mod deletion;
mod reader;
mod records;
mod topics;
mod writer;

use std::path::PathBuf;

use async_trait::async_trait;

use self::cluster::{Cluster, Offset};
pub use self::config::{KafkaConfig, KafkaSasl, SaslMechanism};
use self::topics::TopicPlan;
use crate::backend::Backend;
use crate::rebuild::Sink;
use crate::{Channel, Error, Needs, Preparation, QueueReader, Result, Retention};

#[async_trait]
impl Backend for KafkaConfig {
    fn reader(&self) -> Box<dyn QueueReader> {
        Box::new(reader::Reader::new(self))
    }

    async fn open_sink(&self, channels: &[Channel], needs: &Needs) -> Result<Box<dyn Sink>> {
        Ok(Box::new(writer::Writer::open(self, channels, needs).await?))
    }

    /// Only a topic that has never had a message begins at offset 0.
    async fn is_empty(&self, channels: &[Channel]) -> Result<bool> {
        let mut cluster = Cluster::connect(self).await?;
        for channel in channels {
            if cluster.await_offset(&channel.name, Offset::Latest).await?.is_some_and(|end| end > 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn check_reachable(&self) -> Result<()> {
        // a broker that wants a login lets everybody connect
        Cluster::connect(self).await?.describe(&[]).await.map(drop)
    }

    async fn check_unlocked(&self) -> Result<()> {
        Ok(())
    }

    async fn check_needs(&self, channels: &[Channel], needs: &Needs) -> Result<Vec<Preparation>> {
        let plan = TopicPlan::make(&mut Cluster::connect(self).await?, channels, needs).await?;
        Ok(plan.list_preparations())
    }

    async fn move_aside(&self, _suffix: &str) -> Result<Vec<PathBuf>> {
        Err(Error::not_empty("Kafka's topics cannot be renamed"))
    }

    async fn list_topics(&self) -> Result<Vec<String>> {
        deletion::list_topics(&mut Cluster::connect(self).await?).await
    }

    async fn delete_topics(&self, names: &[String]) -> Result<()> {
        deletion::delete_topics(&mut Cluster::connect(self).await?, names).await
    }

    async fn read_retention(&self, channels: &[Channel]) -> Result<Option<Retention>> {
        topics::read_retention(&mut Cluster::connect(self).await?, channels).await.map(Some)
    }
}
