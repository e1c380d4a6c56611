//! Batched reads of a busy etcd: every revision is received once, complete, in order, and as written.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use eyrie_api::pb::lease_client::LeaseClient;
use eyrie_api::pb::request_op::Request;
use eyrie_api::pb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RequestOp, ResponseHeader, TxnRequest,
};
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::config::SourceConfig;
use eyrie_archive::{Error, ErrorKind};
use eyrie_capture::watch::{BatchSettings, ChangeStream, ResumePoint, SourceEvent};
use eyrie_source::etcd::Source;
use eyrie_state::{ClusterId, Revision};
use eyrie_test_support::assert_says;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};

use crate::common::Etcd;

const WRITERS: u64 = 12;
/// Keys per writer, and the most changes in one revision, as limited by etcd.
const KEYS: u64 = 128;

type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// What the clients have written.
#[derive(Default)]
struct Ledger {
    revisions: Mutex<BTreeMap<i64, Changes>>,
    /// Keys deleted by lease expiry, with the revisions between which it happened: the response does not contain the
    /// exact one.
    went: Mutex<Vec<(i64, i64, Vec<u8>)>>,
}

impl Ledger {
    fn write(&self, header: Option<ResponseHeader>, changes: Changes) {
        self.revisions.lock().unwrap().insert(header.unwrap().revision, changes);
    }

    /// Checks that `heard` is what was written after `from`, without a gap.
    fn check(&self, heard: &[RevisionChanges], from: i64, who: &str) {
        let written = self.revisions.lock().unwrap();
        let mut went = self.went.lock().unwrap().clone();
        for (revised, expected) in heard.iter().zip(from + 1..) {
            let revision = revised.revision.0;
            assert_eq!(revision, expected, "{who}: a revision is missing, or came twice");
            let of = |event: &Event| (event.key().to_vec(), event.value().map(|value| value.to_vec()));
            let changes: Changes = revised.events.iter().map(of).collect();
            match written.get(&revision) {
                Some(known) => assert_eq!(&changes, known, "{who}: revision {revision}"),
                None => {
                    let fits = |(after, to, key): &(i64, i64, Vec<u8>)| {
                        *after < revision && revision <= *to && changes == [(key.clone(), None)]
                    };
                    let at = went.iter().position(fits);
                    let at = at.unwrap_or_else(|| panic!("{who}: nobody wrote revision {revision}: {changes:?}"));
                    went.swap_remove(at);
                }
            }
        }
    }

    fn len(&self) -> usize {
        self.revisions.lock().unwrap().len()
    }
}

/// Writes until it is stopped; can be paused.
struct Writer {
    kv: eyrie_api::pb::kv_client::KvClient<Channel>,
    leases: LeaseClient<Channel>,
    ledger: Arc<Ledger>,
    name: u64,
    live: BTreeMap<Vec<u8>, u64>,
    dice: u64,
    count: u64,
}

impl Writer {
    fn roll(&mut self, sides: u64) -> u64 {
        self.dice ^= self.dice << 13;
        self.dice ^= self.dice >> 7;
        self.dice ^= self.dice << 17;
        self.dice % sides
    }

    fn key(&self, n: u64) -> Vec<u8> {
        format!("writer-{:04}/{n:03}", self.name).into_bytes()
    }

    fn value(&mut self) -> Vec<u8> {
        self.count += 1;
        let mut value = format!("{}-{}-", self.name, self.count).into_bytes();
        value.resize(value.len() + self.roll(300) as usize, b'.');
        value
    }

    async fn step(&mut self) {
        match self.roll(20) {
            0..14 => self.put().await,
            14..16 => self.txn().await,
            16..18 => self.delete().await,
            18 => self.clear().await,
            _ => self.lease().await,
        }
    }

    async fn put(&mut self) {
        let n = self.roll(KEYS);
        let key = self.key(n);
        let value = self.value();
        let put = PutRequest { key: key.clone().into(), value: value.clone().into(), ..PutRequest::default() };
        let answer = self.kv.put(put).await.unwrap().into_inner();
        self.live.insert(key.clone(), 0);
        self.ledger.write(answer.header, vec![(key, Some(value))]);
    }

