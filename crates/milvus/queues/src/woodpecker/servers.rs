//! The requests with which the servers of a Woodpecker service are read. Field numbers and codes are those of
//! `logstore.proto` and `errors.go` in Woodpecker v0.1.33.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_api::unary::{self, Call, Unary};
use eyrie_milvus_formats::wal::{WoodpeckerSegment, WoodpeckerState};
use eyrie_object_storage::bucket::{Bucket, BucketUrl};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use super::Position;
use super::members::{MembersRequest, MembersResponse};
use crate::{Error, ErrorKind, Result, limits};

/// The segment is completed, and ends before the requested entry.
pub(super) const END_OF_SEGMENT: i32 = 2310;
/// The server's file of the segment has no entries.
const NO_BLOCK: i32 = 2311;
/// The server does not have the entry, or does not know that Milvus has acknowledged it.
pub(super) const NO_ENTRY: i32 = 8102;

/// Sends requests to servers, by their addresses.
#[async_trait]
pub(super) trait LogStore: Send {
    async fn read(&mut self, server: &str, request: ReadRequest) -> Result<ReadResponse>;

    async fn read_last_entry(&mut self, server: &str, request: LastEntryRequest) -> Result<LastEntryResponse>;

    async fn list_members(&mut self, server: &str, request: MembersRequest) -> Result<MembersResponse>;
}

/// The servers of the logs below one root path.
pub(super) struct Servers {
    pub(super) store: Box<dyn LogStore>,
    logs: Bucket,
    /// Oldest first.
    bookmarks: Vec<Bookmark>,
    /// The servers that have failed or were behind, in that order. They are asked last.
    demoted: Vec<String>,
    /// The last stored entry, and when it was seen, by the server, log and position for which it was requested.
    last_entries: BTreeMap<(String, u64, Position), (i64, Instant)>,
}

/// What the servers have from a position on.
pub(super) enum Fetched {
    /// At least one encoded envelope, the first at that position.
    Entries(Vec<Bytes>),
    /// The segment is completed, and ends before.
    End,
    Nothing,
}

/// The block of a server's file that has an entry. Without it, the server reads an active segment from its beginning.
struct Bookmark {
    server: String,
    log_id: u64,
    position: Position,
    /// The server's own description of the block.
    state: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ReadRequest {
    #[prost(string, tag = "1")]
    pub(super) bucket: String,
    #[prost(string, tag = "2")]
    pub(super) root: String,
    #[prost(uint64, tag = "3")]
    pub(super) log_id: u64,
    #[prost(int64, tag = "4")]
    pub(super) segment: i64,
    #[prost(int64, tag = "5")]
    pub(super) first_entry: i64,
    #[prost(int64, tag = "6")]
    pub(super) max_entries: i64,
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub(super) state: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ReadResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(message, optional, tag = "2")]
    pub(super) result: Option<ReadResult>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ReadResult {
    #[prost(message, repeated, tag = "1")]
    pub(super) entries: Vec<Entry>,
    /// The block with the last of them.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) state: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Entry {
    #[prost(int64, tag = "2")]
    pub(super) number: i64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) envelope: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct LastEntryRequest {
    #[prost(string, tag = "1")]
    pub(super) bucket: String,
    #[prost(string, tag = "2")]
    pub(super) root: String,
    #[prost(uint64, tag = "3")]
    pub(super) log_id: u64,
    #[prost(int64, tag = "4")]
    pub(super) segment: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct LastEntryResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(int64, tag = "2")]
    pub(super) last_entry: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Status {
    #[prost(string, tag = "1")]
    pub(super) reason: String,
    #[prost(int32, tag = "2")]
    pub(super) code: i32,
}

/// The real servers. They have neither TLS nor authentication.
#[derive(Default)]
pub(super) struct GrpcLogStore {
    channels: BTreeMap<String, Channel>,
}

impl Unary for ReadRequest {
    const PATH: &'static str = "/woodpecker.proto.logstore.LogStore/GetBatchEntriesAdv";
    type Response = ReadResponse;
}

/// Despite its name, the call returns the last entry that the server has stored, whether it is confirmed or not.
impl Unary for LastEntryRequest {
    const PATH: &'static str = "/woodpecker.proto.logstore.LogStore/GetSegmentLastAddConfirmed";
    type Response = LastEntryResponse;
}

/// See [`crate::Queue::is_on_servers`].
pub(crate) async fn has_any_log(logs: &Bucket, addresses: &[String], ids: &[u64]) -> bool {
    Servers::new(Box::new(GrpcLogStore::default()), logs).has_any_log(addresses, ids).await
}

impl Servers {
    /// `logs` is Milvus's bucket, below `<minio.rootPath>/wp`.
    pub(super) fn new(store: Box<dyn LogStore>, logs: &Bucket) -> Self {
        Self { store, logs: logs.clone(), bookmarks: Vec::new(), demoted: Vec::new(), last_entries: BTreeMap::new() }
    }

