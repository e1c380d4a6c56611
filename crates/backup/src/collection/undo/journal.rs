//! Records which requests are an undo's own, so that it can continue after an interruption, and can be taken back.
//!
//! A journal is lines of JSON in the state directory; docs/format/undo.md describes them.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use eyrie_archive::UnixMillis;
use eyrie_disk::atomic;
use eyrie_milvus::ids::{CollectionId, HybridTs};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::repository::pin::state_folder;
use crate::repository::rows::millis_of;
use crate::{Error, ErrorKind, Result};

/// The version of the format.
const JOURNAL_FORMAT: u32 = 1;
const FOLDER: &str = "undo";

/// A request that is about to be sent. If its response is lost, this finds it in the row log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Intent {
    /// Its hybrid timestamp is above this one.
    pub(super) after: u64,
    /// Its time is not after this one.
    pub(super) to_ms: UnixMillis,
    /// The sum of the hashes of its keys, each with its partition and its row.
    pub(super) digest: u64,
    pub(super) is_delete: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Line {
    EyrieUndo(u32),
    /// The period that is undone.
    Period(UnixMillis, UnixMillis),
    Sending(Intent),
    /// Milvus has not executed the request of the line before.
    Rejected,
    /// The time of the request of the line before.
    Acknowledged(u64),
    /// The time of a request that was found in the row log, or one of the times of a request for several shards.
    Found(u64),
}

/// What a journal says.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Recorded {
    /// The period that is undone.
    pub(super) period: (UnixMillis, UnixMillis),
    pub(super) times: BTreeSet<HybridTs>,
    /// The requests without a response.
    pub(super) unanswered: Vec<Intent>,
}

/// The journal of one period of one collection.
#[derive(Debug)]
pub(super) struct Journal {
    folder: PathBuf,
    collection: CollectionId,
    period: (UnixMillis, UnixMillis),
    /// The length of its complete lines when it was read.
    len: usize,
    /// The file, and the lock on its collection.
    opened: Option<(File, File)>,
}

impl Intent {
    /// Whether the request may have this time.
    pub(super) fn allows(&self, time: HybridTs) -> bool {
        time.0 > self.after && millis_of(time) <= self.to_ms
    }
}

impl Journal {
    /// Reads what an interrupted undo of this period has left. Writes nothing.
    pub(super) fn read(
        state: &Path,
        collection: CollectionId,
        period: (UnixMillis, UnixMillis),
    ) -> Result<(Self, Recorded)> {
        let mut journal = Self { folder: state.join(FOLDER), collection, period, len: 0, opened: None };
        let (len, recorded) = parse(&journal.path(period, "running"))?;
        journal.len = len;
        Ok((journal, recorded))
    }

    /// Whether an earlier run has begun it.
    pub(super) fn is_resumed(&self) -> bool {
        self.len > 0
    }

    /// The requests of the finished undo whose writes span exactly this period, if there is one.
    pub(super) fn find_reversed(&self) -> Result<Option<BTreeSet<HybridTs>>> {
        let (len, recorded) = parse(&self.path(self.period, "done"))?;
        Ok((len > 0).then_some(recorded.times))
    }

    /// The finished undos of the collection.
    pub(super) fn list_finished(&self) -> Result<Vec<Recorded>> {
        self.list_others("done").map(|path| Ok(parse(&path)?.1)).collect()
    }

    /// Its undos of other periods that run or were interrupted.
    pub(super) fn list_unfinished(&self) -> Result<Vec<(Recorded, PathBuf)>> {
        self.list_others("running").map(|path| Ok((parse(&path)?.1, path))).collect()
    }

    fn list_others(&self, state: &'static str) -> impl Iterator<Item = PathBuf> {
        let own = self.path(self.period, "running");
        let of_collection = list_files(&self.folder, state).filter(|(collection, _)| *collection == self.collection);
        of_collection.map(|(_, path)| path).filter(move |path| *path != own)
    }

    /// The directory of all journals.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Locks the collection against other undos on this machine, and opens the file.
    pub(super) fn begin(&mut self) -> Result<()> {
        let path = self.path(self.period, "running");
        let lock_path = self.folder.join(format!("{}.lock", self.collection));
        let lock = std::fs::create_dir_all(&self.folder).and_then(|()| File::create(&lock_path));
        let lock = lock.map_err(|cause| fail("create", &lock_path, cause))?;
        // some network file systems have no locks
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) || parse(&path)?.0 != self.len {
            return Err(Error::new(ErrorKind::Request, "another undo of this collection is running, or has just run")
                .advise("wait until it has ended, then run this command again"));
        }

        let open = || {
            let file = File::options().create(true).append(true).open(&path)?;
            file.set_len(self.len as u64)?;
            atomic::sync_dir(&self.folder).map(|()| file)
        };
        self.opened = Some((open().map_err(|cause| fail("open", &path, cause))?, lock));
        if self.is_resumed() {
            Ok(())
        } else {
            self.append(&[Line::EyrieUndo(JOURNAL_FORMAT), Line::Period(self.period.0, self.period.1)])
        }
    }

    /// Appends lines durably.
    pub(super) fn append(&mut self, lines: &[Line]) -> Result<()> {
        let text: String = lines.iter().map(|line| format!("{}\n", serde_json::json!(line))).collect();
        let written = match &mut self.opened {
            Some((file, _)) => file.write_all(text.as_bytes()).and_then(|()| file.sync_data()),
            None => Err(io::Error::other("it is not open")),
        };
        written.map_err(|cause| fail("write", &self.path(self.period, "running"), cause))
    }

    /// Keeps the journal under the period of the undo's own writes, or removes it if there are none.
    pub(super) fn finish(&mut self, own: &BTreeSet<HybridTs>, written: Option<(UnixMillis, UnixMillis)>) -> Result<()> {
        let path = self.path(self.period, "running");
        let known = parse(&path)?.1.times;
        self.append(&own.difference(&known).map(|time| Line::Found(time.0)).collect::<Vec<_>>())?;
        let moved = match written {
            Some(period) => atomic::rename(&path, &self.path(period, "done")),
            None => atomic::remove(&path),
        };
        moved.map_err(|cause| fail("rename", &path, cause))
    }

    fn path(&self, (from_ms, to_ms): (UnixMillis, UnixMillis), state: &str) -> PathBuf {
        self.folder.join(format!("{}-{}-{}.{state}", self.collection, from_ms.0, to_ms.0))
    }
}

