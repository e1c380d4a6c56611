//! Client for Milvus's public gRPC API: a shared connection, retries, and errors with advice.

use std::fmt;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use base64::Engine;
use bytes::Bytes;
use eyrie_api::client::{Address, Config, ConnectError, dial};
use eyrie_api::milvus as pb;
use eyrie_api::unary::{self, Call, Unary};
use eyrie_basics::Backoff;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::release::patch_of_branch_build;
use eyrie_object_storage::bucket::plain_cause;
use eyrie_tls::{Tls as ClientTls, TlsFiles};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::limits::{
    MILVUS_ANSWER_LEN_MAX, MILVUS_CALL_LIMIT, MILVUS_DIAL_LIMIT, MILVUS_PAUSE_FIRST, MILVUS_PAUSE_MAX, MILVUS_POLL,
    MILVUS_POLL_FIRST, MILVUS_RATE_TIMEOUT, MILVUS_READ_ATTEMPTS,
};
use crate::reason::Reason;
use crate::{Error, ErrorKind, MilvusSettings, Result, Tls};

/// Error codes of rate limiting, old and new.
const RATE_LIMIT: (i32, i32) = (49, 8);
/// Error codes of a missing index, old and new.
const NO_INDEX: (i32, i32) = (25, 700);
/// `root:` in base64.
const ROOT_WITHOUT_PASSWORD: &str = "cm9vdDo=";

/// A Milvus version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32, pub u32);

impl Version {
    /// Parses versions like `v2.3.5-lite`. Anything without a number, such as a development build, counts as the newest
    /// version.
    pub fn parse(text: &str) -> Version {
        let digits = text.trim().trim_start_matches('v');
        let mut parts = digits.split(['.', '-', '+']).map(str::parse);
        match (parts.next(), parts.next(), parts.next()) {
            (Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))) => {
                Version(major, minor, patch_of_branch_build(digits).unwrap_or(patch))
            }
            (Some(Ok(major)), Some(Ok(minor)), _) => Version(major, minor, 0),
            _ => Version(u32::MAX, 0, 0),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// Pauses between polls of an operation in Milvus.
pub fn poll_backoff() -> Backoff {
    Backoff::new(MILVUS_POLL_FIRST, MILVUS_POLL)
}

/// Whether a call may be retried when no response arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    Read,
    Write,
    /// Not even after a rate limit: the caller must decide again.
    Never,
}

/// A connection to Milvus. Clones share it.
#[derive(Clone)]
pub struct Milvus {
    channel: Channel,
    login: Option<AsciiMetadataValue>,
    place: String,
    version_text: String,
    version: Version,
}

impl fmt::Debug for Milvus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Milvus {} at {}", self.version_text, self.place)
    }
}

impl Milvus {
    /// Connects, authenticates and reads the version.
    ///
    /// # Errors
    /// Milvus is unreachable, rejects the credentials, or is older than 2.2.
    #[boxed]
    pub async fn connect(settings: &MilvusSettings) -> Result<Milvus> {
        let place = format!("{}:{}", settings.address, settings.port);
        let unreachable = |error: ConnectError| {
            let why = match &error {
                ConnectError::Unreachable { source, .. } => plain_cause(source),
                ConnectError::TimedOut(_) => "no response in time".to_owned(),
                other => other.to_string(),
            };
            Error::new(ErrorKind::Unavailable, format!("cannot connect to Milvus at {place}: {why}"))
                .advise("check milvus.address and milvus.port (v2: milvus.grpc), and that Milvus is running")
                .caused_by(error)
        };
        let address = Address::new(settings.tls.url(&settings.address, settings.port));
        let channel = dial(&address, &config(settings, address.clone())?).await.map_err(unreachable)?;
        let mut milvus = Milvus {
            channel,
            login: login(settings)?,
            place: place.clone(),
            version_text: String::new(),
            version: Version(0, 0, 0),
        };
        milvus.version_text = milvus.get_version(pb::GetVersionRequest {}).await?.version;
        milvus.version = Version::parse(&milvus.version_text);
        if milvus.version < Version(2, 2, 0) {
            return Err(Error::new(
                ErrorKind::Unsupported,
                format!("Milvus at {place} has version {}; logical backups require 2.2 or newer", milvus.version_text),
            )
            .advise("upgrade Milvus, or back up its etcd and its bucket with eyrie backup"));
        }
        Ok(milvus)
    }