    /// Asks the servers of a segment in turn, until one has entries or knows the end.
    ///
    /// # Errors
    /// Fewer than the segment's read quorum have responded.
    pub(super) async fn fetch(&mut self, log_id: u64, next: Position, segment: &WoodpeckerSegment) -> Result<Fetched> {
        let mut without_entry: Vec<String> = Vec::new();
        let mut failure = None;
        for server in self.sort(segment) {
            match self.ask(&server, log_id, next, segment.state).await {
                Ok(Fetched::Nothing) => without_entry.push(server),
                Ok(fetched) => {
                    without_entry.into_iter().for_each(|behind| self.demote(behind));
                    return Ok(fetched);
                }
                Err(error) => {
                    failure = Some(error);
                    self.demote(server);
                }
            }
        }

        match failure {
            Some(error) if without_entry.len() < segment.read_quorum => Err(error),
            _ => Ok(Fetched::Nothing),
        }
    }

    /// Like [`Servers::fetch`], for the entry after one that was just read from an active segment. `Nothing` means that
    /// a read quorum has shown the end. A restarted server has nothing for any position, so a server counts only if it
    /// returns the entry before, or has not stored the requested one.
    ///
    /// # Errors
    /// Too many servers do not respond, or withhold the entry.
    pub(super) async fn fetch_at_tail(
        &mut self,
        log_id: u64,
        next: Position,
        segment: &WoodpeckerSegment,
    ) -> Result<Fetched> {
        let mut at_end: Vec<String> = Vec::new();
        let mut doubtful: Vec<String> = Vec::new();
        let mut failure = None;
        for server in self.sort(segment) {
            match self.ask(&server, log_id, next, segment.state).await {
                Ok(Fetched::Nothing) => {
                    if self.returns_previous(&server, log_id, next).await {
                        at_end.push(server);
                    } else {
                        self.demote(server.clone());
                        doubtful.push(server);
                    }
                }
                Ok(fetched) => {
                    at_end.into_iter().for_each(|behind| self.demote(behind));
                    return Ok(fetched);
                }
                Err(error) => {
                    failure = Some(error);
                    self.demote(server);
                }
            }
            if at_end.len() >= segment.read_quorum {
                return Ok(Fetched::Nothing);
            }
        }

        for server in doubtful {
            match self.has_stored(&server, log_id, next).await {
                Ok(false) => at_end.push(server),
                Ok(true) => failure = failure.or_else(|| Some(describe_withheld(log_id, next.segment))),
                Err(error) => failure = Some(error),
            }
            if at_end.len() >= segment.read_quorum {
                return Ok(Fetched::Nothing);
            }
        }
        failure.map_or(Ok(Fetched::Nothing), Err)
    }

    /// The last entry of a segment that a server has stored; -1 if it has none.
    pub(super) async fn read_last_entry(&mut self, server: &str, log_id: u64, segment: i64) -> Result<i64> {
        let (bucket, root) = name_logs(&self.logs)?;
        let response = self.store.read_last_entry(server, LastEntryRequest { bucket, root, log_id, segment }).await?;

        let status = response.status.unwrap_or_default();
        match status.code {
            0 => Ok(response.last_entry),
            NO_BLOCK | NO_ENTRY => Ok(-1),
            _ => Err(describe_failure(server, &status.reason)),
        }
    }

    /// Whether one of the servers of `segment` has stored an entry of the segment with this number.
    ///
    /// # Errors
    /// Fewer than its read quorum have responded.
    pub(super) async fn has_segment(&mut self, log_id: u64, number: i64, segment: &WoodpeckerSegment) -> Result<bool> {
        let mut without_entry = 0;
        let mut failure = None;
        for server in self.sort(segment) {
            match self.read_last_entry(&server, log_id, number).await {
                Ok(0..) => return Ok(true),
                Ok(_) => without_entry += 1,
                Err(error) => {
                    failure = Some(error);
                    self.demote(server);
                }
            }
            if without_entry >= segment.read_quorum {
                return Ok(false);
            }
        }
        failure.map_or(Ok(false), Err)
    }

