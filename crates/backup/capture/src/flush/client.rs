//! Executes flushes and inspections on a shared connection to Milvus. Flushes over TLS are untested.

use std::sync::Arc;
use std::time::Instant;

use eyrie_archive::config::MilvusSection;
use eyrie_milvus_client::flush::{RowCounts, collection_id, count_rows, start_flush};
use eyrie_milvus_client::{Error, ErrorKind, Milvus};
use eyrie_milvus_formats::census::WriteState;
use eyrie_milvus_formats::ids::HybridTs;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{Call, CallKind, Failure, FailureKind, Outcome};
use crate::limits::{FLUSH_CALL_LIMIT, FLUSH_RECONNECT_AFTER};

/// A client that connects when it is needed. Clones share the connection.
#[derive(Clone)]
pub struct FlushClient {
    section: Arc<MilvusSection>,
    connection: Arc<Mutex<Option<Connection>>>,
}

/// The last attempt to connect.
struct Connection {
    result: Result<Milvus, Failure>,
    ended_at: Instant,
    /// A new one may help: it reads the password and the certificates again.
    has_failed: bool,
}

impl FlushClient {
    /// A client of the configured Milvus.
    pub fn new(section: &MilvusSection) -> Self {
        Self { section: Arc::new(section.clone()), connection: Arc::default() }
    }

    /// Makes a call that the schedule has planned.
    pub async fn execute(&self, call: &Call) -> Outcome {
        match call.kind {
            CallKind::Flush => Outcome::Flush(self.flush(&call.collection).await),
            CallKind::Identify => Outcome::Inspection(self.identify(&call.collection).await.map(|_| None)),
            CallKind::Count => Outcome::Inspection(self.count(&call.collection).await),
        }
    }

    /// Starts a flush, and returns the time that the checkpoints will reach.
    ///
    /// # Errors
    /// Milvus can't be reached, or does not accept the flush.
    pub async fn flush(&self, collection: &WriteState) -> Result<Option<HybridTs>, Failure> {
        let milvus = self.identify(collection).await?;
        let flush = start_flush(&milvus, &collection.name);
        self.call(FailureKind::TimedOut, "has not accepted a flush", flush).await
    }

    async fn count(&self, collection: &WriteState) -> Result<Option<RowCounts>, Failure> {
        let milvus = self.identify(collection).await?;
        let count = count_rows(&milvus, &collection.name);
        let counted = self.call(FailureKind::Uncounted, "has not counted the rows", count).await;
        counted.map_err(|failure| Failure { kind: FailureKind::Uncounted, ..failure })
    }

    /// The connection, if Milvus has this very collection. Its API takes names, which another Milvus may have too.
    async fn identify(&self, collection: &WriteState) -> Result<Milvus, Failure> {
        let milvus = self.connect().await?;
        let describe = collection_id(&milvus, &collection.name);
        let id = self.call(FailureKind::Unreachable, "has not responded", describe).await?;
        if id != collection.id {
            let cause = format!("Milvus at {} has a different collection with the same name (ID {id})", milvus.place());
            return Err(Failure::new(FailureKind::OtherMilvus, cause));
        }
        Ok(milvus)
    }

    pub(super) async fn connect(&self) -> Result<Milvus, Failure> {
        let mut connection = self.connection.lock().await;
        if let Some(last) = &*connection
            && (!last.has_failed || last.ended_at.elapsed() < FLUSH_RECONNECT_AFTER)
        {
            return last.result.clone();
        }

        let result = match self.section.connection() {
            Ok(settings) => limit(FailureKind::Unreachable, "has not responded", Milvus::connect(&settings)).await,
            Err(error) => Err(Failure::new(FailureKind::Settings, error.what())),
        };
        *connection =
            Some(Connection { has_failed: result.is_err(), result: result.clone(), ended_at: Instant::now() });
        result
    }

    async fn call<T>(
        &self,
        if_slow: FailureKind,
        slow_clause: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        let result = limit(if_slow, slow_clause, call).await;
        if let Err(Failure { kind: FailureKind::Unreachable | FailureKind::Denied, .. }) = &result
            && let Some(connection) = &mut *self.connection.lock().await
        {
            connection.has_failed = true;
        }
        result
    }
}

/// Limits the time of a call, and classifies its error. The error's own advice is about `backup.yaml`, and is dropped.
async fn limit<T>(
    if_slow: FailureKind,
    slow_clause: &str,
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Failure> {
    let Ok(result) = timeout(FLUSH_CALL_LIMIT, call).await else {
        return Err(Failure::new(if_slow, format!("Milvus {slow_clause} within {} s", FLUSH_CALL_LIMIT.as_secs())));
    };
    result.map_err(|error| {
        let kind = match error.kind {
            ErrorKind::Request | ErrorKind::Config => FailureKind::Settings,
            ErrorKind::Unavailable | ErrorKind::Unsupported => FailureKind::Unreachable,
            ErrorKind::Denied => FailureKind::Denied,
            ErrorKind::NotFound => FailureKind::OtherMilvus,
            _ => FailureKind::Refused,
        };
        Failure::new(kind, error.line())
    })
}
