//! Flushes growing segments to object storage, for all collections at once or for one.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_api::milvus as pb;
use eyrie_milvus_client::milvus::poll_backoff;
use eyrie_milvus_client::{Version, request};
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup};
use prost::Message;
use tokio::time::Instant;

use super::{Run, Strategy};
use crate::limits::FLUSH_LIMIT;
use crate::{Error, ErrorKind, Result};

/// First version whose FlushAll returns the position of each channel.
const FLUSH_ALL: Version = Version(2, 6, 11);
/// WAL message property with the time tick, in base 36.
const TIME: &str = "_tt";

/// Result of a FlushAll.
pub(super) struct Flushed {
    /// The flush message of each physical channel; replication to a standby resumes from it.
    messages: BTreeMap<String, pb::ImmutableMessage>,
    cluster: pb::ClusterInfo,
    /// The flush time of each physical channel.
    times: BTreeMap<String, u64>,
}

impl Run<'_> {
    /// Flushes everything written to a collection so far.
    pub(super) async fn flush(&self, name: &CollectionName, backup: &mut CollectionBackup) -> Result<()> {
        if self.options.strategy != Strategy::FlushEach && self.milvus.version() >= FLUSH_ALL {
            match self.flushed.get_or_try_init(|| self.flush_all()).await {
                Ok(all) => {
                    all.record_in_collection(backup);
                    return Ok(());
                }
                Err(failure) if failure.kind == ErrorKind::Unsupported => {}
                Err(failure) if failure.kind == ErrorKind::Denied => {
                    let next =
                        "grant the privilege FlushAll to the user in milvus.user, or use --strategy serial_flush";
                    return Err(failure.advise(next));
                }
                Err(failure) => return Err(failure),
            }
        }
        self.flush_one(name, backup).await
    }

    /// Flushes all collections with one call: Milvus limits flushes of a single collection to one in ten seconds.
    async fn flush_all(&self) -> Result<Flushed> {
        self.reporter.step("flushing all collections");
        let answer = self.milvus.flush_all(pb::FlushAllRequest {}).await?;
        let mut times = BTreeMap::new();
        for (channel, message) in &answer.flush_all_msgs {
            let time = time_of(message);
            let none = || {
                let what = format!("Milvus flushed all collections, but returned no position for channel {channel}");
                Error::new(ErrorKind::Refused, what).advise("use --strategy serial_flush")
            };
            times.insert(channel.clone(), time.ok_or_else(none)?);
        }
        let request = pb::GetFlushAllStateRequest { flush_all_ts: answer.flush_all_ts, flush_all_tss: times.clone() };
        let flushed = || async { Ok(self.milvus.get_flush_all_state(request.clone()).await?.flushed) };
        self.until_flushed("all collections", flushed).await?;
        let cluster = answer.cluster_info.unwrap_or_default();
        Ok(Flushed { messages: answer.flush_all_msgs, cluster, times })
    }

    async fn flush_one(&self, name: &CollectionName, backup: &mut CollectionBackup) -> Result<()> {
        let request = pb::FlushRequest { db_name: name.database.clone(), collection_names: vec![name.name.clone()] };
        let flushed = self.milvus.flush(request).await?;
        let segments = flushed.coll_seg_ids.get(&name.name).map(|ids| ids.data.clone()).unwrap_or_default();
        let flush_ts = flushed.coll_flush_ts.get(&name.name).copied().unwrap_or_default();
        let request = request!(name, GetFlushStateRequest { segment_ids: segments, flush_ts });
        let state = || async { Ok(self.milvus.get_flush_state(request.clone()).await?.flushed) };
        self.until_flushed(&name.to_string(), state).await?;
        let sealed = flushed.coll_seal_times.get(&name.name).copied().unwrap_or_default();
        backup.backup_physical_timestamp = u64::try_from(sealed).unwrap_or_default();
        // Channel checkpoints exist since 2.4; older versions return only the time of the flush, or none.
        let of_channels = flushed.channel_cps.values().map(|position| position.timestamp).max();
        let of_clock = HybridTs::from_unix_ms(backup.backup_physical_timestamp.saturating_mul(1000)).0;
        backup.backup_timestamp = of_channels.unwrap_or(if flush_ts > 0 { flush_ts } else { of_clock });
        let encoded = |position: pb::MsgPosition| STANDARD.encode(position.encode_to_vec());
        let checkpoints = flushed.channel_cps.into_iter().map(|(channel, position)| (channel, encoded(position)));
        backup.channel_checkpoints = checkpoints.collect();
        Ok(())
    }

    /// Polls until `flushed` returns true.
    pub(super) async fn until_flushed(&self, what: &str, flushed: impl AsyncFn() -> Result<bool>) -> Result<()> {
        let began = Instant::now();
        let mut backoff = poll_backoff();
        while !flushed().await? {
            if began.elapsed() > FLUSH_LIMIT {
                let what = format!("Milvus did not finish flushing {what} within {} s", FLUSH_LIMIT.as_secs());
                let next = "check Milvus's data nodes, or use --strategy skip_flush to back up only what is in the \
                            bucket now";
                return Err(Error::new(ErrorKind::Unavailable, what).advise(next));
            }
            // Start with a short pause: small flushes, typical of incremental backups, take a few milliseconds.
            tokio::time::sleep(backoff.next_pause()).await;
        }
        Ok(())
    }
}

impl Flushed {
    /// Records the flush in a collection's metadata.
    fn record_in_collection(&self, backup: &mut CollectionBackup) {
        let mut newest = 0;
        for channel in &backup.virtual_channel_names {
            let Some(time) = self.times.get(physical(channel)) else { continue };
            newest = newest.max(*time);
            let position = pb::MsgPosition { channel_name: channel.clone(), timestamp: *time, ..Default::default() };
            backup.channel_checkpoints.insert(channel.clone(), STANDARD.encode(position.encode_to_vec()));
        }
        // If the collection's channels are unknown, use the time that all channels have reached.
        let newest = if newest == 0 { self.times.values().min().copied().unwrap_or_default() } else { newest };
        backup.backup_timestamp = newest;
        backup.backup_physical_timestamp = HybridTs(newest).unix_ms() / 1000;
    }

    /// Records the flush in the backup's metadata.
    pub(super) fn record_in_backup(&self, info: &mut BackupInfo) {
        let encoded = |message: &pb::ImmutableMessage| STANDARD.encode(message.encode_to_vec());
        info.flush_all_msgs_base64 = self.messages.iter().map(|(at, message)| (at.clone(), encoded(message))).collect();
        info.control_channel_name = self.cluster.cchannel.clone();
        info.physical_channel_names = self.cluster.pchannels.clone();
    }
}

/// The time tick of a WAL message.
pub(crate) fn time_of(message: &pb::ImmutableMessage) -> Option<u64> {
    u64::from_str_radix(message.properties.get(TIME)?, 36).ok()
}

/// The physical channel of a virtual channel: `dml_0` for `dml_0_4711v0`.
pub(crate) fn physical(channel: &str) -> &str {
    match channel.rsplit_once('_') {
        Some((physical, part)) if part.contains('v') => physical,
        _ => channel,
    }
}
