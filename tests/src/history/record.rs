//! Clients and watchers that record all requests, responses and events.
//!
//! Half of the clients stay with one member, whatever becomes of it; the others go to the next one when a call fails. No call is
//! ever repeated: each asks once and notes what became of it. A pace for all together keeps the machine from being the limit.

mod client;
mod watcher;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_api::mvccpb;
use eyrie_api::pb::{self, kv_client::KvClient};
use prost::bytes::Bytes;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};

use self::client::Client;
use self::watcher::Watcher;
use super::holders::Holders;
use super::log::Pair;
use super::names::{FIRST_LARGE_VALUE, FIRST_SESSION_KEY, PREFIX, PREFIX_END, SESSION_PREFIX, key_of, name, value_of};
use super::op::{Key, Moment, Op, Value};
use super::watch::Stream;
use super::{End, History};
use crate::caller::retry;
use crate::load::{Rng, Wire};

/// Clients per member.
const CLIENTS_PER_MEMBER: usize = 10;
/// A client waits no longer for an answer; the fate is then unknown.
const CALL_LIMIT: Duration = Duration::from_millis(1500);
/// How long a request whose client has given up may still be under way in a cluster that is whole again.
const LAST_WAY: Duration = Duration::from_millis(400);
/// A client whose call failed rests.
const REST: Duration = Duration::from_millis(30);
/// What the watchers may still hear after the last write.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// While large values are written, one of so many is large. No transaction has two of them.
const VALUES_PER_LARGE_ONE: u64 = 100;

/// How the clients of a run behave.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    /// The seed of their choices.
    pub seed: u64,
    /// Watchers request progress notifications.
    pub asks_progress: bool,
    /// The TTL that holders of leases request.
    pub lease_ttl_secs: i64,
}

/// Clients and watchers at work.
pub struct Recorder {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<()>>,
    holders: Holders,
    runtime: tokio::runtime::Runtime,
    begun: Instant,
}

struct Shared {
    epoch: Instant,
    endpoints: Vec<String>,
    ops: Mutex<Vec<Op>>,
    streams: Mutex<BTreeMap<usize, Stream>>,
    values: AtomicU64,
    writes_large_values: AtomicBool,
    /// Large values whose write was acknowledged.
    large_values_written: AtomicU64,
    session_keys: Mutex<BTreeMap<Bytes, Key>>,
    stream_ids: AtomicU64,
    /// Writes end.
    resting: AtomicBool,
    /// All ends.
    over: AtomicBool,
    /// History is compacted in this run.
    compacting: AtomicBool,
    asks_progress: bool,
    newest: AtomicU64,
    answered: AtomicU64,
    /// Calls without an answer so far.
    open: AtomicU64,
    /// What no store of this load could have said: it can't even be read.
    broken: Mutex<Option<String>>,
}

impl Shared {
    fn now(&self) -> Moment {
        u64::try_from(self.epoch.elapsed().as_nanos()).unwrap_or(Moment::MAX)
    }

    fn next_value(&self) -> Value {
        let value = self.values.fetch_add(1, Ordering::Relaxed);
        let is_large = self.writes_large_values.load(Ordering::Relaxed) && value.is_multiple_of(VALUES_PER_LARGE_ONE);
        if is_large { FIRST_LARGE_VALUE + value } else { value }
    }

    /// The pair in an event. Of a session's key only the revisions and the version are checked.
    fn watched_pair(&self, kv: &mvccpb::KeyValue) -> Result<Pair> {
        if !kv.key.starts_with(SESSION_PREFIX) {
            return pair(kv);
        }
        let key = self.watched_key(&kv.key)?;
        Ok(Pair { key, value: 0, created: kv.create_revision, modified: kv.mod_revision, version: kv.version })
    }

    fn watched_key(&self, name: &[u8]) -> Result<Key> {
        if !name.starts_with(SESSION_PREFIX) {
            return key_of(name);
        }
        let mut keys = self.session_keys.lock().expect("no panic while it is held");
        let next = Key::try_from(usize::from(FIRST_SESSION_KEY) + keys.len()).context("too many keys of sessions")?;
        Ok(*keys.entry(Bytes::copy_from_slice(name)).or_insert(next))
    }

    fn broken(&self, what: String) {
        self.broken.lock().expect("no panic while it is held").get_or_insert(what);
    }

