//! Files with recently read objects of the origin, limited in total size.
//!
//! An object is downloaded once, however many requests want it. They read its file while it grows. If it does not fit,
//! it is passed through instead.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use eyrie_disk::atomic;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::bucket::Origin;
use crate::limits::{CACHED_LEN_MIN, DOWNLOADS_MAX, READ_AHEAD_LEN};
use crate::streams::{ByteStream, blocking, read_block, verified_range};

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

#[derive(Default)]
struct State {
    capacity: u64,
    used: u64,
    /// Counts uses.
    clock: u64,
    /// Each file with its last use.
    files: HashMap<String, (Arc<CachedFile>, u64)>,
    by_use: BTreeMap<u64, String>,
}

/// A file, deleted with its last reference. Readers subscribe to its progress.
struct CachedFile {
    path: PathBuf,
    charge: u64,
    progress: watch::Sender<Progress>,
}

#[derive(Clone)]
enum Progress {
    Written(u64),
    Verified,
    Failed(String),
}

impl Cache {
    /// Creates an empty cache; deletes the files of an earlier one.
    pub(crate) fn new(dir: PathBuf, capacity: u64, origin: Arc<dyn Origin>) -> io::Result<Arc<Self>> {
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        atomic::create_dir(&dir)?;
        let state = Mutex::new(State { capacity, ..State::default() });
        Ok(Arc::new(Self { dir, origin, downloads: Semaphore::new(DOWNLOADS_MAX), state }))
    }

    /// Reads a range of an object.
    pub(crate) async fn read(self: &Arc<Self>, wanted: Wanted, range: Range<u64>) -> io::Result<ByteStream> {
        // A client that asks for everything and hangs up has enough. One that asks for a range comes back for more.
        let may_cancel = range == (0..wanted.len);
        match self.file(&wanted, may_cancel) {
            Some((file, progress)) => Ok(follow(file, progress, range)),
            None => Ok(verified_range(self.origin.read(&wanted.key, wanted.exported).await?, range)),
        }
    }

    /// Begins to download objects that will probably be requested next, as far as that delays no request.
    pub(crate) fn read_ahead(self: &Arc<Self>, next: Vec<Wanted>) {
        let mut left = READ_AHEAD_LEN.min(self.state.lock().capacity / 4);
        for wanted in next {
            if wanted.len > left || self.downloads.available_permits() <= DOWNLOADS_MAX / 2 {
                return;
            }
            left -= wanted.len;
            self.file(&wanted, false);
        }
    }

    /// The file of an object, whose download begins if it is new; `None` if there is no room.
    fn file(
        self: &Arc<Self>,
        wanted: &Wanted,
        may_cancel: bool,
    ) -> Option<(Arc<CachedFile>, watch::Receiver<Progress>)> {
        // declared first, so that the files are deleted after the lock is released
        let mut evicted = Vec::new();
        let mut state = self.state.lock();
        let file = match state.remove(&wanted.key) {
            Some(file) => file,
            None => {
                let charge = wanted.len.max(CACHED_LEN_MIN);
                state.make_room(charge, &mut evicted)?;
                let (path, progress) =
                    (self.dir.join(state.clock.to_string()), watch::Sender::new(Progress::Written(0)));
                let file = Arc::new(CachedFile { path, charge, progress });
                tokio::spawn(self.clone().fill(wanted.clone(), file.clone(), may_cancel));
                file
            }
        };
        state.insert(&wanted.key, file.clone());
        let progress = file.progress.subscribe();
        Some((file, progress))
    }

    async fn fill(self: Arc<Self>, wanted: Wanted, file: Arc<CachedFile>, may_cancel: bool) {
        let abandoned = async {
            loop {
                file.progress.closed().await;
                // readers subscribe under this lock
                let mut state = self.state.lock();
                if file.progress.is_closed() {
                    return state.remove(&wanted.key);
                }
            }
        };
        let downloaded = tokio::select! {
            downloaded = self.download(&wanted, &file) => downloaded,
            _ = abandoned, if may_cancel => return,
        };
        file.progress.send_replace(match downloaded {
            Ok(()) => Progress::Verified,
            Err(error) => {
                let mut state = self.state.lock();
                state.remove(&wanted.key);
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                    // the client's next attempt then succeeds, and the overlay gets space
                    state.capacity = state.capacity.min(state.used / 2);
                    state.make_room(0, &mut Vec::new());
                }
                Progress::Failed(error.to_string())
            }
        });
    }

    async fn download(&self, wanted: &Wanted, to: &CachedFile) -> io::Result<()> {
        let _permit = self.downloads.acquire().await;
        let mut content = self.origin.read(&wanted.key, wanted.exported).await?;
        let file = Arc::new(atomic::create(&to.path)?);
        let (mut next, mut written) = (content.try_next().await?, 0);
        while let Some(block) = next {
            written += block.len() as u64;
            let file = file.clone();
            let write = async {
                blocking(move || (&*file).write_all(&block)).await?;
                Ok(to.progress.send_replace(Progress::Written(written)))
            };
            (_, next) = futures::try_join!(write, content.try_next())?;
        }
        Ok(())
    }
}

impl State {
    fn insert(&mut self, key: &str, file: Arc<CachedFile>) {
        self.clock += 1;
        self.used += file.charge;
        self.by_use.insert(self.clock, key.to_owned());
        self.files.insert(key.to_owned(), (file, self.clock));
    }

    fn remove(&mut self, key: &str) -> Option<Arc<CachedFile>> {
        let (file, used_at) = self.files.remove(key)?;
        self.by_use.remove(&used_at);
        self.used -= file.charge;
        Some(file)
    }

    /// Evicts the least recently used files that nobody reads or writes; `None` if that is not enough.
    fn make_room(&mut self, len: u64, evicted: &mut Vec<Arc<CachedFile>>) -> Option<()> {
        let allowed = self.capacity.checked_sub(len)?;
        while self.used > allowed {
            let unused = self.by_use.values().find(|key| Arc::strong_count(&self.files[*key].0) == 1)?.clone();
            evicted.extend(self.remove(&unused));
        }
        Some(())
    }
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Reads a range of a file while it is written. The last block follows only after the verification.
fn follow(file: Arc<CachedFile>, progress: watch::Receiver<Progress>, range: Range<u64>) -> ByteStream {
    let Range { start, end } = range;
    let blocks = futures::stream::try_unfold((file, progress, start), move |(file, mut progress, at)| async move {
        if at >= end {
            return Ok(None);
        }
        let has_more = |now: &Progress| !matches!(*now, Progress::Written(len) if len <= at || len >= end);
        let now = progress.wait_for(has_more).await.map_err(io::Error::other)?.clone();
        let available = match now {
            Progress::Written(len) => len,
            Progress::Verified => end,
            Progress::Failed(why) => return Err(io::Error::other(why)),
        };
        let block = read_block(file.path.clone(), at..available).await?;
        let next = at + block.len() as u64;
        Ok(Some((block, (file, progress, next))))
    });
    blocks.boxed()
}
