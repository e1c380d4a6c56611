//! Service `Maintenance`: status, alarms, snapshots, hashes, defragmentation.

use std::io::Write;
use std::pin::Pin;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use eyrie_api::pb;
use eyrie_disk::lower_thread_priority;
use eyrie_disk::snapshot::{Export, Source, hash_all};
use eyrie_state::{Alarm, AlarmKind, Command, CommandResponse, MemberId, Revision, Tables};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use crate::config::EtcdRelease;
use crate::errors::ServeError;
use crate::grpc::downgrade;
use crate::limits::{SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNK_BYTES_BUSY, SNAPSHOT_STREAMS_MAX};
use crate::node::background::{StreamThrottle, run_background};
use crate::offload::{Lane, offload};
use crate::store::Store;
use crate::{convert, log_info, log_warn};

/// Messages of a snapshot stream that may wait for a slow client.
const SNAPSHOT_MESSAGES_WAITING_MAX: usize = 16;

/// Limits the number of snapshot streams.
static SNAPSHOT_PERMITS: Semaphore = Semaphore::const_new(SNAPSHOT_STREAMS_MAX);

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct MaintenanceService {
    pub(crate) store: Store,
}

type Snapshots = Pin<Box<dyn Stream<Item = Result<pb::SnapshotResponse, Status>> + Send>>;