    fn seen(&self, revision: i64) {
        self.newest.fetch_max(revision as u64, Ordering::Relaxed);
    }
}

impl Recorder {
    /// Starts clients, watchers and holders of leases at each endpoint. They run in `runtime`, which is where they find the members.
    pub fn start(endpoints: Vec<String>, runtime: tokio::runtime::Runtime, workload: Workload) -> Recorder {
        let Workload { seed, asks_progress, lease_ttl_secs } = workload;
        let holders = Holders::start(endpoints.clone(), &runtime, lease_ttl_secs);
        let shared = Arc::new(Shared {
            epoch: Instant::now(),
            endpoints,
            ops: Mutex::default(),
            streams: Mutex::default(),
            values: AtomicU64::new(1),
            writes_large_values: AtomicBool::new(false),
            large_values_written: AtomicU64::new(0),
            session_keys: Mutex::default(),
            stream_ids: AtomicU64::new(0),
            resting: AtomicBool::new(false),
            over: AtomicBool::new(false),
            compacting: AtomicBool::new(false),
            asks_progress,
            newest: AtomicU64::new(1),
            answered: AtomicU64::new(0),
            open: AtomicU64::new(0),
            broken: Mutex::default(),
        });
        let mut tasks = Vec::new();
        let members = shared.endpoints.len();
        for client in 0..members * CLIENTS_PER_MEMBER {
            let one = Client {
                shared: shared.clone(),
                number: client,
                at: client % members,
                stays: (client / members).is_multiple_of(2),
                dice: Rng::new(seed ^ (client as u64 + 1) << 32),
                seen: BTreeMap::new(),
            };
            tasks.push(runtime.spawn(one.work()));
        }
        let watchers = (0..members).map(|at| (at, None, false)).chain([(0, None, true), (0, Some(1), true)]);
        for (at, key, roams) in watchers {
            let one = Watcher { shared: shared.clone(), at, key, roams, from: 2 };
            tasks.push(runtime.spawn(one.listen()));
        }
        Recorder { shared, tasks, holders, runtime, begun: Instant::now() }
    }

    /// Where the clients run.
    pub fn runtime(&self) -> &tokio::runtime::Runtime {
        &self.runtime
    }

    /// The clients that hold leases, locks and elections.
    pub fn holders(&self) -> &Holders {
        &self.holders
    }

    /// From now on some values have a mebibyte.
    pub fn write_large_values(&self) {
        self.shared.writes_large_values.store(true, Ordering::Relaxed);
    }

    /// Large values whose write was acknowledged so far.
    pub fn large_values_written(&self) -> u64 {
        self.shared.large_values_written.load(Ordering::Relaxed)
    }

    /// The newest revision that any client received.
    pub fn newest(&self) -> i64 {
        self.shared.newest.load(Ordering::Relaxed) as i64
    }

    /// Calls that were answered so far.
    pub fn answered(&self) -> u64 {
        self.shared.answered.load(Ordering::Relaxed)
    }

    /// From now on history is compacted: pairs before an event may be missing.
    pub fn compacting(&self) {
        self.shared.compacting.store(true, Ordering::Relaxed);
    }

