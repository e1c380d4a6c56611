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
use std::sync::Mutex;

use eyrie_basics::UnixMillis;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, Created};
use eyrie_object_storage::ids;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::limits::{META_LEN_MAX, WORKING_DEAD_MAX, WORKING_EVERY};
use crate::repository::checksums::short_hash;
use crate::repository::delete_in_order;
use crate::{Error, locked};

/// Owner and heartbeat of a lock; times in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockRecord {
    writer: String,
    began_ms: u64,
    beat_ms: u64,
}

/// Why the lock was not acquired.
pub enum Unclaimed {
    /// Another process holds it.
    Taken(Error),
    /// The storage failed.
    Store(storage::Error),
}

impl From<storage::Error> for Unclaimed {
    fn from(error: storage::Error) -> Self {
        Unclaimed::Store(error)
    }
}

impl From<Unclaimed> for Error {
    fn from(why: Unclaimed) -> Error {
        match why {
            Unclaimed::Taken(failure) => failure,
            Unclaimed::Store(error) => error.into(),
        }
    }
}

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
    /// Acquires the lock `key`. If an active process holds it, the error is the result of `taken` for that owner.
    ///
    /// # Errors
    /// The lock is held, or the storage failed.
    pub async fn take(bucket: &Bucket, key: &str, taken: impl Fn(&str) -> Error) -> Result<LockGuard, Unclaimed> {
        bucket.try_conditions().await?;
        let now = UnixMillis::now().unsigned();
        let working = LockRecord { writer: ids::writer_id().as_str().to_owned(), began_ms: now, beat_ms: now };
        // Register before the record becomes visible: a run of this process that is not registered counts as ended.
        let writer = ActiveRun::begin(&working.writer);
        if let Some(owner) = LockRecord::find_owner(bucket, key).await? {
            return Err(Unclaimed::Taken(taken(&owner)));
        }
        let took_over = LockGuard::fence(bucket, key, &working, &taken).await?;
        if took_over {
            bucket.update(key, working.bytes().into()).await?;
        }
        match LockRecord::read(bucket, key).await? {
            Some(found) if found.writer == working.writer => {}
            found => {
                let other = found.as_ref().map_or("another run", |found| &found.writer);
                return Err(Unclaimed::Taken(taken(other)));
            }
        }
        let mut renewal = JoinSet::new();
        renewal.spawn(heartbeat(bucket.clone(), key.to_owned(), working));
        Ok(LockGuard { renewal, bucket: bucket.clone(), key: key.to_owned(), took_over, writer })
    }

    /// Creates the lock or takeover object; returns whether it took over a stale lock, whose record is still at `key`.
    async fn fence(
        bucket: &Bucket,
        key: &str,
        working: &LockRecord,
        taken: &impl Fn(&str) -> Error,
    ) -> Result<bool, Unclaimed> {
        let mut place = key.to_owned();
        for _ in 0..WORKING_DEAD_MAX {
            match bucket.create(&place, working.bytes()).await? {
                Created::New | Created::Same => return Ok(place != key),
                Created::Conflict => {}
            }
            place = match bucket.read_updated(&place, META_LEN_MAX).await? {
                Some(there) => match serde_json::from_slice::<LockRecord>(&there) {
                    Ok(found) if found.is_alive() => return Err(Unclaimed::Taken(taken(&found.writer))),
                    // An unreadable record counts as stale.
                    _ => after(key, &there),
                },
                // Released in the meantime.
                None => key.to_owned(),
            };
        }
        Err(Unclaimed::Taken(taken("one of many interrupted runs")))
    }

    /// Releases the lock and deletes its objects.
    ///
    /// # Errors
    /// The storage failed; a stale lock remains.
    pub async fn give_back(mut self) -> storage::Result<()> {
        self.renewal.abort_all();
        match self.delete().await {
            // This is no record, so the lock is stale at once.
            Err(error) if error.is_refusal() => {
                self.bucket.update(&self.key, serde_json::json!({"released": self.writer.0}).to_string().into()).await
            }
            deleted => deleted,
        }
    }

    async fn delete(&self) -> storage::Result<()> {
        if self.took_over {
            delete_in_order(&self.bucket, &after_prefix(&self.key)).await?;
        }
        // Delete the lock last: takeover objects refer to it.
        self.bucket.delete_updated(&self.key).await
    }
}

