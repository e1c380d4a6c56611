//! Records which requests are an undo's own, so that it can continue after an interruption, and can be taken back.
//!
//! A journal is lines of JSON in the state directory, with a copy in the archive; docs/dev/format/undo.md describes
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use eyrie_archive::config::Config;
use eyrie_archive::pin::state_folder;
use eyrie_archive::rows::millis_of;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::UnixMillis;
use eyrie_disk::atomic;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use serde::{Deserialize, Serialize};

use super::shared_journals::{self, FOLDER, SharedJournals};

/// The version of the format.
const JOURNAL_FORMAT: u32 = 2;
const RUNNING: &str = "running";
const DONE: &str = "done";

/// A request that is about to be sent. If its response is lost, this finds it in the row log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Intent {
    /// The request's hybrid timestamp is above this one.
    pub(super) after: u64,
    /// The request's time is not after this one.
    pub(super) to_ms: UnixMillis,
    /// The sum of the hashes of its keys, each with its partition and its row.
    pub(super) digest: u64,
    pub(super) is_delete: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Line {
    EyrieUndo(u32),
    /// The period that is undone.
    Period(UnixMillis, UnixMillis),
    /// A random text, by which a copy on another machine is recognized.
    Id(String),
    /// The time of a request that is undone, if not all of the period are.
    Selected(u64),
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
    /// `None` in version 1 of the format.
    pub(super) id: Option<String>,
    /// The requests that are undone, if not all of the period are.
    pub(super) selected: Option<BTreeSet<HybridTs>>,
}

