//! A subscription that ends with its connection. It holds no message back, and counts for no backlog.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use magnetar_proto::pb::base_command::Type;
use magnetar_proto::pb::command_subscribe::InitialPosition;
use magnetar_proto::pb::{BaseCommand, CommandFlow, CommandGetLastMessageId, CommandSubscribe, ServerError};

use super::connection::{Connection, Refusal, command};
use super::entry::{self, Delivery};
use super::{Position, PulsarConfig};
use crate::{Error, Result, limits};

/// The only consumer of its connection.
const CONSUMER: u64 = 1;

/// The broker skips whatever it deletes before it has sent it, and does not say so.
pub(super) struct Subscription {
    connection: Connection,
    /// The complete name.
    pub(super) topic: String,
    /// The rest of the last entry.
    pending: VecDeque<Delivery>,
    /// The last entry that has arrived, or one before the first that is wanted.
    reached: Position,
    /// How many more messages the broker may send.
    permits: i64,
    /// The number to which they are raised. It grows, so that a look at one message transfers little.
    window: u32,
    /// The ID of the last request for the end, and its result.
    end: (u64, Option<Position>),
}

impl Subscription {
    /// Begins at the entry of `from`, or at the oldest later one. `None` if the topic does not exist, which stays so.
    pub(super) async fn open(config: &PulsarConfig, channel: &str, from: Position) -> Result<Option<Self>> {
        let topic = config.name_topic(channel);
        if let Some(subscription) = Self::subscribe(config, topic.clone(), from).await? {
            return Ok(Some(subscription));
        }

        // A broker may create partitioned topics by default. With one partition, that keeps Milvus's order.
        let Some(first) = Self::subscribe(config, name_partition(&topic, 0), from).await? else { return Ok(None) };
        match Self::subscribe(config, name_partition(&topic, 1), from).await? {
            Some(_) => Err(has_partitions(&topic)),
            None => Ok(Some(first)),
        }
    }

    /// The last message of the topic. Only for a subscription that has not received any.
    pub(super) async fn read_end(&mut self) -> Result<Position> {
        self.request_end().await?;
        loop {
            if let (_, Some(end)) = self.end {
                return Ok(end);
            }
            self.receive().await?;
        }
    }

    /// Makes [`Self::next`] go on to the present end of the topic.
    pub(super) async fn request_end(&mut self) -> Result<()> {
        self.end = (self.connection.begin_request(), None);
        let request = CommandGetLastMessageId { consumer_id: CONSUMER, request_id: self.end.0 };
        self.connection
            .send(&BaseCommand { get_last_message_id: Some(request), ..command(Type::GetLastMessageId) })
            .await
    }

    /// The requested end, once the broker has named it.
    pub(super) fn end(&self) -> Option<Position> {
        self.end.1
    }

    /// The next message; `None` at the requested end.
    pub(super) async fn next(&mut self) -> Result<Option<Delivery>> {
        loop {
            if let Some(delivery) = self.pending.pop_front() {
                return Ok(Some(delivery));
            }
            if self.end().is_some_and(|end| !end.is_message() || self.reached >= end.start_of_entry()) {
                return Ok(None);
            }
            self.grant_permits().await?;
            self.receive().await?;
        }
    }

    async fn subscribe(config: &PulsarConfig, topic: String, from: Position) -> Result<Option<Self>> {
        let mut connection = Connection::open_to_owner(config, &topic).await?;
        let subscribe = CommandSubscribe {
            topic: topic.clone(),
            subscription: format!("eyrie-{:016x}", RandomState::new().hash_one(&topic)),
            consumer_id: CONSUMER,
            request_id: connection.begin_request(),
            durable: Some(false),
            start_message_id: Some(from.to_data()),
            // for a start beyond the end
            initial_position: Some(InitialPosition::Latest.into()),
            force_topic_creation: Some(false),
            ..CommandSubscribe::default()
        };

        match connection.call(BaseCommand { subscribe: Some(subscribe), ..command(Type::Subscribe) }).await? {
            Ok(_) => {}
            Err(Refusal { code: ServerError::TopicNotFound, .. }) => return Ok(None),
            Err(refusal) => return Err(connection.explain(&refusal, &format!("to read {topic}"))),
        }
        let reached = Position { entry: from.entry.saturating_sub(1), ..from.start_of_entry() };
        Ok(Some(Self { connection, topic, pending: VecDeque::new(), reached, permits: 0, window: 1, end: (0, None) }))
    }

    async fn grant_permits(&mut self) -> Result<()> {
        if self.permits > i64::from(self.window / 2) {
            return Ok(());
        }
        self.window = (self.window * 2).min(limits::PULSAR_PERMITS_MAX);
        let granted = u32::try_from(i64::from(self.window) - self.permits).unwrap_or(self.window);
        self.permits += i64::from(granted);

        let flow = CommandFlow { consumer_id: CONSUMER, message_permits: granted };
        self.connection.send(&BaseCommand { flow: Some(flow), ..command(Type::Flow) }).await
    }

    async fn receive(&mut self) -> Result<()> {
        let frame = self.connection.receive(limits::BROKER_TRANSFER_TIMEOUT).await?;
        if let Some(refusal) = Refusal::find(&frame.command) {
            return Err(self.connection.explain(&refusal, &format!("to read {}", self.topic)));
        }
        if let Some(response) = frame.command.get_last_message_id_response.filter(|one| one.request_id == self.end.0) {
            self.end.1 = Some(Position::of(&response.last_message_id));
        }
        let Some(message) = frame.command.message else { return Ok(()) };

        let position = Position::of(&message.message_id).start_of_entry();
        let name = || format!("the entry {}:{} of {}", position.ledger, position.entry, self.topic);
        let deliveries = entry::decode(position, frame.entry).map_err(|error| error.within(name()))?;
        self.permits -= i64::try_from(deliveries.len()).unwrap_or(1);
        // an earlier entry is not wanted, or is repeated
        if position > self.reached {
            self.reached = position;
            self.pending.extend(deliveries);
        }
        Ok(())
    }
}

pub(super) fn name_partition(topic: &str, number: u32) -> String {
    format!("{topic}-partition-{number}")
}

pub(super) fn has_partitions(topic: &str) -> Error {
    Error::config(format!("{topic} has several partitions, in which Milvus's messages lose their order"))
}
