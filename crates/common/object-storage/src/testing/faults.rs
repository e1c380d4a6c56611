//! Fault injection for buckets, for tests.
//!
//! Each store call, part upload and completion of an upload has a number. A [`Fault`] is set for a number or an
//! [`Action`], or drawn at random from a seed. [`FaultInjector::kill_at`] simulates a crash: the call and all later
//! ones fail, and earlier effects remain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;

use crate::ErrorKind;
use crate::bucket::Bucket;
use crate::key::Key;
use crate::object_store::{ByteRange, CopySource, Entry, Listed, ObjectReader, ObjectStore, Parts, Stat, StoreId};
use crate::store_error::{Action, StoreError};

/// How many of the newest writes are missing in a stale listing.
const STALE_WRITES: usize = 3;
/// Names in one response to a listing, as in S3.
const PAGE_LEN: usize = 1000;

/// A fault that is injected into a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The store responds with 503 and does nothing.
    Busy,
    /// The store asks for fewer requests and does nothing.
    Throttled,
    /// The call has no effect and never returns.
    Silence,
    /// The body of a read ends midway with an error.
    Reset,
    /// The body of a read ends midway without an error.
    Truncated,
    /// The call takes effect, but its response is lost.
    LostAnswer,
    /// A listing omits the newest objects and contains deleted ones.
    StaleList,
    /// The session token has expired.
    Expired,
    /// The credentials don't permit this operation.
    Denied,
    /// A conditional write is rejected although the name is free.
    Refused,
    /// The store does not support conditional writes. Set it for all [`Action::Create`] calls.
    Unconditional,
    /// The object is locked and can't be deleted or replaced.
    Locked,
    /// No space is left.
    Full,
    /// The store reports that the object does not exist.
    Missing,
    /// A deletion is confirmed but has no effect.
    Ignored,
    /// The process dies before the call.
    Kill,
    /// The process dies after the call, before it receives the response.
    KillAfter,
}

impl Fault {
    /// Faults that let the call return.
    pub const ANSWERED: [Self; 10] = [
        Self::Busy,
        Self::Reset,
        Self::Truncated,
        Self::LostAnswer,
        Self::StaleList,
        Self::Expired,
        Self::Denied,
        Self::Refused,
        Self::Locked,
        Self::Full,
    ];
    /// Faults that end the process.
    pub const DEATHS: [Self; 2] = [Self::Kill, Self::KillAfter];
}

/// A recorded call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The operation.
    pub action: Action,
    /// The object's name, or the prefix of a listing.
    pub key: String,
}

/// Controls the faults of a bucket.
#[derive(Clone, Default)]
pub struct FaultInjector {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    calls: Vec<Call>,
    at: BTreeMap<usize, Fault>,
    on: Vec<(Action, Fault)>,
    /// Seed, and faults per thousand calls.
    chance: Option<(u64, u32)>,
    dead: bool,
    are_objects_locked: bool,
    newest: Vec<String>,
    deleted: Vec<Entry>,
    transfer_delay: Option<Duration>,
    listing_delay: Option<Duration>,
}

impl FaultInjector {
    /// Wraps a bucket and returns it with its fault injector.
    pub fn over(bucket: &Bucket) -> (Bucket, FaultInjector) {
        let faults = FaultInjector::default();
        let body = FaultBody { inner: bucket.shared.body.clone(), faults: faults.clone() };
        (bucket.with_body(Arc::new(body)), faults)
    }

    /// Injects a fault into the call with this number, counted from 1.
    pub fn at(&self, number: usize, fault: Fault) {
        self.state.lock().at.insert(number, fault);
    }

    /// Injects a fault into every call of this kind.
    pub fn on(&self, action: Action, fault: Fault) {
        self.state.lock().on.push((action, fault));
    }

    /// Simulates a crash before the call with this number.
    pub fn kill_at(&self, number: usize) {
        self.at(number, Fault::Kill);
    }

    /// Injects transient faults into `per_mille` of 1000 calls on average. The seed determines calls and faults.
    pub fn by_chance(&self, seed: u64, per_mille: u32) {
        self.state.lock().chance = Some((seed, per_mille));
    }

