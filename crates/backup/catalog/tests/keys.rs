//! Which keys a point in time needs, and that a removed key reads no new file, also not through key rings.

use eyrie_catalog::keys::{KeyRequest, KeyRing, KeyState, KeysChanged};
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::{ObjectsMirrored, RowFile, RowLogStart, RowMark, RowsCut, WriterTookOver};
use eyrie_catalog::{Entry, Index, Line, RecordBody, ReferencedRange, Revision, Seq, SourcePath, TimelineId};

use crate::common::{Archive, cut_record, full_record, hash, plain, stored, unused_object};

const TIMELINE: TimelineId = TimelineId(1);

#[test]
fn the_needed_keys_are_those_that_decrypt_every_file_of_a_point() {
    let lists = ["", "a", "b", "a b", "c"];
    for number in 0..lists.len().pow(4) {
        let periods = [0, 1, 2, 3].map(|at| lists[number / lists.len().pow(at) % lists.len()]);
        let (mut archive, index) = write_one_file_per_period(periods);
        let check = |archive: &Archive, given: &str, known: &str| {
            let has_one = |keys: &str, any: &[String]| any.iter().any(|key| list(keys).contains(key));
            let decrypts = periods.iter().all(|period| period.is_empty() || has_one(known, &list(period)));
            let [exact, estimate] = [Some(&index), None]
                .map(|index| archive.catalog.keys_needed(archive.catalog.current(), Revision(11), index));
            let clear = periods.iter().filter(|period| period.is_empty()).count() as u64;

            let case = format!("{periods:?} with {given}: {exact:?}, {estimate:?}");
            assert_eq!(exact.recipients.iter().all(|any| has_one(given, any)), decrypts, "{case}");
            assert_eq!(exact.clear_files + exact.clear_objects, clear, "{case}");
            assert!(decrypts || !estimate.recipients.iter().all(|any| has_one(given, any)), "{case}");
            assert!(estimate.clear_files + estimate.clear_objects >= clear, "{case}");
        };

        for given in ["new", "new a", "new b", "new c", "new a b", "new a c", "new b c", "new a b c"] {
            check(&archive, given, given);
        }
        archive.write(change_keys(vec![ring("b", "a"), ring("c", "b")], "", "new"));
        for (given, known) in [("new a", "a"), ("new b", "a b"), ("new c", "a b c")] {
            check(&archive, given, known);
        }
    }
}

#[test]
fn a_plan_gives_added_keys_all_files_and_no_more_private_keys_than_that_needs() {
    let mut archive = Archive::open();
    archive.write(take_over(&archive, "a"));
    archive.write(take_over(&archive, "b c"));
    let keys = KeyState { rings: vec![ring("a", "b")], ..KeyState::default() };
    // added, removed, configured and available keys; the recipients, the ring, and whether the removal must wait
    let cases = [
        (["new", "", "", "a b c"], Some(("b c new", "a b", false))),
        (["new", "c", "", "a b c"], Some(("b new", "a c", true))),
        (["new", "", "b c other", "b"], Some(("b c other new", "b", false))),
        (["b new", "", "", "a b"], Some(("b c new", "a b", false))),
        (["", "b", "", ""], Some(("c", "", true))),
        (["", "a", "new", ""], Some(("new", "", true))),
        (["new", "", "", "other"], None),
        (["", "mistyped", "", ""], None),
        (["", "a", "", ""], None),
        (["", "b c", "", ""], None),
    ];
    for (case, expected) in cases {
        let [add, remove, configured, available] = case.map(list);
        let request = KeyRequest { add, remove, configured, available, is_backup_running: true };
        let plan = archive.catalog.plan_keys(&keys, &request).ok();
        let plan = plan.map(|plan| (plan.recipients, plan.holds, plan.in_use.is_some()));
        assert_eq!(plan, expected.map(|(recipients, holds, waits)| (list(recipients), list(holds), waits)), "{case:?}");
    }
}

#[test]
fn after_a_removal_no_record_names_a_recipient_that_the_removed_key_knows() {
    let list_readers = |archive: &Archive| -> Vec<String> {
        let all = archive.catalog.key_access(archive.catalog.key_state());
        all.into_iter().filter(|one| one.reads_new_files).map(|one| one.key).collect()
    };
    let mut archive = Archive::open();
    archive.write(take_over(&archive, "a b"));
    archive.write(change_keys(vec![ring("stolen", "a")], "", "a b stolen"));
    assert_eq!(list_readers(&archive), ["a", "b", "stolen"]);

    archive.write(change_keys(Vec::new(), "stolen", "b"));
    assert_eq!(list_readers(&archive), ["b"]);
    for (recipients, is_allowed) in [("b new", true), ("stolen", false), ("b a", false)] {
        for record in [take_over(&archive, recipients), change_keys(Vec::new(), "", recipients)] {
            assert_eq!(archive.catalog.draft(&archive.writer, archive.now, record).is_ok(), is_allowed, "{recipients}");
        }
    }
}