#[tonic::async_trait]
impl pb::maintenance_server::Maintenance for MaintenanceService {
    type SnapshotStream = Snapshots;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        use pb::alarm_request::AlarmAction;
        let request = request.into_inner();
        let invalid = |what: &str| ServeError::other(Code::InvalidArgument, format!("etcdserver: {what}"));
        let kind = match pb::AlarmType::try_from(request.alarm) {
            Ok(pb::AlarmType::None) => None,
            Ok(pb::AlarmType::Nospace) => Some(AlarmKind::NoSpace),
            Ok(pb::AlarmType::Corrupt) => Some(AlarmKind::Corrupt),
            Err(_) => return Err(invalid("unknown alarm type").into()),
        };
        // etcd panics on an unknown action.
        let action = AlarmAction::try_from(request.action).map_err(|_| invalid("unknown alarm action"))?;
        let member = MemberId(request.member_id);
        let (revision, alarms) = match (action, kind) {
            (AlarmAction::Get, kind) => self.store.read(|state| {
                let wanted = |alarm: &Alarm| kind.is_none_or(|kind| alarm.kind == kind);
                (state.revision(), state.alarms().filter(wanted).collect())
            }),
            (AlarmAction::Activate, Some(kind)) => self.change(Command::AlarmActivate { member, kind }).await?,
            (AlarmAction::Deactivate, Some(kind)) => self.change(Command::AlarmDeactivate { member, kind }).await?,
            (AlarmAction::Activate | AlarmAction::Deactivate, None) => (self.store.revision(), Vec::new()),
        };
        let header = Some(self.store.header(revision));
        Ok(Response::new(pb::AlarmResponse { header, alarms: alarms.iter().map(convert::alarm).collect() }))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        let raft_status = self.store.raft_status();
        let sizes = self.store.sizes()?;
        let mut errors = Vec::new();
        if raft_status.leader == 0 {
            errors.push("etcdserver: no leader".to_owned());
        }
        if self.store.shared().rival.is_seen() {
            errors.push(format!("etcdserver: {}", ServeError::Rival));
        }
        let alarms: Vec<Alarm> = self.store.read(|state| state.alarms().collect());
        errors.extend(alarms.iter().map(|alarm| {
            let kind = match alarm.kind {
                AlarmKind::NoSpace => "NOSPACE",
                AlarmKind::Corrupt => "CORRUPT",
            };
            // The space at the end is etcd's, up to 3.6.
            let end = if self.store.release() < EtcdRelease::V3_7 { " " } else { "" };
            format!("memberID:{} alarm:{kind}{end}", alarm.member)
        }));
        let since_3_6 = self.status_since_3_6();
        Ok(Response::new(pb::StatusResponse {
            header: Some(self.store.header(self.store.revision())),
            version: self.store.release().version().to_owned(),
            db_size: to_signed(sizes.file_bytes),
            db_size_in_use: to_signed(sizes.in_use_bytes),
            leader: raft_status.leader,
            raft_index: raft_status.commit,
            raft_term: raft_status.term,
            raft_applied_index: self.store.applied(),
            errors,
            is_learner: self.store.is_learner(),
            ..since_3_6
        }))
    }

    async fn defragment(&self, _: Request<pb::DefragmentRequest>) -> Result<Response<pb::DefragmentResponse>, Status> {
        let store = self.store.clone();
        let before = store.sizes()?;
        // The task continues if the client stops waiting.
        let task = tokio::spawn(async move {
            // A compaction that was requested before, on any member, frees the space. Without a quorum there is none.
            let _ = tokio::time::timeout(store.election_timeout(), store.linearize()).await;
            store.compaction_finished().await;
            run_background("defragment", move || store.defragment()).await
        });
        let outcome = task.await.map_err(|_| ServeError::Stopped)??;
        outcome
            .inspect_err(|fault| log_warn!("failed to defragment", "error" = &fault.to_string()))
            .map_err(ServeError::from)?;
        self.store.check_disk_space()?;
        let after = self.store.sizes()?;
        log_info!("finished defragmenting", "bytes-before" = &before.file_bytes, "bytes-after" = &after.file_bytes);
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash(&self, _: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let _timer = self.store.metrics().mvcc.hash.start_timer();
        let (revision, view) = self.store.read(|state| (state.revision(), state.tables().records()));
        let hash = run_background("hash", move || hash_all(&view)).await?;
        let hash = hash.map_err(ServeError::from)?;
        Ok(Response::new(pb::HashResponse { header: Some(self.store.header(revision)), hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Result<Response<pb::HashKvResponse>, Status> {
        let _timer = self.store.metrics().mvcc.hash_rev.start_timer();
        let wanted = request.into_inner().revision;
        let wanted = (wanted > 0).then_some(Revision(wanted));
        let remembered = match wanted {
            Some(revision) => self.store.shared().compaction_hashes.find(revision).await,
            None => None,
        };
        let (revision, answer) = match remembered {
            Some(answer) => (self.store.revision(), answer),
            None => {
                // Planning scans the index under the state's lock, so it must not have low priority.
                let store = self.store.clone();
                let plan = offload(Lane::Reads, move || store.read(|state| state.hash_kv(wanted))).await?;
                let plan = plan.map_err(ServeError::from)?;
                let answer = run_background("hash", move || plan.run()).await?.map_err(ServeError::from)?;
                (answer.revision, answer)
            }
        };
        Ok(Response::new(pb::HashKvResponse {
            header: Some(self.store.header(revision)),
            hash: answer.hash,
            compact_revision: answer.compact_revision,
            hash_revision: answer.hash_revision.0,
        }))
    }

    async fn snapshot(&self, _: Request<pb::SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        let permit = SNAPSHOT_PERMITS.try_acquire().map_err(|_| ServeError::TooManyRequests)?;
        let view = self.store.read(|state| state.tables().records());
        let metrics = self.store.metrics().clone();
        let throttle = StreamThrottle::new(self.store.shared_arc().clone());
        let version = self.storage_version();
        let (to_client, messages) = mpsc::channel(SNAPSHOT_MESSAGES_WAITING_MAX);
        std::thread::Builder::new()
            .name("snapshot".into())
            .spawn(move || {
                let _permit = permit;
                let begun = Instant::now();
                if send_snapshot(view, &to_client, version, throttle) {
                    metrics.disk.backend_snapshot.observe(begun.elapsed().as_secs_f64());
                }
            })
            .map_err(|error| Status::resource_exhausted(format!("etcdserver: cannot start a snapshot: {error}")))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let target = MemberId(request.into_inner().target_id);
        if !self.store.raft_status().is_leader {
            return Err(ServeError::other(Code::FailedPrecondition, "etcdserver: not leader").into());
        }
        let votes = self.store.read(|state| state.member(target).is_some_and(|member| !member.learner));
        if !votes {
            return Err(ServeError::other(Code::FailedPrecondition, "etcdserver: bad leader transferee").into());
        }
        self.store.move_leader(target).await?;
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        Ok(Response::new(downgrade::downgrade(&self.store, request.into_inner()).await?))
    }
}

impl MaintenanceService {
    /// The storage version, which follows the cluster version. Empty before 3.6, and until it is known.
    fn storage_version(&self) -> String {
        if self.store.release() < EtcdRelease::V3_6 {
            return String::new();
        }
        self.store.read(|state| state.cluster_version().unwrap_or_default().to_owned())
    }

    /// The fields of a status that etcd has since 3.6. They are empty if an earlier release is reported.
    fn status_since_3_6(&self) -> pb::StatusResponse {
        if self.store.release() < EtcdRelease::V3_6 {
            return pb::StatusResponse::default();
        }
        let target = self.store.read(|state| state.downgrade_target().map(str::to_owned));
        pb::StatusResponse {
            storage_version: self.storage_version(),
            db_size_quota: self.store.quota_setting(),
            downgrade_info: Some(pb::DowngradeInfo {
                enabled: target.is_some(),
                target_version: target.unwrap_or_default(),
            }),
            ..Default::default()
        }
    }

    async fn change(&self, command: Command) -> Result<(Revision, Vec<Alarm>), ServeError> {
        let (revision, answer) = self.store.propose_without_quota(command).await?;
        Ok((revision, if let CommandResponse::Alarm(alarms) = answer { alarms } else { Vec::new() }))
    }
}

/// Returns whether everything was sent.
fn send_snapshot(
    view: impl Source,
    to_client: &mpsc::Sender<Result<pb::SnapshotResponse, Status>>,
    version: String,
    throttle: StreamThrottle,
) -> bool {
    lower_thread_priority();
    let result = Export::plan(view).map_err(|fault| fault.to_string()).and_then(|export| {
        let out = Chunks { to_client, buffer: BytesMut::new(), remaining: export.len(), version, throttle };
        export.write_to(out).map_err(|fault| fault.to_string())?.finish().map_err(|error| error.to_string())
    });
    if let Err(why) = &result {
        // Without its hash the snapshot is incomplete, so the stream must end with an error.
        let _ = to_client.blocking_send(Err(Status::data_loss(format!("etcdserver: snapshot failed: {why}"))));
    }
    result.is_ok()
}

/// Splits a snapshot into messages. Like in etcd, the hash at its end is a message of its own.
struct Chunks<'a> {
    to_client: &'a mpsc::Sender<Result<pb::SnapshotResponse, Status>>,
    buffer: BytesMut,
    /// Bytes not sent yet, including the hash.
    remaining: u64,
    /// The storage version in every message.
    version: String,
    throttle: StreamThrottle,
}

const HASH_LEN: u64 = 32;

impl Chunks<'_> {
    fn send(&mut self, blob: Bytes) -> std::io::Result<()> {
        let len = blob.len();
        self.remaining -= len as u64;
        // etcd counts the database only: 0 bytes remain when the hash follows.
        let remaining_bytes = self.remaining.saturating_sub(HASH_LEN);
        let message = pb::SnapshotResponse { header: None, remaining_bytes, blob, version: self.version.clone() };
        self.to_client.blocking_send(Ok(message)).map_err(|_| std::io::Error::other("the client disconnected"))?;
        self.throttle.record(len);
        Ok(())
    }

    /// Length of the next message, which never contains both database and hash.
    fn next_len(&self) -> usize {
        let database = self.remaining.saturating_sub(HASH_LEN);
        let most = if database > 0 { database } else { self.remaining };
        let limit = if self.throttle.is_busy() { SNAPSHOT_CHUNK_BYTES_BUSY } else { SNAPSHOT_CHUNK_BYTES };
        usize::try_from(most).unwrap_or(usize::MAX).min(limit)
    }

    fn finish(mut self) -> std::io::Result<()> {
        while !self.buffer.is_empty() {
            let len = self.next_len().min(self.buffer.len());
            let blob = self.buffer.split_to(len).freeze();
            self.send(blob)?;
        }
        Ok(())
    }
}

impl Write for Chunks<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        while self.buffer.len() >= self.next_len().max(1) && !self.buffer.is_empty() {
            let len = self.next_len();
            let blob = self.buffer.split_to(len).freeze();
            self.send(blob)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn to_signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