    /// Lets each read and each put take this long. With a paused clock, the elapsed time counts those in a row.
    pub fn delay_transfers(&self, delay: Duration) {
        self.state.lock().transfer_delay = Some(delay);
    }

    /// Lets each page of a listing take this long.
    pub fn delay_listings(&self, delay: Duration) {
        self.state.lock().listing_delay = Some(delay);
    }

    /// While objects are locked, as by a retention policy, an existing one can be neither replaced nor deleted.
    pub fn lock_objects(&self, are_locked: bool) {
        self.state.lock().are_objects_locked = are_locked;
    }

    /// Removes all faults and restarts a killed process.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        (state.at, state.on, state.chance, state.dead) = (BTreeMap::new(), Vec::new(), None, false);
    }

    /// Clears the recorded calls, so that numbers start at 1 again.
    pub fn restart_count(&self) {
        self.state.lock().calls.clear();
    }

    /// Number of recorded calls.
    pub fn calls(&self) -> usize {
        self.state.lock().calls.len()
    }

    /// The recorded calls.
    pub fn log(&self) -> Vec<Call> {
        self.state.lock().calls.clone()
    }

    /// Whether the process was killed.
    pub fn is_dead(&self) -> bool {
        self.state.lock().dead
    }

    /// Records a call and returns its fault, if any.
    fn meet(&self, action: Action, key: &str) -> Option<Fault> {
        let mut state = self.state.lock();
        state.calls.push(Call { action, key: key.to_owned() });
        let number = state.calls.len();
        let by_action = state.on.iter().find(|(on, _)| *on == action).map(|(_, fault)| *fault);
        let fault = if state.dead {
            Some(Fault::Kill)
        } else {
            state.at.get(&number).copied().or(by_action).or_else(|| chosen(state.chance, number as u64))
        };
        state.dead |= matches!(fault, Some(Fault::Kill | Fault::KillAfter));
        fault
    }

    /// Waits for the first page of a listing. The result waits for the further ones.
    async fn wait_for_pages<T: Send + 'static>(&self, listed: BoxStream<'static, T>) -> BoxStream<'static, T> {
        let delay = self.state.lock().listing_delay;
        let Some(delay) = delay else { return listed };
        tokio::time::sleep(delay).await;

        let delayed = listed.enumerate().then(move |(number, entry)| async move {
            if number > 0 && number.is_multiple_of(PAGE_LEN) {
                tokio::time::sleep(delay).await;
            }
            entry
        });
        delayed.boxed()
    }

    async fn wait_for_transfer(&self) {
        let delay = self.state.lock().transfer_delay;
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
    }

    fn wrote(&self, key: &Key) {
        let mut state = self.state.lock();
        state.newest.retain(|newer| newer != key.as_str());
        state.newest.push(key.as_str().to_owned());
        let surplus = state.newest.len().saturating_sub(STALE_WRITES);
        state.newest.drain(..surplus);
        state.deleted.retain(|entry| entry.key != key.as_str());
    }

    fn deleted(&self, key: &Key, stat: Option<Stat>) {
        if let Some(stat) = stat {
            self.state.lock().deleted.push(Entry { key: key.as_str().to_owned(), stat });
        }
    }
}

/// Draws a random transient fault for a call.
fn chosen(chance: Option<(u64, u32)>, number: u64) -> Option<Fault> {
    let (seed, per_mille) = chance?;
    let drawn = scramble(seed ^ scramble(number));
    (drawn % 1_000 < u64::from(per_mille)).then_some(match drawn / 1_000 % 5 {
        0 => Fault::Busy,
        1 => Fault::Reset,
        2 => Fault::Truncated,
        3 => Fault::LostAnswer,
        _ => Fault::StaleList,
    })
}