/// The Unix seconds in which the undos of this machine have written to each collection, as far as that can be read.
pub fn list_written_seconds(config: &Config) -> BTreeSet<(i64, i64)> {
    let folder = state_folder(config.state.as_deref()).join(FOLDER);
    let mut seconds = BTreeSet::new();
    for (collection, path) in list_files(&folder, "done").chain(list_files(&folder, "running")) {
        let times = parse(&path).unwrap_or_default().1.times;
        seconds.extend(times.into_iter().map(|time| (collection.0, millis_of(time).0 / 1000)));
    }
    seconds
}

fn list_files(folder: &Path, state: &'static str) -> impl Iterator<Item = (CollectionId, PathBuf)> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().filter_map(move |entry| {
        let collection = entry.file_name().to_str()?.strip_suffix(state)?.split_once('-')?.0.parse().ok()?;
        Some((CollectionId(collection), entry.path()))
    })
}

/// Returns the length of the complete lines. A crash may have cut the last one.
fn parse(path: &Path) -> Result<(usize, Recorded)> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(|cause| fail("read", path, cause))?,
    };
    let len = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);

    let mut recorded = Recorded::default();
    for line in serde_json::Deserializer::from_slice(&bytes[..len]).into_iter() {
        match line {
            Ok(Line::EyrieUndo(JOURNAL_FORMAT)) => {}
            Ok(Line::Period(from_ms, to_ms)) => recorded.period = (from_ms, to_ms),
            Ok(Line::Rejected) => drop(recorded.unanswered.pop()),
            Ok(Line::Sending(intent)) => recorded.unanswered.push(intent),
            Ok(Line::Acknowledged(time)) => {
                recorded.unanswered.pop();
                recorded.times.insert(HybridTs(time));
            }
            Ok(Line::Found(time)) => drop(recorded.times.insert(HybridTs(time))),
            Ok(Line::EyrieUndo(_)) | Err(_) => {
                return Err(Error::local("read", path, "it is damaged, or a newer release has written it").advise(
                    "use that release; or delete the file, and lose the repair of writes that raced with that undo",
                ));
            }
        }
    }
    Ok((len, recorded))
}

fn fail(doing: &str, path: &Path, cause: io::Error) -> Error {
    Error::local(doing, path, cause)
        .advise("make this directory writable, or name another in `state` or STATE_DIRECTORY")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: (UnixMillis, UnixMillis) = (UnixMillis(1000), UnixMillis(1999));
    const INTENT: Intent = Intent { after: 5, to_ms: UnixMillis(6), digest: u64::MAX, is_delete: true };
    /// Version 1 of the format, with a line that a crash has cut.
    const INTERRUPTED: &str = r#"{"eyrie_undo":1}
{"period":[1000,1999]}
{"sending":{"after":2,"to_ms":3,"digest":1,"is_delete":false}}
"rejected"
{"sending":{"after":3,"to_ms":4,"digest":1,"is_delete":false}}
{"acknowledged":70}
{"found":71}
{"sending":{"after":5,"to_ms":6,"digest":18446744073709551615,"is_delete":true}}
{"acknowl"#;

    fn read(state: &Path, period: (UnixMillis, UnixMillis)) -> (Journal, Recorded) {
        Journal::read(state, CollectionId(7), period).unwrap()
    }

    #[test]
    fn an_interrupted_journal_is_continued_and_then_names_the_writes_to_reverse() {
        let state = tempfile::tempdir().unwrap();
        std::fs::create_dir(state.path().join("undo")).unwrap();
        std::fs::write(state.path().join("undo/7-1000-1999.running"), INTERRUPTED).unwrap();

        let (mut journal, recorded) = read(state.path(), PERIOD);
        assert_eq!(
            recorded,
            Recorded { period: PERIOD, times: [70, 71].map(HybridTs).into(), unanswered: vec![INTENT] }
        );
        journal.begin().unwrap();
        let own = [70, 71, 72].map(HybridTs).into();
        let written = (UnixMillis(3000), UnixMillis(3001));
        journal.finish(&own, Some(written)).unwrap();

        assert!(!read(state.path(), PERIOD).0.is_resumed());
        assert_eq!(read(state.path(), written).0.find_reversed().unwrap(), Some(own));
    }

    #[test]
    fn a_collection_has_one_undo_at_a_time() {
        let state = tempfile::tempdir().unwrap();
        let mut first = read(state.path(), PERIOD).0;
        let mut second = read(state.path(), (UnixMillis(1), UnixMillis(2))).0;
        first.begin().unwrap();
        assert!(second.begin().unwrap_err().what().contains("another undo"));
    }
}