    /// The version string that Milvus reports.
    pub fn version_text(&self) -> &str {
        &self.version_text
    }

    /// The parsed version.
    pub fn version(&self) -> Version {
        self.version
    }

    /// A client for single grants. Milvus records their grantor, and needs a user's name for that even if it does not
    /// authenticate: without a login, this client names `root`.
    pub(crate) fn as_grantor(&self) -> Milvus {
        let login = self.login.clone().unwrap_or(AsciiMetadataValue::from_static(ROOT_WITHOUT_PASSWORD));
        Milvus { login: Some(login), ..self.clone() }
    }

    /// Host and port.
    pub fn place(&self) -> &str {
        &self.place
    }

    async fn call<Q: Unary<Response: WithStatus>>(
        &self,
        name: &str,
        repeat: Repeat,
        database: &str,
        request: Q,
    ) -> Result<Q::Response> {
        self.call_as(name, repeat, database, request).await
    }

    /// Makes a call, and decodes its response as an `R`. `database` is empty if the call concerns none.
    pub(crate) async fn call_as<R: prost::Message + Default + WithStatus>(
        &self,
        name: &str,
        repeat: Repeat,
        database: &str,
        request: impl Unary,
    ) -> Result<R> {
        let mut answer = R::default();
        let mut receive = |bytes| {
            answer = unary::decode(bytes)?;
            Ok(answer.status())
        };
        self.attempts(name, repeat, database, Call::new(request), &mut receive).await?;
        Ok(answer)
    }

