//! Distributed lock: an object in a bucket, kept alive by heartbeats.
//!
//! ```text
//! <key>.json                the lock; created by its first owner and renewed by heartbeats
//! <key>-after-<hash>.json   takeover of a stale lock; <hash> is the hash of the stale record
//! ```
//!
//! Both are created with a conditional write ([`Bucket::create`]), so exactly one of several concurrent processes
//! succeeds.

use std::collections::BTreeSet;
use std::time::Duration;

use eyrie_basics::UnixMillis;
use futures::TryStreamExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::task::JoinSet;

use crate::bucket::{Bucket, Created};
use crate::limits::{LOCAL_LOCK_SILENCE_MAX, LOCK_HEARTBEAT_EVERY, LOCK_LEN_MAX, STALE_LOCKS_MAX};
use crate::{Result, ids};

/// Owner and heartbeat of a lock; times in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRecord {
    writer: String,
    began_ms: u64,
    beat_ms: u64,
}

/// Another process holds the lock. Has its name.
#[derive(Debug)]
pub struct Taken(pub String);

/// An acquired lock; renewed until dropped.
pub struct LockGuard {
    renewal: JoinSet<()>,
    bucket: Bucket,
    key: String,
    /// Whether a stale lock was taken over.
    took_over: bool,
    writer: ActiveRun,
}

impl LockGuard {
    /// Acquires the lock `key`, unless an active process holds it.
    ///
    /// # Errors
    /// The storage failed.
    pub async fn take(bucket: &Bucket, key: &str) -> Result<Result<LockGuard, Taken>> {
        bucket.try_conditions().await?;
        let now = UnixMillis::now().unsigned();
        let working = LockRecord { writer: ids::writer_id().as_str().to_owned(), began_ms: now, beat_ms: now };
        // Register before the record becomes visible: a run of this process that is not registered counts as ended.
        let writer = ActiveRun::begin(&working.writer);
        if let Some(owner) = LockRecord::find_owner(bucket, key).await? {
            return Ok(Err(Taken(owner)));
        }
        let took_over = match LockGuard::fence(bucket, key, &working).await? {
            Ok(took_over) => took_over,
            Err(taken) => return Ok(Err(taken)),
        };
        if took_over {
            bucket.update(key, working.bytes().into()).await?;
        }
        match LockRecord::read(bucket, key).await? {
            Some(found) if found.writer == working.writer => {}
            found => {
                let other = found.as_ref().map_or("another run", |found| &found.writer);
                return Ok(Err(Taken(other.to_owned())));
            }
        }
        let mut renewal = JoinSet::new();
        renewal.spawn(heartbeat(bucket.clone(), key.to_owned(), working));
        Ok(Ok(LockGuard { renewal, bucket: bucket.clone(), key: key.to_owned(), took_over, writer }))
    }

    /// Creates the lock or takeover object; returns whether it took over a stale lock, whose record is still at `key`.
    async fn fence(bucket: &Bucket, key: &str, working: &LockRecord) -> Result<Result<bool, Taken>> {
        let mut place = key.to_owned();
        for _ in 0..STALE_LOCKS_MAX {
            match bucket.create(&place, working.bytes()).await? {
                Created::New | Created::Same => return Ok(Ok(place != key)),
                Created::Conflict => {}
            }
            place = match bucket.read_updated(&place, LOCK_LEN_MAX).await? {
                Some(there) => match serde_json::from_slice::<LockRecord>(&there) {
                    Ok(found) if found.is_alive() => return Ok(Err(Taken(found.writer))),
                    // An unreadable record counts as stale.
                    _ => after(key, &there),
                },
                // Released in the meantime.
                None => key.to_owned(),
            };
        }
        Ok(Err(Taken("one of many interrupted runs".into())))
    }

    /// Releases the lock and deletes its objects.
    ///
    /// # Errors
    /// The storage failed; a stale lock remains.
    pub async fn give_back(mut self) -> Result<()> {
        self.renewal.abort_all();
        match self.delete().await {
            // This is no record, so the lock is stale at once.
            Err(error) if error.is_refusal() => {
                self.bucket.update(&self.key, serde_json::json!({"released": self.writer.0}).to_string().into()).await
            }
            deleted => deleted,
        }
    }

    async fn delete(&self) -> Result<()> {
        if self.took_over {
            let takeovers: Vec<_> = self.bucket.list(&after_prefix(&self.key)).try_collect().await?;
            for takeover in takeovers {
                self.bucket.delete(&takeover.key).await?;
            }
        }
        // Delete the lock last: takeover objects refer to it.
        self.bucket.delete_updated(&self.key).await
    }
}

/// Key of the object that takes over the lock with this record.
fn after(key: &str, word: &[u8]) -> String {
    let hash: String = Sha256::digest(word)[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}{hash}.json", after_prefix(key))
}

fn after_prefix(key: &str) -> String {
    format!("{}-after-", key.trim_end_matches(".json"))
}

