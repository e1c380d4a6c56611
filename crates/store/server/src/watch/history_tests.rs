//! Compares what many watchers receive with the list of all changes.
//!
//! Random writes and compactions, watchers with random filters and start revisions on several threads, and event
//! buffers that are much too small: every watcher must receive exactly its part of the list, in order, once, with
//! complete revisions, and continue after a compaction that overtook it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use eyrie_api::{mvccpb, pb};
use eyrie_state::watch::{Filters, WatchFilter};
use eyrie_state::{Command, DeleteRange, KeyRange, Op, Revision};
use parking_lot::Mutex;
use tokio_stream::StreamExt;

use crate::convert;
use crate::watch::fake::{Fake, put};
use crate::watch::hub::Bounds;
use crate::watch::service::WatchService;
use crate::watch::stream::WatchSettings;

const KEYS: u64 = 24;
const REVISIONS: i64 = 1500;
const STREAMS: u64 = 60;
const TIME: Duration = Duration::from_secs(120);

/// The random number generator SplitMix64.
struct Rng(u64);

impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % n
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn key(&mut self) -> String {
        format!("k{:02}", self.below(KEYS))
    }
}

/// A change, with the previous value.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Change {
    revision: i64,
    delete: bool,
    key: Bytes,
    value: Bytes,
    before: Option<Bytes>,
}

#[derive(Default)]
struct History {
    /// All changes, in order.
    changes: Vec<Change>,
    /// The highest compacted revision.
    compacted: i64,
    done: bool,
}

