use eyrie_basics::UnixMillis;
use eyrie_disk::bbolt::Extent;
use eyrie_disk::snapshot::{Export, Source};
use eyrie_state::record::{META_COMPACT_FINISHED, POSITION_KEY_LEN, revision_bytes};
use eyrie_state::{Bucket, LogIndex, Revision, TableFault, Term};
use proptest::prelude::*;

use super::*;

fn put(key: &str, value: &str, version: i64) -> Event {
    let key = Bytes::from(key.to_owned());
    let value = Bytes::from(value.to_owned());
    Event::Put { key, value, create_revision: Revision(2), version, lease: LeaseId(7) }
}

/// The live keys after these revisions, the first of which is 2.
fn applied(revisions: Vec<Vec<Event>>) -> LiveKeys {
    let mut history = History::new(std::env::temp_dir());
    for (events, revision) in revisions.into_iter().zip(2..) {
        history.apply(&RevisionChanges { revision: Revision(revision), received_at: UnixMillis(0), events }).unwrap();
    }
    history.live_keys().unwrap()
}

fn found(live: &LiveKeys) -> Vec<KeyValue> {
    live.in_history().map(|record| KeyValue::decode(record.unwrap().bytes).unwrap()).collect()
}

fn edit(key: &'static str, to: Option<(&'static str, &'static str)>) -> Edit {
    Edit { key: key.into(), to: to.map(|(key, value)| (key.into(), value.into())) }
}

#[test]
fn a_digest_tells_every_field_apart() {
    let base = || applied(vec![vec![put("a", "1", 1), put("b", "2", 1)]]);
    let others = [
        applied(vec![vec![put("a", "1", 2), put("b", "2", 1)]]),
        applied(vec![vec![put("a", "x", 1), put("b", "2", 1)]]),
        applied(vec![vec![put("a", "1", 1), put("c", "2", 1)]]),
        applied(vec![vec![put("a", "1", 1)], vec![put("b", "2", 1)]]),
        applied(vec![vec![put("a", "1", 1)]]),
    ];
    assert_eq!(base().digest(), base().digest());
    for other in others {
        assert_ne!(base().digest(), other.digest(), "{other:?}");
    }
}

#[test]
fn changes_come_one_revision_later_and_keep_what_they_do_not_change() {
    let old =
        [put("m/meta/a", "1", 1), put("m/meta/b", "2", 1), put("m/meta/session/rootcoord", "3", 4), put("x", "4", 1)];
    let live = applied(vec![old.into()]);
    assert_eq!(live.pairs().count(), 3, "only Milvus's keys are pairs");
    let edits = vec![
        edit("m/meta/a", None),
        edit("m/meta/b", Some(("z", "2"))),
        edit("m/meta/session/rootcoord", Some(("m/meta/session/rootcoord", "9"))),
    ];
    let live = live.edit(edits).unwrap();
    assert_eq!((live.revision, live.digest().keys), (3, 3));
    let [untouched, moved, changed] = &found(&live)[..] else { panic!("{live:?}") };
    assert_eq!((&untouched.key[..], untouched.mod_revision, untouched.version), (&b"x"[..], 2, 1));
    assert_eq!((&moved.key[..], &moved.value[..], &changed.value[..]), (&b"z"[..], &b"2"[..], &b"9"[..]));
    assert_eq!((moved.create_revision, moved.mod_revision, moved.version, moved.lease), (3, 3, 1, 7));
    assert_eq!((changed.create_revision, changed.mod_revision, changed.version), (2, 3, 5));
    let order: Vec<_> = live.in_history().map(|record| record.unwrap().at).map(|at| (at.main, at.sub)).collect();
    assert_eq!(order, [(2, 3), (3, 0), (3, 1)]);
    let live = live.edit(Vec::new()).unwrap();
    assert_eq!(live.revision, 3);
}

#[test]
fn a_place_that_is_taken_is_seen() {
    let live = applied(vec![vec![put("a", "1", 1), put("b", "2", 1)]]);
    let to = |key, to| edit(key, Some((to, "")));
    let collisions = |edits: &[Edit]| collisions(&live, edits).unwrap();
    assert_eq!(collisions(&[to("a", "b")]), ["b"]);
    assert_eq!(collisions(&[to("a", "x"), to("b", "x")]), ["x"]);
    assert!(collisions(&[to("a", "b"), to("b", "c")]).is_empty());
    assert!(collisions(&[to("a", "a")]).is_empty());
}

/// A store with any history, compacted at a revision.
struct Stored {
    records: Vec<(Position, bool, Vec<u8>)>,
    compacted: i64,
}