/// The journal of one period of one collection.
#[derive(Debug)]
pub(super) struct Journal {
    /// The directory of this machine's journals.
    pub(super) folder: PathBuf,
    collection: CollectionId,
    period: (UnixMillis, UnixMillis),
    /// The collection's journals in the archive, by their names.
    shared: BTreeMap<String, Vec<u8>>,
    /// The journal's complete lines.
    content: Vec<u8>,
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
        shared: BTreeMap<String, Vec<u8>>,
    ) -> Result<(Self, Recorded)> {
        let mut journal =
            Self { folder: state.join(FOLDER), collection, period, shared, content: Vec::new(), opened: None };
        let (content, recorded) = journal.read_running(&journal.name(period, RUNNING))?;
        journal.content = content;
        Ok((journal, recorded))
    }

    /// Whether an earlier run has begun it.
    pub(super) fn is_resumed(&self) -> bool {
        !self.content.is_empty()
    }

    /// The requests of the finished undo whose writes span exactly this period, if there is one.
    pub(super) fn find_reversed(&self) -> Result<Option<BTreeSet<HybridTs>>> {
        let (content, recorded) = self.read_newest(&self.name(self.period, DONE))?;
        Ok((!content.is_empty()).then_some(recorded.times))
    }

    /// The finished undos of the collection.
    pub(super) fn list_finished(&self) -> Result<Vec<Recorded>> {
        self.list_names(DONE).iter().map(|name| Ok(self.read_newest(name)?.1)).collect()
    }

    /// The collection's undos of other periods that run or were interrupted, with the places of their journals.
    pub(super) fn list_unfinished(&self) -> Result<Vec<(Recorded, String)>> {
        let mut names = self.list_names(RUNNING);
        names.remove(&self.name(self.period, RUNNING));
        names.iter().map(|name| Ok((self.read_running(name)?.1, self.locate(name)))).collect()
    }

    /// Locks the collection against other undos on this machine, and opens the file.
    pub(super) fn begin(&mut self, selected: Option<&BTreeSet<HybridTs>>) -> Result<()> {
        let name = self.name(self.period, RUNNING);
        let path = self.folder.join(&name);
        let lock_path = self.folder.join(format!("{}.lock", self.collection));
        let lock = std::fs::create_dir_all(&self.folder).and_then(|()| File::create(&lock_path));
        let lock = lock.map_err(|cause| fail("create", &lock_path, cause))?;
        // some network file systems have no locks
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) || self.read_running(&name)?.0 != self.content {
            return Err(Error::new(
                ErrorKind::Request,
                "another undo of this collection is running, or has just finished",
            )
            .advise("wait until that undo has ended, then run this command again"));
        }

        let opened = atomic::write(&path, &self.content).and_then(|()| File::options().append(true).open(&path));
        self.opened = Some((opened.map_err(|cause| fail("open", &path, cause))?, lock));
        if self.is_resumed() {
            return Ok(());
        }

        let id = Some(eyrie_object_storage::ids::random_hex(8));
        self.append(
            &Recorded { period: self.period, id, selected: selected.cloned(), ..Recorded::default() }.list_lines(),
        )
    }

    /// Appends lines durably.
    pub(super) fn append(&mut self, lines: &[Line]) -> Result<()> {
        let text = encode(lines);
        let written = match &mut self.opened {
            Some((file, _)) => file.write_all(&text).and_then(|()| file.sync_data()),
            None => Err(io::Error::other("it is not open")),
        };
        self.content.extend(text);
        written.map_err(|cause| fail("write", &self.folder.join(self.name(self.period, RUNNING)), cause))
    }

    /// Keeps the journal under the period of the undo's own writes.
    pub(super) fn finish(&mut self, own: &BTreeSet<HybridTs>, written: (UnixMillis, UnixMillis)) -> Result<()> {
        let name = self.name(self.period, RUNNING);
        let known = parse(&self.content).unwrap_or_default().times;
        self.append(&own.difference(&known).map(|time| Line::Found(time.0)).collect::<Vec<_>>())?;

        let path = self.folder.join(name);
        atomic::rename(&path, &self.folder.join(self.name(written, DONE))).map_err(|cause| fail("rename", &path, cause))
    }

    /// Copies the running journal to the archive.
    pub(super) async fn share_running(&self, to: &SharedJournals) -> Result<()> {
        to.store_running(&self.name(self.period, RUNNING), self.content.clone()).await
    }

    /// Copies the finished journals that the archive lacks, and removes this undo's running one there.
    pub(super) async fn share_finished(&self, to: &SharedJournals) -> Result<()> {
        for name in self.list_names(DONE).iter().filter(|name| !self.shared.contains_key(*name)) {
            to.store(name, encode(&self.read_newest(name)?.1.list_lines())).await?;
        }
        // A running journal that stays does no harm once the archive has the finished one.
        to.archive.undo_files().remove(&self.name(self.period, RUNNING)).await;
        Ok(())
    }

    /// A journal counts as absent if some machine has finished its undo.
    fn read_running(&self, name: &str) -> Result<(Vec<u8>, Recorded)> {
        let finished: BTreeSet<String> = self.list_finished()?.into_iter().filter_map(|undo| undo.id).collect();
        let mut copies = self.read_copies(name)?;
        copies.retain(|(_, recorded)| recorded.id.as_ref().is_none_or(|id| !finished.contains(id)));
        Ok(copies.pop().unwrap_or_default())
    }

    fn read_newest(&self, name: &str) -> Result<(Vec<u8>, Recorded)> {
        Ok(self.read_copies(name)?.pop().unwrap_or_default())
    }

    /// The complete lines of this machine's copy and of the archive's, the longer ones last. A crash may have cut a line.
    fn read_copies(&self, name: &str) -> Result<Vec<(Vec<u8>, Recorded)>> {
        let path = self.folder.join(name);
        let local = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|cause| fail("read", &path, cause))?,
        };

        let mut copies = Vec::new();
        for mut content in [local, self.shared.get(name).cloned().unwrap_or_default()] {
            content.truncate(content.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
            let recorded = parse(&content).ok_or_else(|| {
                let cause = format!(
                    "cannot read {}: the file is damaged, or was written by a newer release of Eyrie",
                    self.locate(name)
                );
                Error::new(ErrorKind::LocalFile, cause).advise(
                    "use the newer release, or delete the file. Without the file, application writes that the \
                     earlier undo overwrote cannot be repaired",
                )
            })?;
            copies.push((content, recorded));
        }
        copies.sort_by_key(|(content, _)| content.len());
        Ok(copies)
    }

    fn list_names(&self, state: &str) -> BTreeSet<String> {
        let names = list_files(&self.folder).chain(self.shared.keys().cloned());
        names.filter(|name| name.ends_with(state) && find_collection(name) == Some(self.collection)).collect()
    }

    /// The places of a journal's copies, for messages.
    fn locate(&self, name: &str) -> String {
        let local = Some(self.folder.join(name)).filter(|path| path.exists()).map(|path| path.display().to_string());
        let shared = self.shared.contains_key(name).then(|| format!("{FOLDER}/{name} in the archive"));
        local.into_iter().chain(shared).collect::<Vec<_>>().join(" and ")
    }

    fn name(&self, (from_ms, to_ms): (UnixMillis, UnixMillis), state: &str) -> String {
        format!("{}-{}-{}.{state}", self.collection, from_ms.0, to_ms.0)
    }
}

impl Recorded {
    /// The lines without the hashes of requests.
    fn list_lines(&self) -> Vec<Line> {
        let mut lines = vec![Line::EyrieUndo(JOURNAL_FORMAT), Line::Period(self.period.0, self.period.1)];
        lines.extend(self.id.clone().map(Line::Id));
        lines.extend(self.selected.iter().flatten().map(|time| Line::Selected(time.0)));
        lines.extend(self.times.iter().map(|time| Line::Found(time.0)));
        lines
    }
}