    /// Sends a request until `receive` finds success in the response, or it can't be retried.
    #[boxed]
    async fn attempts(
        &self,
        name: &str,
        repeat: Repeat,
        database: &str,
        request: Call,
        receive: &mut (dyn FnMut(Bytes) -> std::result::Result<pb::Status, Status> + Send),
    ) -> Result<()> {
        let began = tokio::time::Instant::now();
        let mut attempt = 1;
        let mut backoff = Backoff::new(MILVUS_PAUSE_FIRST, MILVUS_PAUSE_MAX);
        loop {
            let mut asked = Request::new(request.clone());
            if let Some(login) = &self.login {
                asked.metadata_mut().insert("authorization", login.clone());
            }
            // Milvus checks privileges in the database of this header, whichever database the request names.
            if let (false, Ok(database)) = (database.is_empty(), AsciiMetadataValue::try_from(database)) {
                asked.metadata_mut().insert("dbname", database);
            }

            let sent = unary::send(self.channel.clone(), asked, MILVUS_ANSWER_LEN_MAX);
            let sent = tokio::time::timeout(MILVUS_CALL_LIMIT, sent).await;
            let sent = sent.unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
            let outcome = sent.as_ref().map_or_else(Status::message, |_| "answered");
            log::debug!("Milvus: {name}: {outcome} after {} ms", began.elapsed().as_millis());

            // Rate-limited calls were not executed and can always be retried; calls that broke off may have been
            // executed.
            let (failure, limited, passing) = match sent.and_then(&mut *receive) {
                Ok(status) => {
                    if (status.error_code, status.code) == (0, 0) {
                        return Ok(());
                    }
                    let limited = status.error_code == RATE_LIMIT.0 || status.code == RATE_LIMIT.1;
                    (self.refused(name, &status), limited, false)
                }
                Err(status) => {
                    let limited = status.code() == Code::ResourceExhausted && status.message().contains("rate");
                    // A connection that has broken off has no code of its own, but a cause.
                    let passing = std::error::Error::source(&status).is_some()
                        || matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Aborted);
                    let mut failure = self.broken(name, &status);
                    failure.details.reason = Reason::parse(name, status.message());
                    (failure, limited, passing)
                }
            };
            if limited && repeat == Repeat::Never {
                return Err(Error::new(ErrorKind::RateLimited, failure.what()));
            }
            let again = limited && began.elapsed() < MILVUS_RATE_TIMEOUT
                || passing && repeat == Repeat::Read && attempt < MILVUS_READ_ATTEMPTS;
            if !again {
                return Err(failure);
            }
            tokio::time::sleep(backoff.next_pause()).await;
            attempt += 1;
        }
    }

    /// Converts an error status in a response.
    fn refused(&self, call: &str, status: &pb::Status) -> Error {
        let (kind, next) = match (status.error_code, status.code) {
            (4 | 28, _) | (_, 100) => (ErrorKind::NotFound, "check the collection name"),
            (3, _) | (_, 1401..=1403) => (ErrorKind::Denied, "grant this privilege to the user in milvus.user"),
            (48, _) | (_, 9) => (
                ErrorKind::Refused,
                "Milvus denies writes (quota exceeded, or denied manually): allow writes, then run again",
            ),
            _ => (ErrorKind::Refused, ErrorKind::Refused.next_step()),
        };
        let what = format!("Milvus rejected {call}: {} (code {}/{})", status.reason, status.error_code, status.code);
        let mut error = Error::new(kind, what).advise(next);
        error.details.reason = match (status.error_code, status.code) {
            NO_INDEX if call == "describe_index" => Some(Reason::NoIndex),
            (48, _) | (_, 9) => Some(Reason::WritesDenied),
            codes => {
                let is_invalid = matches!(codes, (5, _) | (_, 1100..=1102));
                Reason::parse(call, &status.reason).or(is_invalid.then_some(Reason::InvalidRequest))
            }
        };
        error
    }

    /// Converts a gRPC error.
    pub fn broken(&self, call: &str, status: &Status) -> Error {
        let what = format!("Milvus at {}: {call} failed: {}", self.place, status.message());
        match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => {
                Error::new(ErrorKind::Denied, format!("Milvus at {} denied access: {}", self.place, status.message()))
            }
            Code::Unimplemented => Error::new(ErrorKind::Unsupported, what),
            _ => Error::new(ErrorKind::Unavailable, what),
        }
    }

    /// Opens a replicate stream from the cluster with this id.
    ///
    /// # Errors
    /// Milvus rejects the stream.
    pub async fn replicate(
        &self,
        source: &str,
        messages: impl futures::Stream<Item = pb::ReplicateRequest> + Send + 'static,
    ) -> Result<tonic::Streaming<pb::ReplicateResponse>> {
        let id = AsciiMetadataValue::try_from(source).map_err(|_| {
            Error::new(ErrorKind::Request, "the source's cluster id contains invalid characters")
                .advise("correct the cluster id")
        })?;
        let mut request = Request::new(messages);
        request.metadata_mut().insert("cluster-id", id);
        if let Some(login) = &self.login {
            request.metadata_mut().insert("authorization", login.clone());
        }
        let broken = |status| self.broken("create_replicate_stream", &status);
        let mut grpc = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(MILVUS_ANSWER_LEN_MAX);
        grpc.ready().await.map_err(|error| broken(Status::unavailable(error.to_string())))?;
        let path = PathAndQuery::from_static("/milvus.proto.milvus.MilvusService/CreateReplicateStream");
        grpc.streaming(request, path, ProstCodec::default()).await.map(Response::into_inner).map_err(broken)
    }

    /// How far the cluster `source` was replicated to a physical channel of this one.
    pub async fn read_checkpoint(&self, source: &str, channel: &str) -> Result<Option<pb::ReplicateCheckpoint>> {
        let request = pb::GetReplicateInfoRequest { source_cluster_id: source.into(), target_pchannel: channel.into() };
        Ok(self.get_replicate_info(request).await?.checkpoint)
    }

    /// A timestamp above those of all earlier writes.
    pub async fn read_clock(&self) -> Result<HybridTs> {
        Ok(HybridTs(self.alloc_timestamp(pb::AllocTimestampRequest {}).await?.timestamp))
    }

    /// Gives a collection another name in its database.
    pub async fn rename_collection(&self, collection: &CollectionName, new_name: &str) -> Result<()> {
        let CollectionName { database: db_name, name: old_name } = collection.clone();
        let new_db_name = db_name.clone();
        let request = pb::RenameCollectionRequest { db_name, old_name, new_name: new_name.to_owned(), new_db_name };
        self.call("rename_collection", Repeat::Write, &collection.database, request).await.map(drop)
    }
}

/// A response with a Milvus status.
pub(crate) trait WithStatus {
    fn status(&self) -> pb::Status;
}

impl WithStatus for pb::Status {
    fn status(&self) -> pb::Status {
        self.clone()
    }
}