#[test]
fn a_removed_key_exposes_each_key_that_it_reaches_through_rings() {
    let rings = vec![ring("b", "c"), ring("other stolen", "a b"), ring("new", "stolen")];
    let keys = KeyState { rings, removed: list("retired stolen").into_iter().collect() };
    for recipients in ["retired", "stolen", "a", "b", "c", "new stolen", "new c", "c new"] {
        assert!(keys.find_exposure(&list(recipients)).is_some(), "{recipients}");
    }
    assert_eq!(keys.find_exposure(&list("new other")), None);
}

#[test]
fn a_later_change_keeps_the_earlier_removals() {
    let removal = |keys| KeyState { rings: Vec::new(), removed: list(keys).into_iter().collect() };
    assert_eq!(removal("a").with(&removal("b")).with(&KeyState::default()), removal("a b"));
}

/// Writes the snapshot, an object, a segment and the rows of revision 11, each for its own recipients. Later files are
/// for the key `new`.
fn write_one_file_per_period(periods: [&str; 4]) -> (Archive, Index) {
    let [of_full, of_object, of_segment, of_rows] = periods.map(|keys| Encoding { zstd: false, age: !keys.is_empty() });
    let mut archive = Archive::open();
    let mut index = Index::new();
    let revision = Revision(11);
    let now = archive.now;
    let from = Revision(10);

    archive.write(take_over(&archive, periods[0]));
    let RecordBody::FullTaken(mut full) = full_record(10, now) else { unreachable!() };
    full.stored = stored(names::full(TIMELINE, from, "a", of_full).unwrap());
    archive.write(RecordBody::FullTaken(full));

    archive.write(take_over(&archive, periods[1]));
    let source = SourcePath::new("object").unwrap();
    let lived_ms = archive.catalog.lived_at(archive.now);
    let file = stored(names::object(&source, of_object).unwrap());
    let sha256 = hash("object");
    let uses = vec![ReferencedRange { timeline: TIMELINE, from: revision, to: Some(revision) }];
    let entry = Entry { source, hash: sha256.into(), stored: file, lived_ms, uses, ..unused_object() };
    index.apply(&[Line::Mirrored(entry)]);
    let piece = stored(names::index(Seq(1), "a", Encoding::default()).unwrap());
    let repaired = Vec::new();
    let mirrored = ObjectsMirrored { piece, objects: 1, bytes: 1, stored_bytes: 1, mirrored_to: None, repaired };
    archive.write(RecordBody::ObjectsMirrored(mirrored));

    archive.write(take_over(&archive, periods[2]));
    let RecordBody::TailCut(mut cut) = cut_record(11, 11) else { unreachable!() };
    cut.segment.stored = stored(names::tail(TIMELINE, revision, revision, "a", of_segment).unwrap());
    archive.write(RecordBody::TailCut(cut));

    archive.write(take_over(&archive, periods[3]));
    let stored = stored(names::rows(TIMELINE, 0, 0, "a").unwrap());
    let is_encrypted = of_rows.age;
    let head = plain();
    let file =
        RowFile { first: 0, last: 0, oldest_ms: now, before_ms: now, newest_ms: now, is_encrypted, head, stored };
    let log = RowLogStart { began_ms: now, from, queue: "rocksmq".into(), is_streaming: false, lacks_until_ms: None };
    let mark = RowMark { parts: 1, revision, ..RowMark::default() };
    archive.write(RecordBody::RowsCut(RowsCut { log, file: Some(file), mark }));

    archive.write(take_over(&archive, "new"));
    (archive, index)
}

fn take_over(archive: &Archive, recipients: &str) -> RecordBody {
    let fence = archive.catalog.fence() + 1;
    let was = archive.writer.clone();
    let why = "a test".into();
    let sealed_to = list(recipients);
    let accepted = Vec::new();
    RecordBody::WriterTookOver(WriterTookOver { fence, was, why, sealed_to, program: None, retention: None, accepted })
}

fn change_keys(rings: Vec<KeyRing>, removed: &str, recipients: &str) -> RecordBody {
    let keys = KeyState { rings, removed: list(removed).into_iter().collect() };
    RecordBody::KeysChanged(KeysChanged { keys, sealed_to: list(recipients) })
}

fn ring(to: &str, holds: &str) -> KeyRing {
    KeyRing { sealed_to: list(to), holds: list(holds), content: String::new() }
}

fn list(keys: &str) -> Vec<String> {
    keys.split_whitespace().map(str::to_owned).collect()
}