/// One step of SplitMix64, so that consecutive numbers give unrelated results.
fn scramble(number: u64) -> u64 {
    let mut x = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Applies a fault that prevents the call. Does nothing for all other faults.
async fn before(fault: Option<Fault>) -> Result<(), StoreError> {
    match fault {
        Some(Fault::Busy) => Err(StoreError::transient("SlowDown: reduce your request rate")),
        Some(Fault::Throttled) => Err(StoreError::throttled("SlowDown: reduce your request rate")),
        Some(Fault::Silence) => std::future::pending().await,
        Some(Fault::Expired) => Err(StoreError::permanent(ErrorKind::Expired, "ExpiredToken: the token has expired")),
        Some(Fault::Denied) => Err(StoreError::permanent(ErrorKind::Denied, "AccessDenied: access denied")),
        Some(Fault::Locked) => {
            Err(StoreError::permanent(ErrorKind::Locked, "AccessDenied: the object is under object lock"))
        }
        Some(Fault::Unconditional) => {
            Err(StoreError::permanent(ErrorKind::Unconditional, "NoSuchKey: there is no such key"))
        }
        Some(Fault::Full) => Err(StoreError::permanent(ErrorKind::Full, "QuotaExceeded: no room is left")),
        Some(Fault::Missing) => Err(StoreError::permanent(ErrorKind::NotFound, "NoSuchKey: there is no such object")),
        Some(Fault::Kill) => Err(killed()),
        _ => Ok(()),
    }
}

/// Applies a fault that occurs after the call took effect.
fn after(fault: Option<Fault>) -> Result<(), StoreError> {
    match fault {
        Some(Fault::LostAnswer) => Err(StoreError::transient("the connection was reset before the answer came")),
        Some(Fault::KillAfter) => Err(killed()),
        _ => Ok(()),
    }
}

fn killed() -> StoreError {
    StoreError::permanent(ErrorKind::Unavailable, "the process was killed")
}

/// A store with injected faults.
struct FaultBody {
    inner: Arc<dyn ObjectStore>,
    faults: FaultInjector,
}

impl FaultBody {
    async fn refuse_if_locked(&self, key: &Key) -> Result<(), StoreError> {
        let are_locked = self.faults.state.lock().are_objects_locked;
        before((are_locked && self.inner.stat(key).await?.is_some()).then_some(Fault::Locked)).await
    }
}

#[async_trait]
impl ObjectStore for FaultBody {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        let fault = self.faults.meet(Action::Read, key.as_str());
        before(fault).await?;
        self.faults.wait_for_transfer().await;
        let opened = self.inner.read(key, range).await?;
        after(fault)?;
        let half = range.within(opened.stat.len);
        let half = (half.end - half.start) / 2;
        Ok(match fault {
            Some(Fault::Reset) => ObjectReader { bytes: cut(opened.bytes, half, true), ..opened },
            Some(Fault::Truncated) => ObjectReader { bytes: cut(opened.bytes, half, false), ..opened },
            _ => opened,
        })
    }

    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        let fault = self.faults.meet(Action::Stat, key.as_str());
        before(fault).await?;
        let stat = self.inner.stat(key).await?;
        after(fault).map(|()| stat)
    }

    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError> {
        let fault = self.faults.meet(Action::Write, key.as_str());
        before(fault).await?;
        self.refuse_if_locked(key).await?;
        self.faults.wait_for_transfer().await;
        self.inner.put(key, bytes).await?;
        self.faults.wrote(key);
        after(fault)
    }

    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        let fault = self.faults.meet(Action::Create, key.as_str());
        before(fault).await?;
        self.refuse_if_locked(key).await?;
        if fault == Some(Fault::Refused) {
            return Ok(false);
        }
        let created = self.inner.create(key, bytes).await?;
        self.faults.wrote(key);
        after(fault).map(|()| created)
    }

    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        let fault = self.faults.meet(Action::Write, key.as_str());
        before(fault).await?;
        self.refuse_if_locked(key).await?;
        let inner = self.inner.write(key).await?;
        after(fault)?;
        Ok(Box::new(FaultParts { inner, key: key.clone(), faults: self.faults.clone() }) as Box<dyn Parts>)
    }

    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        let fault = self.faults.meet(Action::List, prefix);
        before(fault).await?;
        let listed = self.inner.list(prefix).await?;
        let listed = self.faults.wait_for_pages(listed).await;
        after(fault)?;
        Ok(match fault {
            Some(Fault::StaleList) => self.stale(listed, prefix),
            Some(Fault::Reset | Fault::Truncated) => {
                let broken = futures::stream::iter([Err(StoreError::transient("the listing broke off"))]);
                listed.take(1).chain(broken).boxed()
            }
            _ => listed,
        })
    }

    async fn folders(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        let fault = self.faults.meet(Action::List, prefix);
        before(fault).await?;
        let folders = self.inner.folders(prefix).await?;
        after(fault)?;
        Ok(folders)
    }

    async fn delete(&self, key: &Key) -> Result<(), StoreError> {
        let fault = self.faults.meet(Action::Delete, key.as_str());
        before(fault).await?;
        self.refuse_if_locked(key).await?;
        if fault == Some(Fault::Ignored) {
            return Ok(());
        }
        let stat = self.inner.stat(key).await?;
        self.inner.delete(key).await?;
        self.faults.deleted(key, stat);
        after(fault)
    }

    async fn copy(&self, from: CopySource<'_>, key: &Key) -> Result<bool, StoreError> {
        let fault = self.faults.meet(Action::Copy, key.as_str());
        before(fault).await?;
        let copied = self.inner.copy(from, key).await?;
        self.faults.wrote(key);
        after(fault).map(|()| copied)
    }

    fn is_always_conditional(&self) -> bool {
        let unconditional = (Action::Create, Fault::Unconditional);
        !self.faults.state.lock().on.contains(&unconditional) && self.inner.is_always_conditional()
    }

    fn part_len(&self) -> usize {
        self.inner.part_len()
    }

    fn cannot_hold(&self, key: &Key) -> Option<&'static str> {
        self.inner.cannot_hold(key)
    }

    fn is_tree(&self) -> bool {
        self.inner.is_tree()
    }

    fn store(&self) -> StoreId {
        self.inner.store()
    }
}