    /// Writes many keys in one revision, and deletes some.
    async fn txn(&mut self) {
        let mut success = Vec::new();
        let mut changes = Vec::new();
        let keys = if self.roll(10) == 0 { KEYS } else { 2 + self.roll(30) };
        for n in 0..keys {
            let key = self.key(n);
            let op = if self.live.contains_key(&key) && self.roll(3) == 0 {
                self.live.remove(&key);
                changes.push((key.clone(), None));
                Request::RequestDeleteRange(DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() })
            } else {
                let value = self.value();
                self.live.insert(key.clone(), 0);
                changes.push((key.clone(), Some(value.clone())));
                Request::RequestPut(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
            };
            success.push(RequestOp { request: Some(op) });
        }
        let answer = self.kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap().into_inner();
        self.ledger.write(answer.header, changes);
    }

    async fn delete(&mut self) {
        let Some(key) = self.live.keys().next().cloned() else { return };
        let request = DeleteRangeRequest { key: key.clone().into(), ..DeleteRangeRequest::default() };
        let answer = self.kv.delete_range(request).await.unwrap().into_inner();
        self.live.remove(&key);
        self.ledger.write(answer.header, vec![(key, None)]);
    }

    /// Deletes all keys in one revision, if there are any.
    async fn clear(&mut self) {
        let key = format!("writer-{:04}/", self.name);
        let end = format!("writer-{:04}0", self.name);
        let request = DeleteRangeRequest { key: key.into(), range_end: end.into(), ..DeleteRangeRequest::default() };
        let answer = self.kv.delete_range(request).await.unwrap().into_inner();
        let gone: Changes = std::mem::take(&mut self.live).into_keys().map(|key| (key, None)).collect();
        if !gone.is_empty() {
            self.ledger.write(answer.header, gone);
        }
    }

    /// Writes a key with a lease that expires.
    async fn lease(&mut self) {
        let granted = self.leases.lease_grant(LeaseGrantRequest { ttl: 100, id: 0 }).await.unwrap().into_inner();
        let key = format!("leased-{:04}", self.name).into_bytes();
        let value = self.value();
        let lease = granted.id;
        let put = PutRequest { key: key.clone().into(), value: value.clone().into(), lease, ..PutRequest::default() };
        let header = self.kv.put(put).await.unwrap().into_inner().header;
        let after = header.as_ref().unwrap().revision;
        self.ledger.write(header, vec![(key.clone(), Some(value))]);
        let revoked = self.leases.lease_revoke(LeaseRevokeRequest { id: lease }).await.unwrap().into_inner();
        self.ledger.went.lock().unwrap().push((after, revoked.header.unwrap().revision, key));
    }
}

/// All running writers.
struct Crowd {
    ledger: Arc<Ledger>,
    stop: Arc<AtomicBool>,
    rest: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Crowd {
    /// Starts writers; each `number` has its own keys.
    async fn start(etcd: &Etcd, number: u64) -> Self {
        let ledger = Arc::new(Ledger::default());
        let stop = Arc::new(AtomicBool::new(false));
        let rest = Arc::new(AtomicBool::new(false));
        let mut tasks = Vec::new();
        let channel = Endpoint::from_shared(etcd.endpoint.clone()).unwrap().connect().await.unwrap();
        for name in (0..WRITERS).map(|name| number * WRITERS + name) {
            let mut writer = Writer {
                kv: etcd.kv.clone(),
                leases: LeaseClient::new(channel.clone()),
                ledger: ledger.clone(),
                name,
                live: BTreeMap::new(),
                dice: 0x9e37_79b9_7f4a_7c15 ^ (name + 1),
                count: 0,
            };
            let stop = stop.clone();
            let rest = rest.clone();
            tasks.push(tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    if rest.load(Ordering::Relaxed) {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    writer.step().await;
                }
            }));
        }
        Self { ledger, stop, rest, tasks }
    }

    /// Reduces the load from some thousand changes a second to a few, for a second and until the condition holds.
    async fn rest_until(&self, what: &str, is_reached: impl Fn() -> bool) {
        self.rest.store(true, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs(1)).await;
        until(what, is_reached).await;
        self.rest.store(false, Ordering::Relaxed);
    }

    async fn stop(self) -> Arc<Ledger> {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.ledger
    }
}

/// What a watch received: revisions, the number of batched reads, and the error if it ended early.
type ReadResult = (Vec<RevisionChanges>, u64, Option<Error>);