fn write(fake: &Fake, history: &Mutex<History>, seed: u64) {
    let mut rng = Rng(seed);
    let mut values = std::collections::BTreeMap::<Bytes, Bytes>::new();
    while fake.revision_now().0 < REVISIONS {
        let command = match rng.below(10) {
            0..6 => Command::Put(put(&rng.key(), &format!("v{}", rng.below(1000)))),
            6 => {
                let keys = KeyRange::One(rng.key().into());
                Command::DeleteRange(DeleteRange { keys, prev_kv: false })
            }
            7 => {
                let first = rng.below(KEYS);
                let keys = KeyRange::Span(format!("k{first:02}").into(), format!("k{:02}", first + 5).into());
                Command::DeleteRange(DeleteRange { keys, prev_kv: false })
            }
            _ => {
                let first = rng.below(KEYS);
                let op = |n: u64| Op::Put(put(&format!("k{:02}", (first + n) % KEYS), &format!("t{n}")));
                Command::Txn(eyrie_state::Txn { success: (0..=rng.below(6)).map(op).collect(), ..Default::default() })
            }
        };
        let applied = fake.apply(command);
        let mut all = history.lock();
        for event in applied.events {
            let before = values.get(&event.kv.key).cloned();
            match event.delete {
                true => values.remove(&event.kv.key),
                false => values.insert(event.kv.key.clone(), event.kv.value.clone()),
            };
            let key = event.kv.key;
            let value = event.kv.value;
            all.changes.push(Change { revision: applied.revision.0, delete: event.delete, key, value, before });
        }
        drop(all);
        if rng.one_in(150) {
            let now = fake.revision_now().0;
            let target = now - rng.below(200).min(now as u64 - 1) as i64;
            let mut all = history.lock();
            if target > all.compacted {
                all.compacted = target;
                drop(all);
                fake.compact(Revision(target));
            }
        }
        if rng.one_in(20) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    history.lock().done = true;
}

/// A watcher of a stream, and what it has received.
struct TestWatcher {
    request: pb::WatchCreateRequest,
    filter: WatchFilter,
    /// All matching changes from this revision on are expected; set by the response to the create request.
    from: i64,
    seen: Vec<Change>,
    /// Ranges that a compaction removed before they were sent: not expected.
    skipped: Vec<(i64, i64)>,
    last_was_fragment: bool,
}

impl TestWatcher {
    fn random(rng: &mut Rng, now: i64, watch_id: i64) -> Self {
        let key = Bytes::from(rng.key());
        let range_end = match rng.below(5) {
            0 => Bytes::new(),
            1 => Bytes::from_static(&[0]),
            2 => Bytes::from_static(b"l"),
            _ => Bytes::from(format!("k{:02}", rng.below(KEYS) + 10)),
        };
        let key = if rng.one_in(3) { Bytes::from_static(b"k") } else { key };
        let filters = match rng.below(6) {
            0 => vec![0],
            1 => vec![1],
            _ => vec![],
        };
        let start_revision = match rng.below(4) {
            0 => 0,
            1 => now + rng.below(20) as i64,
            _ => 1 + rng.below(now as u64) as i64,
        };
        let range_end = if !range_end.is_empty() && range_end[..] != [0] && range_end <= key {
            Bytes::from_static(b"l")
        } else {
            range_end
        };
        let request = pb::WatchCreateRequest {
            prev_kv: rng.one_in(3),
            fragment: rng.one_in(4),
            progress_notify: rng.one_in(3),
            key: key.clone(),
            range_end: range_end.clone(),
            start_revision,
            filters: filters.clone(),
            watch_id,
        };
        let filters = Filters { no_put: filters.contains(&0), no_delete: filters.contains(&1) };
        let filter = WatchFilter::new(convert::key_range(key, range_end), filters, request.prev_kv).unwrap();
        Self { request, filter, from: 0, seen: Vec::new(), skipped: Vec::new(), last_was_fragment: false }
    }

    fn receive(&mut self, response: pb::WatchResponse) {
        let header = response.header.unwrap().revision;
        if response.created {
            assert!(!response.canceled, "{response:?}");
            if self.from == 0 {
                self.from = if self.request.start_revision == 0 { header + 1 } else { self.request.start_revision };
            }
            return;
        }
        let mut first = true;
        for event in response.events {
            let change = self.change(event);
            assert!(change.revision <= header);
            if let Some(last) = self.seen.last() {
                assert!(change.revision >= last.revision, "{change:?} after {last:?}");
                // A revision is never split, unless fragments are enabled.
                assert!(!first || self.last_was_fragment || change.revision > last.revision, "torn at {change:?}");
            }
            first = false;
            self.seen.push(change);
        }
        self.last_was_fragment = response.fragment;
    }

    fn change(&self, event: mvccpb::Event) -> Change {
        let kv = event.kv.unwrap();
        Change {
            revision: kv.mod_revision,
            delete: event.r#type == 1,
            key: kv.key,
            value: kv.value,
            before: event.prev_kv.map(|prev| prev.value),
        }
    }

    /// What it must have received by now.
    fn expected(&self, all: &[Change]) -> Vec<Change> {
        let skipped = |revision: i64| self.skipped.iter().any(|(after, to)| *after < revision && revision < *to);
        let mut expected = Vec::new();
        for change in all.iter().filter(|change| change.revision >= self.from) {
            if self.filter.wants(&change.key, change.delete) && !skipped(change.revision) {
                expected.push(change.clone());
            }
        }
        expected
    }

    fn check(&self, all: &[Change], compacted: i64) {
        let expected = self.expected(all);
        assert_eq!(self.seen.len(), expected.len(), "{:?} from {}", self.request, self.from);
        for (seen, expected) in self.seen.iter().zip(&expected) {
            let Change { revision, before, .. } = seen;
            let before_is_right = match (self.request.prev_kv, before) {
                (false, None) => true,
                (true, Some(_)) => *before == expected.before,
                (true, None) => expected.before.is_none() || *revision <= compacted,
                (false, Some(_)) => false,
            };
            assert!(before_is_right, "{seen:?} is not {expected:?}");
            assert_eq!(Change { before: None, ..seen.clone() }, Change { before: None, ..expected.clone() });
        }
    }
}

/// Runs a stream with a few watchers that reads at random times, until all watchers have received everything.
async fn read(fake: Fake, history: Arc<Mutex<History>>, seed: u64) -> usize {
    let mut rng = Rng(seed);
    let settings = WatchSettings { progress_interval: Duration::from_millis(100), fragment_bytes: 300 };
    let service = WatchService::new(fake.hub.clone(), fake.clone(), settings);
    tokio::time::sleep(Duration::from_millis(rng.below(400))).await;
    let mut stream = service.inside();
    let mut watchers = Vec::new();
    for number in 0..=rng.below(6) {
        let watcher = TestWatcher::random(&mut rng, fake.revision_now().0, number as i64 + 1);
        stream.create(watcher.request.clone());
        watchers.push(watcher);
    }
    let slow = rng.one_in(3);
    let begun = Instant::now();
    let mut resumed = 0;
    loop {
        if slow && rng.one_in(3) {
            tokio::time::sleep(Duration::from_millis(rng.below(40))).await;
        }
        let response = match tokio::time::timeout(Duration::from_millis(50), stream.next()).await {
            Ok(response) => response.expect("the stream continues").expect("no error").into_message(),
            Err(_) => {
                let history = history.lock();
                let finished = |w: &TestWatcher| w.from > 0 && w.seen.len() >= w.expected(&history.changes).len();
                if history.done && watchers.iter().all(finished) {
                    break;
                }
                assert!(begun.elapsed() < TIME, "seed {seed}: a watcher waits in vain");
                continue;
            }
        };
        assert!(begun.elapsed() < TIME, "seed {seed}: no end");
        let watcher = &mut watchers[response.watch_id as usize - 1];
        if !response.canceled {
            watcher.receive(response);
            continue;
        }
        // Overtaken by a compaction: continue at the oldest revision.
        let oldest = response.compact_revision;
        let last = watcher.seen.last().map_or(0, |change| change.revision);
        assert!(oldest > last.max(watcher.from) && response.header.unwrap().revision == 0, "seed {seed}: {response:?}");
        watcher.skipped.push((last.max(watcher.from - 1), oldest));
        let again = pb::WatchCreateRequest { start_revision: oldest, ..watcher.request.clone() };
        stream.create(again);
        resumed += 1;
    }
    let history = history.lock();
    for watcher in &watchers {
        watcher.check(&history.changes, history.compacted);
    }
    resumed
}

#[test]
fn every_watcher_receives_all_its_events_once_in_order() {
    let mut resumed = 0;
    for seed in 1..=3 {
        let fake = Fake::with_bounds(Bounds { bytes: 4000, revisions: 40 });
        let history = Arc::new(Mutex::new(History::default()));
        std::thread::scope(|scope| {
            scope.spawn(|| write(&fake, &history, seed));
            let readers: Vec<_> = (0..2)
                .map(|thread| {
                    let fake = fake.clone();
                    let history = Arc::clone(&history);
                    scope.spawn(move || {
                        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                        runtime.block_on(async {
                            let streams = (0..STREAMS / 2).map(|n| {
                                tokio::spawn(read(fake.clone(), Arc::clone(&history), seed * 1000 + thread * 100 + n))
                            });
                            let mut resumed = 0;
                            for stream in streams.collect::<Vec<_>>() {
                                resumed += stream.await.unwrap();
                            }
                            resumed
                        })
                    })
                })
                .collect();
            resumed += readers.into_iter().map(|reader| reader.join().unwrap()).sum::<usize>();
        });
        let stats = fake.hub.stats();
        let count = |gauge: &std::sync::atomic::AtomicU64| gauge.load(std::sync::atomic::Ordering::Relaxed);
        assert_eq!((count(&stats.watchers), count(&stats.streams), count(&stats.slow_watchers)), (0, 0, 0));
    }
    assert!(resumed > 0, "compactions never overtook a watcher: the test is too tame");
}