impl Source for &Stored {
    fn history_extent(&self) -> Result<Extent, TableFault> {
        let bytes = self.records.iter().map(|(_, _, record)| (POSITION_KEY_LEN + 1 + record.len()) as u64).sum();
        Ok(Extent { records: self.records.len() as u64, bytes, key_len_max: POSITION_KEY_LEN + 1 })
    }

    fn history(&self, visit: &mut dyn FnMut(Position, bool, &[u8]) -> bool) -> Result<(), TableFault> {
        let _ = self.records.iter().all(|(at, tombstone, record)| visit(*at, *tombstone, record));
        Ok(())
    }

    fn small(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        if bucket == Bucket::Meta && self.compacted > 0 {
            visit(META_COMPACT_FINISHED, &revision_bytes(Position { main: self.compacted, sub: 0 }));
        }
        Ok(())
    }

    fn applied(&self) -> (LogIndex, Term) {
        (LogIndex(1), Term(1))
    }
}

impl Stored {
    /// Each operation is a key and its new value, or `None` to delete it. An empty key raises the revision by 100.
    fn of(operations: &[(u8, Option<u16>)], compacted: usize) -> Self {
        let mut stored = Self { records: Vec::new(), compacted: 0 };
        let mut main = 1;
        for (number, (key, value)) in operations.iter().enumerate() {
            main += if *key == 0 { 100 } else { 1 };
            let name = format!("key-{}{key}", "long-".repeat(usize::from(*key % 3)));
            let mut kv = KeyValue { key: name.into(), ..KeyValue::default() };
            if let Some(value) = value {
                (kv.value, kv.mod_revision, kv.version) = (value.to_string().into(), main, 1);
            }
            let record = if *key == 0 { Vec::new() } else { kv.encode_to_vec() };
            stored.records.push((Position { main, sub: 0 }, *key > 0 && value.is_none(), record));
            if number < compacted {
                stored.compacted = main;
            }
        }
        stored
    }

    /// The live record of each key.
    fn live(&self) -> BTreeMap<Vec<u8>, (Position, &[u8])> {
        let mut live = BTreeMap::new();
        for (at, tombstone, record) in self.records.iter().filter(|(_, _, record)| !record.is_empty()) {
            let key = record[record::view(record).unwrap().key].to_vec();
            match tombstone {
                true => drop(live.remove(&key)),
                false => drop(live.insert(key, (*at, &record[..]))),
            }
        }
        live
    }
}

proptest! {
    #[test]
    fn the_newest_record_of_each_key_is_found(
        operations in prop::collection::vec((0u8..20, prop::option::weighted(0.8, any::<u16>())), 0..200),
        compacted in 0usize..200,
        run_len in 1usize..4000,
    ) {
        let stored = Stored::of(&operations, compacted);
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        Export::plan(&stored).unwrap().write_to(std::fs::File::create_new(&path).unwrap()).unwrap();
        let file = SnapshotFile::open(&path, false).unwrap();

        let mut history = History::new(folder.path().to_path_buf());
        history.runs = Runs::with_run_len(folder.path().to_path_buf(), run_len);
        history.read(&file).unwrap();
        let live = stored.live();
        prop_assert_eq!(history.count().unwrap(), live.len() as u64);
        prop_assert_eq!(history.hash_kv(&file).unwrap(), file.hash_kv(0).unwrap());

        let keys = history.live_keys().unwrap();
        let found: Vec<(Position, Vec<u8>)> =
            keys.in_history().map(|record| record.unwrap()).map(|record| (record.at, record.bytes.to_vec())).collect();
        let mut expected: Vec<(Position, Vec<u8>)> = live.values().map(|(at, record)| (*at, record.to_vec())).collect();
        expected.sort();
        prop_assert_eq!(found, expected);
        let mut digester = Digester::default();
        for (key, (_, record)) in &live {
            let view = record::view(record).unwrap();
            digester.take(key, &record[view.value], [view.create_revision, view.mod_revision, view.version, view.lease.0]);
        }
        prop_assert_eq!(keys.digest(), &digester.finish());
    }
}

#[test]
fn a_temporary_file_that_changed_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    for changed in [false, true] {
        let mut runs = Runs::with_run_len(folder.path().to_path_buf(), 100);
        for main in 1..100 {
            let kv = KeyValue { key: format!("key-{main}").into(), ..KeyValue::default() };
            runs.push(Position { main, sub: 0 }, false, &kv.encode_to_vec()).unwrap();
        }
        if changed {
            runs.flip_a_byte();
        }
        assert_eq!(runs.merge(|_| {}).is_err(), changed);
    }
}