impl FaultBody {
    /// Returns the listing as it was some calls ago.
    fn stale(
        &self,
        listed: BoxStream<'static, Result<Listed, StoreError>>,
        prefix: &str,
    ) -> BoxStream<'static, Result<Listed, StoreError>> {
        let state = self.faults.state.lock();
        let newest = state.newest.clone();
        let deleted: Vec<_> = state.deleted.iter().filter(|entry| entry.key.starts_with(prefix)).cloned().collect();
        let fresh = listed.filter(move |item| {
            let is_new = matches!(item, Ok(Listed::Object(entry)) if newest.contains(&entry.key));
            std::future::ready(!is_new)
        });
        fresh.chain(futures::stream::iter(deleted.into_iter().map(|entry| Ok(Listed::Object(entry))))).boxed()
    }
}

/// Returns the first `keep` bytes, followed by an error or a premature end.
fn cut(
    bytes: BoxStream<'static, Result<Bytes, StoreError>>,
    keep: u64,
    reset: bool,
) -> BoxStream<'static, Result<Bytes, StoreError>> {
    let kept = bytes.scan(keep, |left, piece| {
        let piece = piece.map(|mut piece| {
            piece.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= piece.len() as u64;
            piece
        });
        std::future::ready(match &piece {
            Ok(piece) if piece.is_empty() => None,
            _ => Some(piece),
        })
    });
    let end = reset.then(|| Err(StoreError::transient("the connection was reset in the middle of the body")));
    kept.chain(futures::stream::iter(end)).boxed()
}

struct FaultParts {
    inner: Box<dyn Parts>,
    key: Key,
    faults: FaultInjector,
}

#[async_trait]
impl Parts for FaultParts {
    async fn push(&mut self, part: Bytes) -> Result<(), StoreError> {
        let fault = self.faults.meet(Action::Write, self.key.as_str());
        before(fault).await?;
        self.inner.push(part).await?;
        after(fault)
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        let fault = self.faults.meet(Action::Write, self.key.as_str());
        before(fault).await?;
        self.inner.finish().await?;
        self.faults.wrote(&self.key);
        after(fault)
    }

    async fn abort(&mut self) -> Result<(), StoreError> {
        // A killed process can't abort its upload.
        let fault = self.faults.meet(Action::Write, self.key.as_str());
        before(fault).await?;
        self.inner.abort().await
    }
}
