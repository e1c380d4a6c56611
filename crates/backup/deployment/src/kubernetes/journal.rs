//! Keeps the journal of a recovery in a `ConfigMap`, and its large fields in further ones.
//!
//! Such a *part* is named after its content and never changes. It is created before the journal that names it, and
//! deleted after it, so an interruption leaves the previous journal complete.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use eyrie_text::command_name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::job::RECOVERY_LABEL;
use super::{Kubectl, Objects};
use crate::json::text;
use crate::limits::{JOURNAL_FIELD_BYTES_MAX, JOURNAL_PART_BYTES_MAX};
use crate::recover::Journal;
use crate::{Error, ErrorKind, Result};

/// The label of parts. Its value is the name of Milvus's release.
const PART_LABEL: &str = "eyrie.io/recovery-part-of";
/// The entry with a journal that has no parts.
const JOURNAL_ENTRY: &str = "journal.json";
/// The entry with a [`Head`]. Its own name keeps a release that knows no parts from continuing without them.
const HEAD_ENTRY: &str = "head.json";
const PART_ENTRY: &str = "part";

/// The `ConfigMap`s of one namespace.
pub(super) trait ConfigMaps {
    fn read(&self, name: &str) -> Result<Option<Value>>;
    /// `verb` is `create` or `replace`. Returns the object as it was stored.
    fn write(&self, verb: &str, map: &Value) -> Result<Value>;
    /// `which` is a name, or the flag `--selector`.
    fn delete(&self, which: &str) -> Result<()>;
}

/// The stored journal of one release.
#[derive(Debug, Default)]
pub(super) struct StoredJournal {
    release: String,
    /// The version of its `ConfigMap`, and its content, as they were last read or written.
    known: Option<(Value, Journal)>,
    /// The parts that this command has written or found.
    parts: BTreeSet<String>,
    /// The times in the heartbeats that have failed since. The server may have stored one of them.
    unconfirmed_secs: BTreeSet<u64>,
}

/// A journal without its large fields.
#[derive(Default, Serialize, Deserialize)]
struct Head {
    fields: Map<String, Value>,
    /// For each large field, the names of the parts with its JSON, in order.
    parts: BTreeMap<String, Vec<String>>,
}

impl StoredJournal {
    pub(super) fn read(maps: &impl ConfigMaps, release: &str) -> Result<Self> {
        let mut stored = Self { release: release.to_owned(), ..Self::default() };
        let Some(map) = maps.read(&stored.name())? else { return Ok(stored) };

        let journal = match map["data"][HEAD_ENTRY].as_str() {
            Some(head) => stored.join(maps, head)?,
            None => {
                serde_json::from_str(text(&map["data"][JOURNAL_ENTRY])).map_err(|error| stored.unreadable(error))?
            }
        };
        stored.known = Some((map["metadata"]["resourceVersion"].clone(), journal));
        Ok(stored)
    }

    pub(super) fn journal(&self) -> Option<&Journal> {
        self.known.as_ref().map(|(_, journal)| journal)
    }

    /// Fails if another command has written the journal since this one has read or written it.
    pub(super) fn write(&mut self, maps: &impl ConfigMaps, journal: &Journal) -> Result<()> {
        let advice = concat!(
            "if another `",
            command_name!("recover"),
            "` is running, wait until it has finished; otherwise run this command again"
        );
        let head = self.split(maps, journal).map_err(|error| error.advise(advice))?;
        let data = match head.parts.is_empty() {
            true => json!({JOURNAL_ENTRY: Value::Object(head.fields).to_string()}),
            false => json!({HEAD_ENTRY: json!(head).to_string()}),
        };

        let mut map = self.config_map(&self.name(), RECOVERY_LABEL, data);
        let mut written = self.submit(maps, &mut map);
        if written.is_err() && self.adopt_heartbeat(maps).map_err(|error| error.advise(advice))? {
            written = self.submit(maps, &mut map);
        }

        let written = written.map_err(|error| error.advise(advice))?;
        self.known = Some((written["metadata"]["resourceVersion"].clone(), journal.clone()));
        self.unconfirmed_secs.clear();
        Ok(())
    }

    /// Writes the last journal again with a later time. A lasting failure shows in the next [`StoredJournal::write`].
    pub(super) fn write_heartbeat(&mut self, maps: &impl ConfigMaps, journal: &Journal) {
        if self.write(maps, journal).is_err() {
            self.unconfirmed_secs.insert(journal.continued_secs);
        }
    }

    /// Also deletes the parts that interrupted commands have left.
    pub(super) fn delete(&mut self, maps: &impl ConfigMaps) -> Result<()> {
        if self.known.take().is_none() {
            return Ok(());
        }
        self.parts.clear();
        maps.delete(&self.name())?;
        maps.delete(&format!("--selector={PART_LABEL}={}", self.release))
    }

    fn submit(&self, maps: &impl ConfigMaps, map: &mut Value) -> Result<Value> {
        let Some((version, _)) = &self.known else { return maps.write("create", map) };
        map["metadata"]["resourceVersion"] = version.clone();
        maps.write("replace", map)
    }