/// The Unix seconds in which undos have written to each collection, as far as that can be read.
pub async fn list_written_seconds(config: &Config, archive: &Archive) -> BTreeSet<(i64, i64)> {
    let folder = state_folder(config.state.as_deref()).join(FOLDER);
    let local =
        list_files(&folder).filter_map(|name| std::fs::read(folder.join(&name)).ok().map(|content| (name, content)));

    let mut seconds = BTreeSet::new();
    for (name, content) in shared_journals::read_all(archive, "").await.unwrap_or_default().into_iter().chain(local) {
        let Some((collection, recorded)) = find_collection(&name).zip(parse(&content)) else { continue };
        seconds.extend(recorded.times.into_iter().map(|time| (collection.0, millis_of(time).0 / 1000)));
    }
    seconds
}

fn list_files(folder: &Path) -> impl Iterator<Item = String> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok())
}

fn find_collection(name: &str) -> Option<CollectionId> {
    name.split_once('-')?.0.parse().ok().map(CollectionId)
}

fn encode(lines: &[Line]) -> Vec<u8> {
    lines.iter().flat_map(|line| format!("{}\n", serde_json::json!(line)).into_bytes()).collect()
}

fn parse(content: &[u8]) -> Option<Recorded> {
    let mut recorded = Recorded::default();
    for line in serde_json::Deserializer::from_slice(content).into_iter() {
        match line.ok()? {
            Line::EyrieUndo(1..=JOURNAL_FORMAT) => {}
            Line::EyrieUndo(_) => return None,
            Line::Period(from_ms, to_ms) => recorded.period = (from_ms, to_ms),
            Line::Id(id) => recorded.id = Some(id),
            Line::Selected(time) => drop(recorded.selected.get_or_insert_default().insert(HybridTs(time))),
            Line::Rejected => drop(recorded.unanswered.pop()),
            Line::Sending(intent) => recorded.unanswered.push(intent),
            Line::Acknowledged(time) => {
                recorded.unanswered.pop();
                recorded.times.insert(HybridTs(time));
            }
            Line::Found(time) => drop(recorded.times.insert(HybridTs(time))),
        }
    }
    Some(recorded)
}

fn fail(doing: &str, path: &Path, cause: io::Error) -> Error {
    Error::local(doing, path, cause)
        .advise("make this directory writable, or set `state` or STATE_DIRECTORY to another directory")
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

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
    /// Version 2, as the archive has it while the undo runs, and afterwards.
    const SHARED: &str = r#"{"eyrie_undo":2}
{"period":[1000,1999]}
{"id":"0123456789abcdef"}
{"selected":60}
{"found":70}
"#;

    fn read(state: &Path, period: (UnixMillis, UnixMillis)) -> (Journal, Recorded) {
        Journal::read(state, CollectionId(7), period, BTreeMap::new()).unwrap()
    }

    #[test]
    fn an_interrupted_journal_is_continued_and_then_names_the_writes_to_reverse() {
        let state = tempfile::tempdir().unwrap();
        std::fs::create_dir(state.path().join("undo")).unwrap();
        std::fs::write(state.path().join("undo/7-1000-1999.running"), INTERRUPTED).unwrap();

        let (mut journal, recorded) = read(state.path(), PERIOD);
        assert_eq!(
            recorded,
            Recorded {
                period: PERIOD,
                times: [70, 71].map(HybridTs).into(),
                unanswered: vec![INTENT],
                ..Recorded::default()
            }
        );
        journal.begin(None).unwrap();
        let own = [70, 71, 72].map(HybridTs).into();
        let written = (UnixMillis(3000), UnixMillis(3001));
        journal.finish(&own, written).unwrap();

        assert!(!read(state.path(), PERIOD).0.is_resumed());
        assert_eq!(read(state.path(), written).0.find_reversed().unwrap(), Some(own));
    }

    #[test]
    fn the_undo_of_another_machine_is_continued_until_some_machine_has_finished_it() {
        let state = tempfile::tempdir().unwrap();
        let read = |name: &str| {
            Journal::read(state.path(), CollectionId(7), PERIOD, [(name.to_owned(), SHARED.into())].into()).unwrap()
        };

        let (mut journal, recorded) = read("7-1000-1999.running");
        assert_eq!((recorded.times, recorded.selected), ([HybridTs(70)].into(), Some([HybridTs(60)].into())));
        journal.begin(None).unwrap();

        assert!(read("8-3000-3001.done").0.is_resumed());
        assert!(!read("7-3000-3001.done").0.is_resumed());
    }

    #[test]
    fn a_collection_has_one_undo_at_a_time() {
        let state = tempfile::tempdir().unwrap();
        let mut first = read(state.path(), PERIOD).0;
        let mut second = read(state.path(), (UnixMillis(1), UnixMillis(2))).0;
        first.begin(None).unwrap();
        assert_says!(second.begin(None).unwrap_err().what(), "another_undo_runs");
    }
}