/// Has no status: errors are reported by gRPC.
impl WithStatus for pb::GetReplicateInfoResponse {
    fn status(&self) -> pb::Status {
        pb::Status::default()
    }
}

/// Declares calls: how to find their database, and for each its retry policy, request and response type.
macro_rules! calls {
    (in $find_database:expr; $($repeat:ident $name:ident($request:ident) -> $answer:ident;)*) => {
        impl Milvus {
            $(pub async fn $name(&self, request: pb::$request) -> Result<pb::$answer> {
                let find_database: fn(&pb::$request) -> &str = $find_database;
                let database = find_database(&request).to_owned();
                self.call(stringify!($name), Repeat::$repeat, &database, request).await
            })*
        }
    };
}

macro_rules! answers {
    ($($answer:ident)*) => {$(
        impl WithStatus for pb::$answer {
            fn status(&self) -> pb::Status {
                self.status.clone().unwrap_or_default()
            }
        }
    )*};
}

answers! {
    GetVersionResponse ListDatabasesResponse DescribeDatabaseResponse ShowCollectionsResponse BoolResponse
    DescribeCollectionResponse GetLoadingProgressResponse GetLoadStateResponse GetCollectionStatisticsResponse QueryResults
    ShowPartitionsResponse DescribeIndexResponse FlushResponse GetFlushStateResponse
    GetPersistentSegmentInfoResponse ImportResponse GetImportStateResponse BackupRbacResponse
    ListCredUsersResponse SelectRoleResponse SelectGrantResponse FlushAllResponse GetFlushAllStateResponse
    DescribeSnapshotResponse ExportSnapshotResponse GetExportSnapshotStateResponse RestoreExternalSnapshotResponse
    GetRestoreSnapshotStateResponse GetReplicateConfigurationResponse SearchResults RunAnalyzerResponse
    MutationResult AllocTimestampResponse ListAliasesResponse
}

calls! {
    in |_| "";
    Read get_version(GetVersionRequest) -> GetVersionResponse;
    Read alloc_timestamp(AllocTimestampRequest) -> AllocTimestampResponse;
    Read list_databases(ListDatabasesRequest) -> ListDatabasesResponse;
    Write create_database(CreateDatabaseRequest) -> Status;
    Read run_analyzer(RunAnalyzerRequest) -> RunAnalyzerResponse;
    Read flush_all(FlushAllRequest) -> FlushAllResponse;
    Read get_flush_all_state(GetFlushAllStateRequest) -> GetFlushAllStateResponse;
    Read get_export_snapshot_state(GetExportSnapshotStateRequest) -> GetExportSnapshotStateResponse;
    Read get_restore_snapshot_state(GetRestoreSnapshotStateRequest) -> GetRestoreSnapshotStateResponse;
    Read get_import_state(GetImportStateRequest) -> GetImportStateResponse;
    Read list_cred_users(ListCredUsersRequest) -> ListCredUsersResponse;
    Write create_role(CreateRoleRequest) -> Status;
    Write operate_user_role(OperateUserRoleRequest) -> Status;
    Read select_role(SelectRoleRequest) -> SelectRoleResponse;
    Write operate_privilege(OperatePrivilegeRequest) -> Status;
    Read select_grant(SelectGrantRequest) -> SelectGrantResponse;
    Read backup_rbac(BackupRbacRequest) -> BackupRbacResponse;
    Write restore_rbac(RestoreRbacRequest) -> Status;
    Read get_replicate_configuration(GetReplicateConfigurationRequest) -> GetReplicateConfigurationResponse;
    Read get_replicate_info(GetReplicateInfoRequest) -> GetReplicateInfoResponse;
}