    pub(super) async fn has_any_log(&mut self, addresses: &[String], ids: &[u64]) -> bool {
        'servers: for server in addresses {
            for id in ids {
                for segment in 0..limits::WOODPECKER_FIRST_SEGMENTS {
                    match self.read_last_entry(server, *id, segment).await {
                        Ok(0..) => return true,
                        Ok(_) => {}
                        Err(_) => continue 'servers,
                    }
                }
            }
        }
        false
    }

    /// The servers of a segment, in the order in which they are asked.
    fn sort(&self, segment: &WoodpeckerSegment) -> Vec<String> {
        let mut servers = segment.servers.clone();
        servers.sort_by_key(|server| self.demoted.iter().position(|demoted| demoted == server));
        servers
    }

    /// Call it after [`Servers::ask`], which leaves a bookmark at that entry if the server has ever returned it.
    async fn returns_previous(&mut self, server: &str, log_id: u64, next: Position) -> bool {
        let previous = Position { segment: next.segment, entry: next.entry - 1 };
        let bookmark = self.find_bookmark(server, log_id, previous).filter(|(position, _)| *position == previous);
        if bookmark.is_none() {
            return false;
        }

        let Ok(request) = self.request(log_id, previous, bookmark) else { return false };
        let response = self.store.read(server, ReadRequest { max_entries: 1, ..request }).await;
        response.ok().and_then(|response| response.result).is_some_and(|result| !result.entries.is_empty())
    }

    async fn has_stored(&mut self, server: &str, log_id: u64, entry: Position) -> Result<bool> {
        self.last_entries.retain(|_, (_, seen_at)| seen_at.elapsed() < limits::WOODPECKER_LAST_ENTRY_LIFETIME);
        let key = (server.to_owned(), log_id, entry);
        if let Some((last, _)) = self.last_entries.get(&key) {
            return Ok(*last >= entry.entry);
        }

        let last = self.read_last_entry(server, log_id, entry.segment).await?;
        self.last_entries.insert(key, (last, Instant::now()));
        Ok(last >= entry.entry)
    }

    async fn ask(&mut self, server: &str, log_id: u64, next: Position, state: WoodpeckerState) -> Result<Fetched> {
        // a completed segment has an index
        if state != WoodpeckerState::Active {
            return self.read(server, log_id, next, None).await;
        }

        // A server that only confirms the end returns no entries, and so no bookmark.
        let previous = Position { segment: next.segment, entry: next.entry - 1 };
        let mut bookmark = self.find_bookmark(server, log_id, next);
        if next.entry > 0 && bookmark.as_ref().is_none_or(|(position, _)| *position < previous) {
            let request = ReadRequest { max_entries: 1, ..self.request(log_id, previous, bookmark.clone())? };
            let response = self.store.read(server, request).await?;
            if let Some(state) = response.result.and_then(|result| result.state) {
                self.add_bookmark(Bookmark { server: server.to_owned(), log_id, position: previous, state });
                bookmark = self.find_bookmark(server, log_id, next);
            }
        }

        match self.read(server, log_id, next, bookmark).await? {
            // With a bookmark, the server does not look up in the footer which entry is the last.
            Fetched::End => self.read(server, log_id, next, None).await,
            fetched => Ok(fetched),
        }
    }

    async fn read(
        &mut self,
        server: &str,
        log_id: u64,
        next: Position,
        bookmark: Option<(Position, Bytes)>,
    ) -> Result<Fetched> {
        let request = self.request(log_id, next, bookmark)?;
        let response = self.store.read(server, request).await?;
        let status = response.status.unwrap_or_default();
        match status.code {
            0 => {}
            END_OF_SEGMENT => return Ok(Fetched::End),
            NO_ENTRY => return Ok(Fetched::Nothing),
            _ => return Err(describe_failure(server, &status.reason)),
        }

        let ReadResult { entries, state } = response.result.unwrap_or_default();
        let Some(last) = entries.last().map(|entry| entry.number) else { return Ok(Fetched::Nothing) };
        if !entries.iter().zip(next.entry..).all(|(entry, number)| entry.number == number) {
            self.bookmarks.retain(|known| known.server != server);
            return Err(describe_failure(server, "the server did not return the requested entries"));
        }

        if let Some(state) = state {
            let position = Position { segment: next.segment, entry: last };
            self.add_bookmark(Bookmark { server: server.to_owned(), log_id, position, state });
        }
        Ok(Fetched::Entries(entries.into_iter().map(|entry| entry.envelope).collect()))
    }