/// Key of the object that takes over the lock with this record.
fn after(key: &str, word: &[u8]) -> String {
    format!("{}{}.json", after_prefix(key), short_hash(word))
}

fn after_prefix(key: &str) -> String {
    format!("{}-after-", key.trim_end_matches(".json"))
}

/// Renews a lock until aborted.
async fn heartbeat(bucket: Bucket, key: String, mut working: LockRecord) {
    loop {
        tokio::time::sleep(WORKING_EVERY).await;
        working.beat_ms = UnixMillis::now().unsigned();
        // Ignore errors: the lock becomes stale only after three missed heartbeats.
        let _ = bucket.update(&key, working.bytes().into()).await;
    }
}

/// Registers a run of this process until dropped.
struct ActiveRun(String);

impl ActiveRun {
    fn begin(writer: &str) -> ActiveRun {
        locked(&ACTIVE_RUNS).insert(writer.to_owned());
        ActiveRun(writer.to_owned())
    }
}

impl Drop for ActiveRun {
    fn drop(&mut self) {
        locked(&ACTIVE_RUNS).remove(&self.0);
    }
}

/// Active runs of this process.
static ACTIVE_RUNS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

impl LockRecord {
    /// `None` if there is none, or it cannot be parsed.
    async fn read(bucket: &Bucket, key: &str) -> storage::Result<Option<Self>> {
        Ok(bucket.read_updated(key, META_LEN_MAX).await?.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// The owner of a lock, if it may still be active. An unreadable record has none.
    pub(crate) async fn find_owner(bucket: &Bucket, key: &str) -> storage::Result<Option<String>> {
        let record = LockRecord::read(bucket, key).await?;
        Ok(record.filter(LockRecord::is_alive).map(|record| record.writer))
    }

    /// Whether the owner may still be active.
    fn is_alive(&self) -> bool {
        if let Some((host, pid)) = host_and_pid(&self.writer)
            && host == ids::host()
        {
            return match pid == std::process::id() {
                true => locked(&ACTIVE_RUNS).contains(&self.writer),
                false => std::path::Path::new(&format!("/proc/{pid}")).exists(),
            };
        }
        let silent = UnixMillis::now().unsigned().saturating_sub(self.beat_ms);
        u128::from(silent) < (WORKING_EVERY * 3).as_millis()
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
    use eyrie_object_storage::testing::faults::FaultInjector;
    use futures::TryStreamExt;

    use super::*;
    use crate::ErrorKind;

    const KEY: &str = "one/eyrie/working.json";

    async fn take(bucket: &Bucket) -> Result<LockGuard, Unclaimed> {
        LockGuard::take(bucket, KEY, |writer| Error::new(ErrorKind::Exists, writer)).await
    }

    async fn names(bucket: &Bucket) -> Vec<String> {
        let all: Vec<_> = bucket.list("").try_collect().await.unwrap();
        all.into_iter().map(|entry| entry.key).collect()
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
                    match one.await.unwrap() {
                        Ok(claim) => won.push(claim),
                        Err(Unclaimed::Taken(_)) => {}
                        Err(Unclaimed::Store(error)) => panic!("{error}"),
                    }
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
            drop(take(&bucket).await.ok().unwrap());
            faults.restart_count();
            faults.kill_at(number);
            let second = take(&bucket).await;
            let killed = faults.is_dead();
            drop(second);
            faults.clear();
            take(&bucket).await.ok().expect("a claim").give_back().await.unwrap();
            assert_eq!(names(&bucket).await, Vec::<String>::new(), "call {number}");
            if !killed {
                assert!(number > 4, "only {number} calls");
                break;
            }
        }
    }
}