    /// Takes the stored version if it is a heartbeat of this command whose response was lost, and returns whether it is.
    /// The journal of a command that has taken over differs at least in its number of runs.
    fn adopt_heartbeat(&mut self, maps: &impl ConfigMaps) -> Result<bool> {
        if self.unconfirmed_secs.is_empty() {
            return Ok(false);
        }
        let Some(own) = self.journal() else { return Ok(false) };
        let found = Self::read(maps, &self.release)?;
        let is_own = found.journal().is_some_and(|journal| {
            let continued_secs = journal.continued_secs;
            self.unconfirmed_secs.contains(&continued_secs) && *journal == Journal { continued_secs, ..own.clone() }
        });
        if is_own {
            self.known = found.known;
        }
        Ok(is_own)
    }

    fn split(&mut self, maps: &impl ConfigMaps, journal: &Journal) -> Result<Head> {
        let mut head = Head::default();
        let Value::Object(fields) = json!(journal) else { return Ok(head) };
        for (field, value) in fields {
            let content = value.to_string();
            if content.len() <= JOURNAL_FIELD_BYTES_MAX {
                head.fields.insert(field, value);
                continue;
            }

            let mut rest = content.as_str();
            let mut names = Vec::new();
            while !rest.is_empty() {
                let (part, after) = rest.split_at(rest.floor_char_boundary(JOURNAL_PART_BYTES_MAX));
                names.push(self.store_part(maps, part)?);
                rest = after;
            }
            head.parts.insert(field, names);
        }
        Ok(head)
    }

    /// Returns its name.
    fn store_part(&mut self, maps: &impl ConfigMaps, content: &str) -> Result<String> {
        let mut hash = DefaultHasher::new();
        content.hash(&mut hash);
        let name = format!("{}-{:016x}", self.name(), hash.finish());

        if !self.parts.contains(&name) && maps.read(&name)?.is_none() {
            let mut map = self.config_map(&name, PART_LABEL, json!({PART_ENTRY: content}));
            map["immutable"] = true.into();
            maps.write("create", &map)?;
        }
        self.parts.insert(name.clone());
        Ok(name)
    }

    fn join(&mut self, maps: &impl ConfigMaps, head: &str) -> Result<Journal> {
        let Head { mut fields, parts } = serde_json::from_str(head).map_err(|error| self.unreadable(error))?;
        for (field, names) in parts {
            let mut content = String::new();
            for name in names {
                let missing = || self.unreadable(std::io::Error::other(format!("its part {name} is missing")));
                let part = maps.read(&name)?.ok_or_else(missing)?;
                content += text(&part["data"][PART_ENTRY]);
                self.parts.insert(name);
            }
            fields.insert(field, serde_json::from_str(&content).map_err(|error| self.unreadable(error))?);
        }
        serde_json::from_value(Value::Object(fields)).map_err(|error| self.unreadable(error))
    }

    fn name(&self) -> String {
        format!("eyrie-recovery-of-{}", self.release)
    }

    fn config_map(&self, name: &str, label: &str, data: Value) -> Value {
        let metadata = json!({"name": name, "labels": {label: self.release}});
        let mut map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        map["data"] = data;
        map
    }

    fn unreadable(&self, source: impl std::error::Error + Send + Sync + 'static) -> Error {
        let what = format!("cannot read the unfinished recovery in the ConfigMap {}", self.name());
        Error::caused(ErrorKind::Unsupported, &what, source)
            .advise("use the release of eyrie that started the recovery; or delete that ConfigMap, and add --at latest")
    }
}

impl ConfigMaps for Kubectl {
    fn read(&self, name: &str) -> Result<Option<Value>> {
        self.get("configmap", name)
    }

    fn write(&self, verb: &str, map: &Value) -> Result<Value> {
        self.submit(verb, map)
    }