/// A client of the change stream.
struct Listener {
    task: JoinHandle<ReadResult>,
    heard_to: Arc<AtomicI64>,
    batches: Arc<AtomicU64>,
}

impl Listener {
    fn heard_to(&self) -> i64 {
        self.heard_to.load(Ordering::Relaxed)
    }

    /// Waits until it has made so many batched reads, or has ended.
    async fn wait_for_batches(&self, count: u64, who: &str) {
        let is_reached = || self.batches.load(Ordering::Relaxed) >= count || self.task.is_finished();
        until(&format!("{who}: {count} batches"), is_reached).await;
    }

    async fn told(self, who: &str) -> ReadResult {
        tokio::time::timeout(Duration::from_secs(60), self.task).await.expect(who).unwrap()
    }
}

/// Receives events up to revision `to`, or until the stream fails.
fn listen(mut follow: ChangeStream, to: tokio::sync::watch::Receiver<i64>) -> Listener {
    let heard_to = Arc::new(AtomicI64::new(0));
    let batches = Arc::new(AtomicU64::new(0));
    let told = heard_to.clone();
    let counted = batches.clone();
    let task = tokio::spawn(async move {
        let mut heard: Vec<RevisionChanges> = Vec::new();
        loop {
            counted.store(follow.batches(), Ordering::Relaxed);
            let goal = *to.borrow();
            if goal > 0 && heard.last().is_some_and(|revised| revised.revision.0 >= goal) {
                return (heard, follow.batches(), None);
            }
            match tokio::time::timeout(Duration::from_millis(500), follow.next()).await {
                Ok(Ok(SourceEvent::Revisions(revisions))) => {
                    heard.extend(revisions);
                    told.store(heard.last().map_or(0, |revised| revised.revision.0), Ordering::Relaxed);
                }
                Ok(Ok(_)) | Err(_) => {}
                Ok(Err(why)) => return (heard, follow.batches(), Some(why)),
            }
        }
    });
    Listener { task, heard_to, batches }
}

