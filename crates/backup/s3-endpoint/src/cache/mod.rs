//! Recently read objects of the origin, in memory and in files, both limited in size.
//!
//! | read | kept in |
//! |---|---|
//! | complete, for the first time; read-ahead | memory: most objects are read once, and a file would halve the rate |
//! | a range, or for the second time | a file |
//!
//! A range of an object that can be verified in blocks fetches only those, and each is cached like an object. An object is
//! downloaded once, however many requests want it. If there is no room, each request downloads it for itself.

mod entry;
mod tier;

use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use eyrie_disk::atomic;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::entry::Entry;
use self::tier::Tier;
use crate::limits::{
    BLOCKS_AT_ONCE, DOWNLOADS_MAX, FAST_ORIGIN_LEN, FAST_ORIGIN_RATE, MEMORY_CACHE_LEN, SEEN_NAMES_MAX,
    UNCACHED_IN_MEMORY_LEN_MAX,
};
use crate::origin::{Origin, Verification};
use crate::streams::{ByteStream, range_of};

pub(crate) struct Cache {
    dir: PathBuf,
    origin: Arc<dyn Origin>,
    downloads: Semaphore,
    state: Mutex<State>,
}

/// An object to read from the origin, or one block of it.
#[derive(Clone)]
pub(crate) struct Wanted {
    pub(crate) key: String,
    /// Where the block begins; `None` for the complete object.
    pub(crate) block: Option<u64>,
    pub(crate) len: u64,
    pub(crate) exported: bool,
    pub(crate) verification: Verification,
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
        let memory = Tier::new(capacity.min(MEMORY_CACHE_LEN));
        let files = Tier::new(capacity);
        let state =
            Mutex::new(State { memory, files, seen: HashSet::new(), last_file: 0, peak_rate: FAST_ORIGIN_RATE });
        Ok(Arc::new(Self { dir, origin, downloads: Semaphore::new(DOWNLOADS_MAX), state }))
    }

    /// Reads a range of an object.
    pub(crate) async fn read(self: &Arc<Self>, wanted: Wanted, range: Range<u64>) -> io::Result<ByteStream> {
        let is_part = range != (0..wanted.len) && !self.state.lock().has(&wanted.key);
        match wanted.verification {
            Verification::InBlocks(block_len) if is_part && wanted.len > block_len => {
                Ok(self.clone().read_blocks(wanted, block_len, range))
            }
            _ => self.read_one(wanted, range).await,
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

    /// Reads a range from the blocks that it touches.
    fn read_blocks(self: Arc<Self>, object: Wanted, block_len: u64, range: Range<u64>) -> ByteStream {
        let numbers = range.start / block_len..range.end.div_ceil(block_len);
        let reads = numbers.map(move |number| {
            let start = number * block_len;
            let len = block_len.min(object.len - start);
            let block = Wanted { block: Some(start), len, verification: Verification::InOrder, ..object.clone() };
            let cache = self.clone();
            let within = range.start.saturating_sub(start)..len.min(range.end - start);
            async move { cache.read_one(block, within).await }
        });
        futures::stream::iter(reads).buffered(BLOCKS_AT_ONCE).try_flatten().boxed()
    }

    /// Reads a range of one download.
    async fn read_one(self: &Arc<Self>, wanted: Wanted, range: Range<u64>) -> io::Result<ByteStream> {
        if let Some(content) = self.read_cached(&wanted, range.clone()) {
            return Ok(content);
        }
        if wanted.verification != Verification::AtEnd {
            return Ok(range_of(self.fetch(&wanted).await?, range));
        }

        // nothing may be sent before all is verified
        let file = (wanted.len > UNCACHED_IN_MEMORY_LEN_MAX).then(|| self.next_file(&mut self.state.lock().last_file));
        let entry = Arc::new(Entry::new(&wanted, file));
        let content = entry.clone().read(range);
        tokio::spawn(self.clone().download(wanted, entry, true));
        Ok(content)
    }

    /// `None` if there is no room.
    fn read_cached(self: &Arc<Self>, wanted: &Wanted, range: Range<u64>) -> Option<ByteStream> {
        let State { memory, files, seen, last_file, .. } = &mut *self.state.lock();
        if seen.len() >= SEEN_NAMES_MAX {
            seen.clear();
        }
        let name = wanted.name();
        let is_complete = range == (0..wanted.len);
        let is_new = seen.insert(name.clone());
        if !memory.has(&name) && !files.has(&name) {
            // A client that asks for everything and hangs up has enough, unless it has waited for the verification in
            // vain. One that asks for a range comes back for more.
            let may_cancel = is_complete && wanted.verification != Verification::AtEnd;
            match is_new && is_complete {
                true => self.begin(memory, wanted, None, true),
                false => self.begin(files, wanted, Some(self.next_file(last_file)), may_cancel),
            }
        }
        Some(memory.get(&name).or_else(|| files.get(&name))?.read(range))
    }

    fn next_file(&self, last_file: &mut u64) -> PathBuf {
        *last_file += 1;
        self.dir.join(last_file.to_string())
    }

    /// Begins a download, if the tier has room.
    fn begin(self: &Arc<Self>, tier: &mut Tier, wanted: &Wanted, file: Option<PathBuf>, may_cancel: bool) {
        let entry = Arc::new(Entry::new(wanted, file));
        if tier.insert(&wanted.name(), wanted.len, entry.clone()) {
            tokio::spawn(self.clone().download(wanted.clone(), entry, may_cancel));
        }
    }

    async fn fetch(&self, wanted: &Wanted) -> io::Result<ByteStream> {
        let Some(start) = wanted.block else { return self.origin.read(&wanted.key, wanted.exported).await };
        let block = self.origin.read_block(&wanted.key, start..start + wanted.len, wanted.exported).await?;
        Ok(futures::stream::iter([Ok(block)]).boxed())
    }

    async fn download(self: Arc<Self>, wanted: Wanted, entry: Arc<Entry>, may_cancel: bool) {
        let download = async {
            let _permit = self.downloads.acquire().await;
            let began = Instant::now();
            entry.write(self.fetch(&wanted).await?).await?;
            self.state.lock().add_rate(wanted.len as f64 / began.elapsed().as_secs_f64().max(1e-6));
            io::Result::Ok(())
        };
        let abandoned = async {
            loop {
                entry.without_readers().await;
                // readers begin under this lock
                let mut state = self.state.lock();
                if !entry.has_readers() {
                    return state.remove(&wanted.name(), &entry);
                }
            }
        };
        let downloaded = tokio::select! {
            downloaded = download => downloaded,
            () = abandoned, if may_cancel => return,
        };
        if let Err(error) = &downloaded {
            let mut state = self.state.lock();
            state.remove(&wanted.name(), &entry);
            if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                // the client's next attempt then succeeds, and the overlay gets space
                state.files.halve();
            }
        }
        entry.finish(downloaded);
    }
}

impl Wanted {
    /// The block's name in the cache. No object of the origin has a control character in its name.
    fn name(&self) -> String {
        self.block.map_or_else(|| self.key.clone(), |start| format!("{}\0{start}", self.key))
    }
}

impl State {
    fn has(&self, name: &str) -> bool {
        self.memory.has(name) || self.files.has(name)
    }

    /// The peak fades slowly, since single downloads are slow when they are small or share the network.
    fn add_rate(&mut self, rate: f64) {
        self.peak_rate = rate.max(self.peak_rate * 0.9);
    }

    /// Removes a download, but not another one of the same name.
    fn remove(&mut self, name: &str, entry: &Arc<Entry>) {
        for tier in [&mut self.memory, &mut self.files] {
            if tier.has_entry(name, entry) {
                tier.remove(name);
            }
        }
    }
}