    fn request(&self, log_id: u64, from: Position, bookmark: Option<(Position, Bytes)>) -> Result<ReadRequest> {
        let (bucket, root) = name_logs(&self.logs)?;
        Ok(ReadRequest {
            bucket,
            root,
            log_id,
            segment: from.segment,
            first_entry: from.entry,
            max_entries: limits::WOODPECKER_ENTRIES_PER_REQUEST,
            state: bookmark.map(|(_, state)| state),
        })
    }

    /// The last one of this segment that is not after the position.
    fn find_bookmark(&self, server: &str, log_id: u64, next: Position) -> Option<(Position, Bytes)> {
        let of_log = self.bookmarks.iter().filter(|known| known.server == server && known.log_id == log_id);
        let usable = of_log.filter(|known| known.position.segment == next.segment && known.position <= next);
        usable.max_by_key(|known| known.position).map(|known| (known.position, known.state.clone()))
    }

    fn add_bookmark(&mut self, new: Bookmark) {
        self.bookmarks
            .retain(|known| known.server != new.server || known.log_id != new.log_id || known.position != new.position);
        if self.bookmarks.len() >= limits::WOODPECKER_BOOKMARKS_MAX {
            self.bookmarks.remove(0);
        }
        // the state is a part of a response, which must not stay in memory
        self.bookmarks.push(Bookmark { state: Bytes::copy_from_slice(&new.state), ..new });
    }

    fn demote(&mut self, server: String) {
        self.demoted.retain(|known| *known != server);
        self.demoted.push(server);
    }
}

#[async_trait]
impl LogStore for GrpcLogStore {
    async fn read(&mut self, server: &str, request: ReadRequest) -> Result<ReadResponse> {
        self.call(server, request).await
    }

    async fn read_last_entry(&mut self, server: &str, request: LastEntryRequest) -> Result<LastEntryResponse> {
        self.call(server, request).await
    }

    async fn list_members(&mut self, server: &str, request: MembersRequest) -> Result<MembersResponse> {
        self.call(server, request).await
    }
}

impl GrpcLogStore {
    async fn call<T: Unary>(&mut self, server: &str, request: T) -> Result<T::Response> {
        let channel = match self.channels.remove(server) {
            Some(channel) => channel,
            None => Endpoint::from_shared(format!("http://{server}"))
                .map_err(|error| describe_failure(server, "the address is not valid").caused_by(error))?
                .connect_timeout(limits::WOODPECKER_CONNECT_TIMEOUT)
                .connect_lazy(),
        };

        let sent = unary::send(channel.clone(), tonic::Request::new(Call::new(request)), limits::RECORD_BYTES_MAX);
        let response = tokio::time::timeout(limits::WOODPECKER_RESPONSE_TIMEOUT, sent)
            .await
            .map_err(|_| describe_failure(server, "the server does not respond"))?
            .map_err(|status| describe_failure(server, status.message()).caused_by(status))?;

        // after a failure, the name is resolved again
        self.channels.insert(server.to_owned(), channel);
        unary::decode(response).map_err(|status| describe_failure(server, status.message()).caused_by(status))
    }
}

/// The bucket and the root path by which the servers know the logs of one Milvus.
fn name_logs(logs: &Bucket) -> Result<(String, String)> {
    match BucketUrl::parse(&logs.to_string()) {
        Ok(
            BucketUrl::S3 { bucket, prefix }
            | BucketUrl::Gcs { bucket, prefix }
            | BucketUrl::Azure { bucket, prefix }
            | BucketUrl::Memory { bucket, prefix },
        ) => {
            // Milvus appends `/wp` to an empty root path, too
            let root = if prefix.contains('/') { prefix } else { format!("/{prefix}") };
            Ok((bucket, root))
        }
        _ => {
            Err(Error::config(format!("Woodpecker runs as a service, so its logs are in a bucket, and not in {logs}")))
        }
    }
}

pub(super) fn describe_withheld(log_id: u64, segment: i64) -> Error {
    let cause = format!(
        "Woodpecker's servers have segment {segment} of the log {log_id}, but since their restart they return none of \
         its messages until Milvus writes to that log again"
    );
    Error::new(ErrorKind::Withheld, cause)
}

pub(super) fn describe_failure(server: &str, cause: &str) -> Error {
    Error::unavailable(format!("cannot read from Woodpecker's server {server}: {cause}"))
}