async fn until(what: &str, is_reached: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_reached() {
        assert!(began.elapsed() < Duration::from_secs(120), "{what}: not in time");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The seconds that the writers need for a thousand revisions, rounded up.
async fn measure_slowdown(etcd: &Etcd) -> u64 {
    let crowd = Crowd::start(etcd, 0).await;
    let began = Instant::now();
    until("a thousand revisions", || crowd.ledger.len() >= 1000).await;
    crowd.stop().await;
    began.elapsed().as_secs() + 1
}

async fn source(endpoint: &str) -> Source {
    let endpoints = endpoint.split(',').map(str::to_owned).collect();
    let config = SourceConfig { endpoints, ..SourceConfig::default() };
    Source::connect(&config).await.unwrap()
}

/// The store's current revision.
async fn now(etcd: &mut Etcd) -> ResumePoint {
    let answer = etcd.kv.put(PutRequest { key: "now".into(), ..PutRequest::default() }).await.unwrap().into_inner();
    let header = answer.header.unwrap();
    ResumePoint { cluster: ClusterId(header.cluster_id), revision: Revision(header.revision), digest: None }
}

/// Like `now`, but with the writer of that revision recorded in the ledger.
async fn marked(etcd: &mut Etcd, ledger: &Ledger) -> ResumePoint {
    let now = now(etcd).await;
    let header = ResponseHeader { revision: now.revision.0, ..ResponseHeader::default() };
    ledger.write(Some(header), vec![(b"now".to_vec(), Some(Vec::new()))]);
    now
}

fn batches(every_ms: u64, revisions_per_watch: i64) -> BatchSettings {
    let every = Duration::from_millis(every_ms);
    let rest = Duration::from_millis(300);
    BatchSettings { busy_rate: 250, busy_windows: 1, every, revisions_per_watch, rest }
}

/// Proxies connections to `endpoint`, and resets all of them periodically.
async fn relay(endpoint: &str) -> String {
    let to = endpoint.trim_start_matches("http://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (cut, _) = tokio::sync::broadcast::channel::<()>(1);
    let cuts = cut.clone();
    tokio::spawn(async move {
        for ms in [900u64, 350, 1700, 620, 90, 1300].into_iter().cycle() {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            let _ = cuts.send(());
        }
    });
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let to = to.clone();
            let mut cut = cut.subscribe();
            tokio::spawn(async move {
                let mut far = TcpStream::connect(to).await.unwrap();
                tokio::select! {
                    _ = copy_bidirectional(&mut near, &mut far) => {}
                    _ = cut.recv() => {}
                }
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_reads_how_receives_the_same() {
    let mut etcd = Etcd::start().await;
    // batched reads need a rate of writes, so their settings follow the rate of this machine
    let slowdown = measure_slowdown(&etcd).await;
    let short = BatchSettings { busy_rate: 250 / slowdown, ..batches(50 * slowdown, 40) };
    let long = BatchSettings { busy_rate: 150 / slowdown, ..batches(700 * slowdown, 1000) };
    let anchor = now(&mut etcd).await;
    let broken = relay(&etcd.endpoint).await;
    let ways = [
        ("listening", &etcd.endpoint, None, 0),
        ("short lanes", &etcd.endpoint, Some(short.clone()), 10),
        ("whole lanes", &etcd.endpoint, Some(long), 2),
        ("a line that breaks", &broken, Some(short), 3),
    ];
    let (tell, goal) = tokio::sync::watch::channel(0);
    let mut listeners = Vec::new();
    for (who, endpoint, batches, at_least) in ways {
        let follow = ChangeStream::follow(&source(endpoint).await, anchor.clone(), batches);
        listeners.push((who, at_least, listen(follow, goal.clone())));
    }
    let crowd = Crowd::start(&etcd, 1).await;
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_secs(4)).await;
        for (who, at_least, listener) in &listeners {
            listener.wait_for_batches(*at_least, who).await;
        }
        // low load: the stream returns to a live watch, and catches up
        let busy_to = marked(&mut etcd, &crowd.ledger).await.revision.0;
        let have_caught_up = || listeners.iter().all(|(_, _, listener)| listener.heard_to() >= busy_to);
        crowd.rest_until("all streams catch up", have_caught_up).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let ledger = crowd.stop().await;
    let last = marked(&mut etcd, &ledger).await.revision.0;
    tell.send(last).unwrap();
    println!("{} calls, {last} revisions", ledger.len());
    for (who, at_least, listener) in listeners {
        let (heard, batches, end) = listener.told(who).await;
        println!("{who}: {} revisions, {batches} batches", heard.len());
        assert!(end.is_none(), "{who}: {end:?}");
        ledger.check(&heard, anchor.revision.0, who);
        assert_eq!(heard.last().unwrap().revision.0, last, "{who}");
        assert!(batches >= at_least, "{who}: {batches} batches of at least {at_least}");
    }
}

/// Members are killed and restarted during reads, and the leader changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_die_while_they_are_read_cost_no_revision() {
    for members in [1, 3] {
        let mut cluster = Etcd::cluster(members).await;
        let anchor = now(&mut cluster[0]).await;
        let endpoints: Vec<String> = cluster.iter().map(|etcd| etcd.endpoint.clone()).collect();
        let (tell, goal) = tokio::sync::watch::channel(0);
        let all = source(&endpoints.join(",")).await;
        // also a slow machine writes enough for batched reads
        let busy = BatchSettings { busy_rate: 20, ..batches(60, 10) };
        let listener = listen(ChangeStream::follow(&all, anchor.clone(), Some(busy)), goal.clone());
        let stop = Arc::new(AtomicBool::new(false));
        let mut writers = Vec::new();
        for n in 0..WRITERS {
            let mut kv = cluster[n as usize % members].kv.clone();
            let stop = stop.clone();
            writers.push(tokio::spawn(async move {
                for value in 0u64.. {
                    let key = format!("key-{n}").into();
                    let value = value.to_string().into();
                    // the outcome of failed requests is only known to the store
                    let put = kv.put(PutRequest { key, value, ..PutRequest::default() });
                    let put = tokio::time::timeout(Duration::from_secs(2), put).await;
                    if !matches!(put, Ok(Ok(_))) {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                }
            }));
        }
        for round in 0..2 {
            tokio::time::sleep(Duration::from_millis(1100 + 170 * round)).await;
            listener.wait_for_batches(2 * (round + 1), "a listener").await;
            let at = round as usize % members;
            cluster[at].kill();
            tokio::time::sleep(Duration::from_millis(300)).await;
            cluster[at].start_again().await;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.unwrap();
        }
        cluster[0].ready().await;
        let last = now(&mut cluster[0]).await.revision.0;
        tell.send(last).unwrap();
        let (heard, count, end) = listener.told("a listener").await;
        println!("{members} members: {} revisions, {count} batches", heard.len());
        assert!(end.is_none() && count >= 4, "{count} batches, {end:?}");
        // a live watch is the reference for the store's history
        let listener = listen(ChangeStream::follow(&all, anchor.clone(), None), goal.clone());
        let (told, ..) = listener.told("a listener").await;
        // A write that timed out may have been applied after `last`, so either stream may have received more.
        for (heard, who) in [(&heard, "in batches"), (&told, "by listening")] {
            let revisions = heard.iter().map(|revised| revised.revision.0);
            let hole = (anchor.revision.0 + 1..).zip(revisions).find(|(due, came)| due != came);
            assert_eq!(hole, None, "{who}, {members} members: the revision that was due, and the one that came");
            assert!(heard.last().is_some_and(|newest| newest.revision.0 >= last), "{who}: it ends before {last}");
        }
        for (heard, told) in heard.iter().zip(&told) {
            assert_eq!((heard.revision, &heard.events), (told.revision, &told.events));
        }
    }
}

/// Compaction near and ahead of the reader: revisions are complete, and a loss is reported.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_compacted_is_never_handed_out_in_part() {
    let rounds = if std::env::var_os("EYRIE_LONG").is_some() { 40 } else { 2 };
    let busy = BatchSettings { busy_rate: 20, ..batches(100, 40) };
    let mut breaks = 0;
    for round in 0..rounds {
        let mut etcd = Etcd::start().await;
        let anchor = now(&mut etcd).await;
        let (tell, goal) = tokio::sync::watch::channel(0);
        let follow = ChangeStream::follow(&source(&etcd.endpoint).await, anchor.clone(), Some(busy.clone()));
        let listener = listen(follow, goal.clone());
        let crowd = Crowd::start(&etcd, round).await;
        tokio::time::sleep(Duration::from_millis(1500)).await;
        listener.wait_for_batches(1, "a listener").await;
        // closer and closer to the latest revision, and finally at it
        for behind in [3000, 900, 300, 100, 30, 0, 0, 0] {
            let to = marked(&mut etcd, &crowd.ledger).await.revision.0;
            if to > behind + 1 {
                let request = eyrie_api::pb::CompactionRequest { revision: to - behind, physical: false };
                // an error because the revision is already compacted is expected
                let _ = etcd.kv.compact(request).await;
            }
            tokio::time::sleep(Duration::from_millis(130)).await;
        }
        let ledger = crowd.stop().await;
        let to = marked(&mut etcd, &ledger).await;
        tell.send(to.revision.0).unwrap();
        let (heard, count, end) = listener.told("a listener").await;
        println!("round {round}: {} of {} revisions, {count} batches, {end:?}", heard.len(), to.revision.0);
        ledger.check(&heard, anchor.revision.0, "beside compaction");
        assert!(count > 0, "round {round}: nothing was read in batches");
        match end {
            None => assert_eq!(heard.last().unwrap().revision, to.revision),
            Some(error) if error.kind == ErrorKind::HistoryCompacted => {
                let last = heard.last().unwrap().revision;
                assert_says!(error.cause, "last_read_revision_is_named", last);
                breaks += 1;
            }
            Some(other) => panic!("round {round}: {other}"),
        }
        // a stream that starts after the compaction must not use batched reads, since this store does not retain its
        // history
        let (tell, goal) = tokio::sync::watch::channel(0);
        let follow = ChangeStream::follow(&source(&etcd.endpoint).await, to.clone(), Some(busy.clone()));
        let listener = listen(follow, goal.clone());
        let crowd = Crowd::start(&etcd, round + 100).await;
        tokio::time::sleep(Duration::from_millis(1000)).await;
        let ledger = crowd.stop().await;
        let last = marked(&mut etcd, &ledger).await.revision.0;
        tell.send(last).unwrap();
        let (heard, count, end) = listener.told("a listener").await;
        assert!(count == 0 && end.is_none(), "{count} batches, {end:?}");
        ledger.check(&heard, to.revision.0, "behind compaction");
    }
    println!("{breaks} of {rounds} readers were overtaken");
}