/// Renews a lock until aborted.
async fn heartbeat(bucket: Bucket, key: String, mut working: LockRecord) {
    loop {
        tokio::time::sleep(LOCK_HEARTBEAT_EVERY).await;
        working.beat_ms = UnixMillis::now().unsigned();
        // Ignore errors: the lock becomes stale only after three missed heartbeats.
        let _ = bucket.update(&key, working.bytes().into()).await;
    }
}

/// Registers a run of this process until dropped.
struct ActiveRun(String);

impl ActiveRun {
    fn begin(writer: &str) -> ActiveRun {
        ACTIVE_RUNS.lock().insert(writer.to_owned());
        ActiveRun(writer.to_owned())
    }
}

impl Drop for ActiveRun {
    fn drop(&mut self) {
        ACTIVE_RUNS.lock().remove(&self.0);
    }
}

/// Active runs of this process.
static ACTIVE_RUNS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

impl LockRecord {
    /// `None` if there is none, or it cannot be parsed.
    async fn read(bucket: &Bucket, key: &str) -> Result<Option<Self>> {
        Ok(bucket.read_updated(key, LOCK_LEN_MAX).await?.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// The owner of a lock, if it may still be active. An unreadable record has none.
    ///
    /// # Errors
    /// The storage failed.
    pub async fn find_owner(bucket: &Bucket, key: &str) -> Result<Option<String>> {
        let record = LockRecord::read(bucket, key).await?;
        Ok(record.filter(LockRecord::is_alive).map(|record| record.writer))
    }

    /// Whether the owner may still be active.
    fn is_alive(&self) -> bool {
        let silent = Duration::from_millis(UnixMillis::now().unsigned().saturating_sub(self.beat_ms));
        if let Some((host, pid)) = host_and_pid(&self.writer)
            && host == ids::host()
        {
            return match pid == std::process::id() {
                true => ACTIVE_RUNS.lock().contains(&self.writer),
                false => silent < LOCAL_LOCK_SILENCE_MAX && std::path::Path::new(&format!("/proc/{pid}")).exists(),
            };
        }
        silent < LOCK_HEARTBEAT_EVERY * 3
    }

    fn bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

fn host_and_pid(writer: &str) -> Option<(&str, u32)> {
    let mut parts = writer.split(':');
    let host = parts.next()?;
    let pid = parts.next()?;
    let _ = parts.next()?;
    Some((host, pid.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::faults::FaultInjector;

    const KEY: &str = "one/eyrie/working.json";

    async fn take(bucket: &Bucket) -> Result<Option<LockGuard>> {
        LockGuard::take(bucket, KEY).await.map(Result::ok)
    }

    async fn names(bucket: &Bucket) -> Vec<String> {
        let all: Vec<_> = bucket.list("").try_collect().await.unwrap();
        all.into_iter().map(|entry| entry.key).collect()
    }

    #[test]
    fn a_process_that_has_got_the_id_of_a_dead_owner_does_not_keep_its_lock() {
        let is_alive = |silent: Duration| {
            let beat_ms = UnixMillis::now().unsigned() - silent.as_secs() * 1000;
            LockRecord { writer: format!("{}:1:a", ids::host()), began_ms: beat_ms, beat_ms }.is_alive()
        };
        assert_eq!([LOCK_HEARTBEAT_EVERY * 4, LOCAL_LOCK_SILENCE_MAX].map(is_alive), [true, false]);
    }

    /// Exactly one of several concurrent processes acquires the lock, with and without a stale one.
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn of_many_one_continues() {
        let dead = LockRecord { writer: "nowhere:1:a".into(), began_ms: 1, beat_ms: 1 };
        for left in [None, Some(dead.bytes()), Some(b"no word at all".to_vec())] {
            for _ in 0..50 {
                let bucket = Bucket::memory();
                if let Some(left) = &left {
                    bucket.put(KEY, left.clone()).await.unwrap();
                }
                let all = (0..8).map(|_| {
                    tokio::spawn({
                        let bucket = bucket.clone();
                        async move { take(&bucket).await }
                    })
                });
                let mut won = Vec::new();
                for one in all.collect::<Vec<_>>() {
                    won.extend(one.await.unwrap().unwrap());
                }
                assert_eq!(won.len(), 1, "left before: {left:?}");
                won.remove(0).give_back().await.unwrap();
                assert_eq!(names(&bucket).await, Vec::<String>::new());
            }
        }
    }

    /// Interrupted at any call while it acquires the lock: the next process succeeds, and releases it without
    /// leftovers.
    #[tokio::test]
    async fn the_claim_of_a_dead_writer_is_taken_over() {
        for number in 1.. {
            let (bucket, faults) = FaultInjector::over(&Bucket::memory());
            drop(take(&bucket).await.unwrap().unwrap());
            faults.restart_count();
            faults.kill_at(number);
            let second = take(&bucket).await;
            let killed = faults.is_dead();
            drop(second);
            faults.clear();
            take(&bucket).await.unwrap().expect("a claim").give_back().await.unwrap();
            assert_eq!(names(&bucket).await, Vec::<String>::new(), "call {number}");
            if !killed {
                assert!(number > 4, "only {number} calls");
                break;
            }
        }
    }
}