calls! {
    in |request| &request.db_name;
    Read describe_database(DescribeDatabaseRequest) -> DescribeDatabaseResponse;
    Read show_collections(ShowCollectionsRequest) -> ShowCollectionsResponse;
    Read has_collection(HasCollectionRequest) -> BoolResponse;
    Read describe_collection(DescribeCollectionRequest) -> DescribeCollectionResponse;
    Write create_collection(CreateCollectionRequest) -> Status;
    Write drop_collection(DropCollectionRequest) -> Status;
    Write alter_collection(AlterCollectionRequest) -> Status;
    Write alter_collection_field(AlterCollectionFieldRequest) -> Status;
    Write add_collection_field(AddCollectionFieldRequest) -> Status;
    Write load_collection(LoadCollectionRequest) -> Status;
    Write release_collection(ReleaseCollectionRequest) -> Status;
    Read get_loading_progress(GetLoadingProgressRequest) -> GetLoadingProgressResponse;
    Read get_load_state(GetLoadStateRequest) -> GetLoadStateResponse;
    Read get_collection_statistics(GetCollectionStatisticsRequest) -> GetCollectionStatisticsResponse;
    Read query(QueryRequest) -> QueryResults;
    Read search(SearchRequest) -> SearchResults;
    Never insert(InsertRequest) -> MutationResult;
    Never upsert(UpsertRequest) -> MutationResult;
    Never delete(DeleteRequest) -> MutationResult;
    Read show_partitions(ShowPartitionsRequest) -> ShowPartitionsResponse;
    Write create_partition(CreatePartitionRequest) -> Status;
    Write load_partitions(LoadPartitionsRequest) -> Status;
    Write create_index(CreateIndexRequest) -> Status;
    Read describe_index(DescribeIndexRequest) -> DescribeIndexResponse;
    Write alter_index(AlterIndexRequest) -> Status;
    Write drop_index(DropIndexRequest) -> Status;
    Read list_aliases(ListAliasesRequest) -> ListAliasesResponse;
    Write create_alias(CreateAliasRequest) -> Status;
    Write alter_alias(AlterAliasRequest) -> Status;
    Read flush(FlushRequest) -> FlushResponse;
    Read get_flush_state(GetFlushStateRequest) -> GetFlushStateResponse;
    Read get_persistent_segment_info(GetPersistentSegmentInfoRequest) -> GetPersistentSegmentInfoResponse;
    Write create_snapshot(CreateSnapshotRequest) -> Status;
    Write drop_snapshot(DropSnapshotRequest) -> Status;
    Read describe_snapshot(DescribeSnapshotRequest) -> DescribeSnapshotResponse;
    Write export_snapshot(ExportSnapshotRequest) -> ExportSnapshotResponse;
    Write restore_external_snapshot(RestoreExternalSnapshotRequest) -> RestoreExternalSnapshotResponse;
    Write import(ImportRequest) -> ImportResponse;
}

fn config(settings: &MilvusSettings, address: Address) -> Result<Config> {
    let (cert, key) = settings.identity.clone().unwrap_or_default();
    let files = TlsFiles {
        cacert: settings.ca.clone().unwrap_or_default(),
        cert,
        key,
        insecure_transport: settings.tls == Tls::Disabled,
        insecure_skip_verify: false,
    };
    let tls = ClientTls::read(&files).map_err(|error| {
        let what = format!("cannot load the certificates for Milvus: {error}");
        Error::new(ErrorKind::Request, what).advise("correct the milvus.grpc settings").caused_by(error)
    })?;
    let tls = match &settings.server_name {
        Some(name) => tls.expecting(name),
        None => tls,
    };
    let mut config = Config::new(vec![address], tls);
    config.dial_timeout = MILVUS_DIAL_LIMIT;
    config.keepalive_time = Duration::from_secs(30);
    Ok(config)
}

fn login(settings: &MilvusSettings) -> Result<Option<AsciiMetadataValue>> {
    let (Some(user), Some(password)) = (&settings.user, &settings.password) else { return Ok(None) };
    let both = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{}", password.reveal()));
    let mut login = AsciiMetadataValue::try_from(both).map_err(|_| {
        Error::new(ErrorKind::Request, "milvus.user or milvus.password contains invalid characters")
            .advise("correct these settings")
    })?;
    login.set_sensitive(true);
    Ok(Some(login))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_milvus_writes_them() {
        assert_eq!(Version::parse("v2.3.5-lite"), Version(2, 3, 5));
        assert_eq!(Version::parse("3.0-20261110-63100f8f5b4"), Version(3, 0, 6));
        assert_eq!(Version::parse("2.6.11"), Version(2, 6, 11));
        assert_eq!(Version::parse("2.4-dev"), Version(2, 4, 0));
        assert!(Version::parse("master-2026").0 > 3, "a build from sources counts as newest");
        assert!(Version(2, 4, 3) > Version(2, 3, 21));
    }
}
