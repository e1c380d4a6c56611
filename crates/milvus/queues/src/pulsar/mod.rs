//! Pulsar: one topic per channel. The broker chooses the IDs, and keeps a message only for a subscription or a retention.
//!
//! Nothing here makes a durable subscription: a forgotten one would fill the backlog quota, and block Milvus.

mod admin;
mod config;
mod connection;
mod entry;
mod position;
mod reader;
mod subscription;
mod writer;

use std::path::PathBuf;

use async_trait::async_trait;

use self::admin::Admin;
pub use self::config::PulsarConfig;
use self::connection::Connection;
pub(crate) use self::position::Position;
use self::subscription::Subscription;
use crate::backend::Backend;
use crate::rebuild::Sink;
use crate::{Channel, Error, Needs, Preparation, QueueReader, Result, Retention};

/// Any name will do to find the broker that would own it.
const PROBE_TOPIC: &str = "eyrie-probe";

#[async_trait]
impl Backend for PulsarConfig {
    fn reader(&self) -> Box<dyn QueueReader> {
        Box::new(reader::Reader::new(self))
    }

    async fn open_sink(&self, channels: &[Channel], needs: &Needs) -> Result<Box<dyn Sink>> {
        Ok(Box::new(writer::Writer::open(self, channels, needs).await?))
    }

    async fn is_empty(&self, channels: &[Channel]) -> Result<bool> {
        for channel in channels {
            if let Some(mut subscription) = Subscription::open(self, &channel.name, Position::START).await?
                && subscription.read_end().await?.is_message()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn check_reachable(&self) -> Result<()> {
        Connection::open_to_owner(self, &self.name_topic(PROBE_TOPIC)).await.map(drop)
    }

    async fn check_unlocked(&self) -> Result<()> {
        Ok(())
    }

    async fn check_needs(&self, channels: &[Channel], needs: &Needs) -> Result<Vec<Preparation>> {
        writer::check_needs(self, channels, needs).await
    }

    async fn move_aside(&self, _suffix: &str) -> Result<Vec<PathBuf>> {
        Err(Error::not_empty("Pulsar's topics cannot be renamed"))
    }

    async fn list_topics(&self) -> Result<Vec<String>> {
        Admin::new(self).await?.list_topics().await
    }

    async fn delete_topics(&self, names: &[String]) -> Result<()> {
        let admin = Admin::new(self).await?;
        for name in admin.list_topics().await?.iter().filter(|name| names.contains(name)) {
            admin.delete_topic(name).await?;
        }
        Ok(())
    }

    async fn read_retention(&self, channels: &[Channel]) -> Result<Option<Retention>> {
        Admin::new(self).await?.read_retention(channels).await.map(Some)
    }
}