    fn delete(&self, which: &str) -> Result<()> {
        self.request(&["delete", "configmap", which, "--ignore-not-found"]).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use eyrie_test_support::assert_says;

    use super::*;
    use crate::json::fields;

    /// An API server with its limit of the size, and its check of versions.
    #[derive(Default)]
    struct Server {
        maps: RefCell<BTreeMap<String, Value>>,
        writes: Cell<usize>,
        /// The number of writes after which all fail.
        fails_after: Cell<Option<usize>>,
        /// Whether a write is stored, but its response is lost.
        times_out: Cell<bool>,
    }

    impl ConfigMaps for Server {
        fn read(&self, name: &str) -> Result<Option<Value>> {
            Ok(self.maps.borrow().get(name).cloned())
        }

        fn write(&self, verb: &str, map: &Value) -> Result<Value> {
            let name = text(&map["metadata"]["name"]);
            let version = self.maps.borrow().get(name).map(|old| old["metadata"]["resourceVersion"].clone());
            let is_current = version == (verb == "replace").then(|| map["metadata"]["resourceVersion"].clone());
            let bytes: usize = fields(&map["data"]).map(|(_, value)| text(value).len()).sum();
            if !is_current || bytes > (1 << 20) || self.fails_after.get() == Some(self.writes.get()) {
                return Err(Error::new(ErrorKind::Tool, "refused"));
            }

            self.writes.set(self.writes.get() + 1);
            let mut stored = map.clone();
            stored["metadata"]["resourceVersion"] = self.writes.get().to_string().into();
            self.maps.borrow_mut().insert(name.to_owned(), stored.clone());
            if self.times_out.get() { Err(Error::new(ErrorKind::Tool, "timeout")) } else { Ok(stored) }
        }

        fn delete(&self, which: &str) -> Result<()> {
            let selector =
                |map: &Value| format!("--selector={PART_LABEL}={}", text(&map["metadata"]["labels"][PART_LABEL]));
            self.maps.borrow_mut().retain(|name, map| name.as_str() != which && selector(map) != which);
            Ok(())
        }
    }

    /// A journal as release 0.2.0 stores it, with rows for so many segments.
    fn released(segments: u64) -> Value {
        let segment = |at: u64| json!({"collection": 1_u64 << 59, "partition": 1_u64 << 58, "segment": (1 << 60) + at});
        let replayed: Vec<Value> = (0..segments).map(segment).collect();
        json!({
            "began_secs": 1, "continued_secs": 1, "site": "ns/r", "has_paused": false,
            "choice": {"is_partial": false, "keeps_queue": false},
            "summary": [], "lost": [], "restore_warnings": [], "undone": [], "warnings": [], "replicas": {},
            "steps": ["restore_data", "verify"], "done": 1, "runs": 1, "objects_copied": 0, "moved": [],
            "replay": {"revision": 7, "keys": {"replayed": replayed}},
        })
    }

    fn journal_of(segments: u64) -> Journal {
        serde_json::from_value(released(segments)).unwrap()
    }

    fn read_back(server: &Server) -> Option<Journal> {
        StoredJournal::read(server, "r").unwrap().journal().cloned()
    }

    #[test]
    fn a_journal_of_any_size_is_stored_and_a_step_costs_one_write() {
        for segments in [3000, 30_000] {
            let server = Server::default();
            let mut journal = Journal { lost: vec!["é€".repeat(200_000)], ..journal_of(segments) };
            let mut stored = StoredJournal::read(&server, "r").unwrap();
            stored.write(&server, &journal).unwrap();

            let before = server.writes.get();
            let mut next = StoredJournal::read(&server, "r").unwrap();
            journal.done += 1;
            next.write(&server, &journal).unwrap();
            assert_eq!(server.writes.get(), before + 1);
            assert!(read_back(&server).is_some_and(|read| read == journal));
            assert!(stored.write(&server, &journal).is_err(), "another command has taken over");

            next.delete(&server).unwrap();
            assert!(server.maps.borrow().is_empty());
        }
    }

    #[test]
    fn a_released_journal_is_continued_and_survives_each_interrupted_write() {
        let old = journal_of(1000);
        let new = journal_of(10_000);
        for writes in 0..3 {
            let server = Server::default();
            let data = json!({"journal.json": released(1000).to_string()});
            server.write("create", &json!({"metadata": {"name": "eyrie-recovery-of-r"}, "data": data})).unwrap();

            server.fails_after.set(Some(1 + writes));
            StoredJournal::read(&server, "r").unwrap().write(&server, &new).unwrap_err();
            assert!(read_back(&server).is_some_and(|read| read == old));

            server.fails_after.set(None);
            StoredJournal::read(&server, "r").unwrap().write(&server, &new).unwrap();
            assert!(read_back(&server).is_some_and(|read| read == new));
        }
    }

    #[test]
    fn heartbeats_that_time_out_do_not_end_a_step_but_a_takeover_does() {
        for is_taken_over in [false, true] {
            let server = Server::default();
            let journal = journal_of(1);
            let mut stored = StoredJournal::read(&server, "r").unwrap();
            stored.write(&server, &journal).unwrap();

            server.times_out.set(true);
            for continued_secs in [601, 1201] {
                stored.write_heartbeat(&server, &Journal { continued_secs, ..journal.clone() });
            }
            server.times_out.set(false);
            let last = read_back(&server).unwrap();
            assert_eq!(last.continued_secs, 1201);

            if is_taken_over {
                StoredJournal::read(&server, "r").unwrap().write(&server, &Journal { runs: 2, ..last }).unwrap();
            }
            assert_eq!(stored.write(&server, &Journal { done: 2, ..journal }).is_err(), is_taken_over);
        }
    }

    #[test]
    fn a_journal_is_not_continued_without_one_of_its_parts() {
        let server = Server::default();
        StoredJournal::read(&server, "r").unwrap().write(&server, &journal_of(1000)).unwrap();
        assert!(server.maps.borrow()["eyrie-recovery-of-r"]["data"][JOURNAL_ENTRY].is_null());

        server.maps.borrow_mut().pop_last();
        assert_says!(StoredJournal::read(&server, "r").unwrap_err(), "part_is_missing");
    }
}