    /// Ends the load, waits until the watchers at all members have received everything, and asks each of `members` what it holds.
    /// Returns the history and the answered calls per second.
    ///
    /// # Errors
    /// A watcher does not get there in time, or a member does not say what it holds.
    pub fn finish(mut self, members: Vec<String>) -> Result<(History, f64)> {
        let sessions = self.holders.finish(&self.runtime)?;
        let load = self.begun.elapsed();
        self.shared.resting.store(true, Ordering::Relaxed);
        let until = Instant::now() + DRAIN_LIMIT;
        while self.shared.open.load(Ordering::Relaxed) > 0 && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(10));
        }
        // What had no answer may still be on its way to the log; it comes before the reads below.
        std::thread::sleep(LAST_WAY);
        let rate = self.shared.answered.load(Ordering::Relaxed) as f64 / load.as_secs_f64();
        let ends = self.ends(members).context("what the members hold at the end");
        let newest = ends.as_ref().ok().and_then(|ends| ends.first()).map_or(1, |end| end.revision);
        let received = self.drained(newest);
        self.shared.over.store(true, Ordering::Relaxed);
        for task in self.tasks {
            self.runtime.block_on(async { tokio::time::timeout(DRAIN_LIMIT, task).await })??;
        }
        if let Some(broken) = self.shared.broken.lock().expect("no panic while it is held").take() {
            anyhow::bail!("{broken}");
        }
        received?;
        let ops = std::mem::take(&mut *self.shared.ops.lock().expect("no panic in a client"));
        let streams = std::mem::take(&mut *self.shared.streams.lock().expect("no panic in a watcher"));
        self.runtime.shutdown_timeout(Duration::from_secs(2));
        Ok((History { ops, streams: streams.into_values().collect(), ends: ends?, sessions }, rate))
    }

    /// Waits until all watchers of all keys have received `newest`.
    fn drained(&self, newest: i64) -> Result<()> {
        let end = Instant::now() + DRAIN_LIMIT;
        loop {
            let late: Vec<String> = {
                let streams = self.shared.streams.lock().expect("no panic in a watcher");
                let mut farthest: BTreeMap<&str, i64> = BTreeMap::new();
                for stream in streams.values().filter(|stream| stream.key.is_none()) {
                    let watcher = stream.name.split(" from ").next().unwrap_or_default();
                    let far = farthest.entry(watcher).or_default();
                    *far = (*far).max(stream.resumes_at() - 1);
                }
                let late = farthest.into_iter().filter(|(_, far)| *far < newest);
                late.map(|(name, far)| format!("{name} has received up to {far}")).collect()
            };
            if late.is_empty() {
                return Ok(());
            }
            ensure!(Instant::now() < end, "not complete: the newest revision is {newest}, but {}", late.join(", "));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn ends(&self, members: Vec<String>) -> Result<Vec<End>> {
        // This changes no revision, and follows the writes that a stalled member still has in its queue.
        for endpoint in &members {
            retry(DRAIN_LIMIT, || {
                let endpoint = endpoint.clone();
                let write = async move { anyhow::Ok(Wire::new(&endpoint)?.delete(b"none").await?) };
                self.runtime.block_on(self.runtime.spawn(write))?
            })?;
        }

        let mut ends = Vec::new();
        for endpoint in members {
            let asked = self.runtime.spawn(async move { end(&endpoint).await.with_context(|| endpoint) });
            ends.push(self.runtime.block_on(asked)??);
        }
        Ok(ends)
    }
}

/// What one member holds, read through the agreement; its digest covers the same revision.
async fn end(endpoint: &str) -> Result<End> {
    let channel = channel(endpoint)?;
    let mut kv = kv(&channel);
    let mut failure = None;
    for _ in 0..100 {
        let all = range(0, true, false, 0);
        match tokio::time::timeout(CALL_LIMIT, kv.range(all)).await {
            Ok(Ok(answer)) => {
                let answer = answer.into_inner();
                let revision = answer.header.context("a header")?.revision;
                let pairs = answer.kvs.iter().map(pair).collect::<Result<Vec<_>>>()?;
                let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel.clone());
                let hash = maintenance.hash_kv(pb::HashKvRequest { revision }).await?.into_inner();
                let digest = (hash.hash, hash.compact_revision);
                return Ok(End { member: endpoint.into(), revision, pairs, digest });
            }
            Ok(Err(status)) => failure = Some(status),
            Err(_) => failure = None,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err(failure.map_or_else(|| anyhow::anyhow!("no answer in time"), Into::into))
}

fn range(key: Key, all: bool, serializable: bool, revision: i64) -> pb::RangeRequest {
    let (key, range_end) = if all { (PREFIX.to_vec(), PREFIX_END.to_vec()) } else { (name(key).to_vec(), vec![]) };
    pb::RangeRequest { key: key.into(), range_end: range_end.into(), serializable, revision, ..Default::default() }
}

fn pair(kv: &mvccpb::KeyValue) -> Result<Pair> {
    Ok(Pair {
        key: key_of(&kv.key)?,
        value: value_of(&kv.value)?,
        created: kv.create_revision,
        modified: kv.mod_revision,
        version: kv.version,
    })
}

/// A connection to one member, made when first used, and made again when it breaks.
pub(super) fn channel(endpoint: &str) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))?;
    Ok(endpoint.connect_timeout(CALL_LIMIT).tcp_nodelay(true).connect_lazy())
}

fn kv(channel: &Channel) -> KvClient<Channel> {
    KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX)
}
