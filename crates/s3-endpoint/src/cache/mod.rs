//! Recently read objects of the origin, in memory and in files, both limited in size.
//!
//! | read | kept in |
//! |---|---|
//! | complete, for the first time; read-ahead | memory: most objects are read once, and a file would halve the rate |
//! | a range, or for the second time | a file |
//!
//! An object is downloaded once, however many requests want it. If there is no room, it is passed through instead.

mod entry;
mod tier;

use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use eyrie_disk::atomic;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::entry::Entry;
use self::tier::Tier;
use crate::bucket::Origin;
use crate::limits::{DOWNLOADS_MAX, FAST_ORIGIN_LEN, FAST_ORIGIN_RATE, MEMORY_CACHE_LEN};
use crate::streams::{ByteStream, verified_range};

/// The cache.
pub(crate) struct Cache {
    dir: PathBuf,
    origin: Arc<dyn Origin>,
    downloads: Semaphore,
    state: Mutex<State>,
}

/// An object to read from the origin.
#[derive(Clone)]
pub(crate) struct Wanted {
    pub(crate) key: String,
    pub(crate) len: u64,
    pub(crate) exported: bool,
}

struct State {
    memory: Tier,
    files: Tier,
    /// Objects that were requested before.
    seen: HashSet<String>,
    /// The name of the last file.
    last_file: u64,
    /// Bytes per second of the fastest recent download.
    peak_rate: f64,
}

impl Cache {
    /// Creates an empty cache with room for files of `capacity` bytes; deletes those of an earlier one.
    pub(crate) fn new(dir: PathBuf, capacity: u64, origin: Arc<dyn Origin>) -> io::Result<Arc<Self>> {
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        atomic::create_dir(&dir)?;
        let (memory, files) = (Tier::new(capacity.min(MEMORY_CACHE_LEN)), Tier::new(capacity));
        let state =
            Mutex::new(State { memory, files, seen: HashSet::new(), last_file: 0, peak_rate: FAST_ORIGIN_RATE });
        Ok(Arc::new(Self { dir, origin, downloads: Semaphore::new(DOWNLOADS_MAX), state }))
    }

    /// Reads a range of an object.
    pub(crate) async fn read(self: &Arc<Self>, wanted: Wanted, range: Range<u64>) -> io::Result<ByteStream> {
        match self.read_cached(&wanted, range.clone()) {
            Some(content) => Ok(content),
            None => Ok(verified_range(self.origin.read(&wanted.key, wanted.exported).await?, range)),
        }
    }

    /// Begins to download objects that will probably be requested next, as far as that delays no request.
    pub(crate) fn read_ahead(self: &Arc<Self>, next: Vec<Wanted>) {
        let mut state = self.state.lock();
        let mut left = state.memory.capacity() / 2;
        if state.peak_rate >= FAST_ORIGIN_RATE {
            state.memory.evict_down_to(FAST_ORIGIN_LEN);
            left = left.min(FAST_ORIGIN_LEN.max(next.first().map_or(0, |wanted| wanted.len)));
        }
        for wanted in next {
            if wanted.len > left || self.downloads.available_permits() <= DOWNLOADS_MAX / 2 {
                return;
            }
            left -= wanted.len;
            if !state.seen.contains(&wanted.key) && !state.memory.has(&wanted.key) {
                self.begin(&mut state.memory, &wanted, None, false);
            }
        }
    }

    /// `None` if there is no room.
    fn read_cached(self: &Arc<Self>, wanted: &Wanted, range: Range<u64>) -> Option<ByteStream> {
        let State { memory, files, seen, last_file, .. } = &mut *self.state.lock();
        // A client that asks for everything and hangs up has enough. One that asks for a range comes back for more.
        let (key, is_complete) = (&wanted.key, range == (0..wanted.len));
        let is_new = seen.insert(key.clone());
        if !memory.has(key) && !files.has(key) {
            *last_file += 1;
            match is_new && is_complete {
                true => self.begin(memory, wanted, None, true),
                false => self.begin(files, wanted, Some(self.dir.join(last_file.to_string())), is_complete),
            }
        }
        Some(memory.get(key).or_else(|| files.get(key))?.read(range))
    }

    /// Begins a download, if the tier has room.
    fn begin(self: &Arc<Self>, tier: &mut Tier, wanted: &Wanted, file: Option<PathBuf>, may_cancel: bool) {
        let entry = Arc::new(Entry::new(file));
        if tier.insert(&wanted.key, wanted.len, entry.clone()) {
            tokio::spawn(self.clone().download(wanted.clone(), entry, may_cancel));
        }
    }

    async fn download(self: Arc<Self>, wanted: Wanted, entry: Arc<Entry>, may_cancel: bool) {
        let download = async {
            let _permit = self.downloads.acquire().await;
            let began = Instant::now();
            entry.write(self.origin.read(&wanted.key, wanted.exported).await?).await?;
            self.state.lock().add_rate(wanted.len as f64 / began.elapsed().as_secs_f64().max(1e-6));
            io::Result::Ok(())
        };
        let abandoned = async {
            loop {
                entry.without_readers().await;
                // readers begin under this lock
                let mut state = self.state.lock();
                if !entry.has_readers() {
                    return state.remove(&wanted.key);
                }
            }
        };
        let downloaded = tokio::select! {
            downloaded = download => downloaded,
            () = abandoned, if may_cancel => return,
        };
        if let Err(error) = &downloaded {
            let mut state = self.state.lock();
            state.remove(&wanted.key);
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                // the client's next attempt then succeeds, and the overlay gets space
                state.files.halve();
            }
        }
        entry.finish(downloaded);
    }
}

impl State {
    /// The peak fades slowly, since single downloads are slow when they are small or share the network.
    fn add_rate(&mut self, rate: f64) {
        self.peak_rate = rate.max(self.peak_rate * 0.9);
    }

    fn remove(&mut self, key: &str) {
        self.memory.remove(key);
        self.files.remove(key);
    }
}
