//! A random history of an archive that checks the retention rules at every expiry.

use eyrie_catalog::{
    Catalog, Entry, Index, Line, LivedMillis, RecordBody, ReferencedRange, Revision, Seq, SourcePath, StoredPath,
    TimelineId, UnixMillis, names,
    record::{
        DamagedFile, DeletionDone, Depth, Expired, IndexMerged, ObjectsMirrored, ObjectsRemoved, Stored, TimelineBegan,
        Verified,
    },
    retention::{ByUse, Kept, Period, Policy, RetainedItem, Rule, orphans, plan, plan_objects},
};
use std::collections::{BTreeMap, BTreeSet};

use crate::common::{self, Archive, Chance, hash, source};

const HOUR: i64 = 3_600_000;
const YEAR: i64 = 365 * 24 * HOUR;

/// A bucket, a clock that jumps, and an object index.
pub(crate) struct RandomHistory {
    archive: Archive,
    chance: Chance,
    policy: Policy,
    index: Index,
    /// Index files by name.
    pieces: BTreeMap<String, Vec<Line>>,
    revision: i64,
    objects: u64,
    /// Number of expiries that deleted something.
    pub(crate) removed: u64,
}

impl RandomHistory {
    pub(crate) fn new(seed: u64) -> Self {
        let mut chance = Chance(seed);
        let policy = any_policy(&mut chance);
        Self {
            archive: Archive::open(),
            policy,
            index: Index::new(),
            pieces: BTreeMap::new(),
            revision: 1 + chance.below(100) as i64,
            objects: 0,
            removed: 0,
            chance,
        }
    }

    pub(crate) fn step(&mut self) {
        self.pass_time();
        match self.chance.below(100) {
            0..=24 => self.full(),
            25..=54 => self.cut(),
            55..=58 => self.gap(),
            59..=68 => self.verify(),
            69..=74 => self.merge(),
            75..=76 => self.timeline(),
            77..=86 => self.mirror(),
            87..=90 => {
                let name = self.archive.catalog.checkpoint_file().0;
                self.archive.checkpoint();
                assert!(self.archive.files.contains_key(name.as_str()));
            }
            _ => self.expire(),
        }
    }

    fn pass_time(&mut self) {
        let chance = &mut self.chance;
        let jump = match chance.below(40) {
            0 => chance.below(20 * YEAR as u64) as i64,
            1 => -(chance.below(20 * YEAR as u64) as i64),
            2..=8 => 0,
            9 => i64::MAX / 4,
            10 => -i64::MAX / 4,
            _ => chance.below(20 * HOUR as u64) as i64,
        };
        let now = &mut self.archive.now.0;
        *now = now.saturating_add(jump).clamp(-i64::MAX / 2, i64::MAX / 2);
    }

    fn line_head(&self) -> i64 {
        self.archive.catalog.current().newest_revision().map_or(0, |revision| revision.0)
    }

    fn full(&mut self) {
        self.revision = self.revision.max(self.line_head()) + self.chance.below(3) as i64;
        if self.archive.catalog.current().tail_head.is_some() && self.chance.below(2) == 0 {
            self.revision = self.line_head();
        }
        self.archive.full(self.revision);
        self.data_files();
    }

    fn cut(&mut self) {
        let Some(head) = self.archive.catalog.current().tail_head else { return };
        let last = head.0 + 1 + self.chance.below(20) as i64;
        self.archive.cut(head.0 + 1, last);
        self.data_files();
    }

    fn gap(&mut self) {
        if let Some(head) = self.archive.catalog.current().tail_head {
            self.archive.gap(head.0 + 1);
            self.revision = head.0 + 1 + self.chance.below(10) as i64;
        }
    }

    fn verify(&mut self) {
        let fulls: Vec<Seq> = self.archive.catalog.fulls().iter().map(|(_, full)| full.seq).collect();
        let Some(full) = self.chance.pick(&fulls) else { return };
        let (line, found) = self.archive.catalog.full(full).unwrap();
        let chain: Vec<StoredPath> = line.chain(found).map(|piece| piece.segment.stored.path.clone()).collect();
        let up_to = line.chain(found).last().map_or(found.taken.revision, |piece| piece.segment.last);
        let mut damaged = Vec::new();
        if self.chance.below(4) == 0 {
            let path = self.chance.pick(&chain).unwrap_or(found.taken.stored.path.clone());
            damaged.push(DamagedFile { path, what: "too short".into(), uses: Vec::new() });
        }
        let depth = if self.chance.below(4) == 0 { Depth::Structure } else { Depth::Data };
        let ok = damaged.is_empty();
        self.archive.write(RecordBody::Verified(Verified {
            full,
            up_to,
            depth,
            ok,
            files: 1,
            bytes: 1,
            damaged,
            unnamed: Vec::new(),
            addendum: None,
            took_ms: 1,
        }));
    }

    fn merge(&mut self) {
        let firsts: Vec<i64> = self.archive.catalog.current().tail.keys().map(|first| first.0).collect();
        let Some(first) = self.chance.pick(&firsts) else { return };
        let mut last = None;
        for piece in self.archive.catalog.current().tail.range(Revision(first)..).map(|(_, piece)| piece).take(4) {
            if last.is_some_and(|last: Revision| last.next() != piece.segment.first) {
                break;
            }
            last = Some(piece.segment.last);
        }
        self.archive.merge(first, last.unwrap().0);
        self.data_files();
    }

    fn timeline(&mut self) {
        let why = "restored".into();
        self.archive.write(RecordBody::TimelineBegan(TimelineBegan { parent: None, why, source: source() }));
        self.revision = 1 + self.chance.below(1000) as i64;
    }

    /// Adds objects that are referenced from about now on, and ends some references; sometimes merges the index.
    fn mirror(&mut self) {
        let catalog = &self.archive.catalog;
        let timeline = catalog.current().id;
        let head = self.line_head();
        let lived_ms = catalog.lived_at(self.archive.now);
        let mut lines = Vec::new();
        for _ in 0..=self.chance.below(3) {
            self.objects += 1;
            let source = SourcePath::new(format!("files/insert_log/{:06}", self.objects)).unwrap();
            let from = Revision((head - self.chance.below(30) as i64).max(0));
            let to = (self.chance.below(2) == 0).then(|| Revision(from.0 + self.chance.below(40) as i64));
            let stored = common::stored(names::object(&source, names::Encoding::default()).unwrap());
            self.archive.files.insert(stored.path.to_string(), Vec::new());
            let uses = vec![ReferencedRange { timeline, from, to }];
            lines.push(Line::Mirrored(Entry {
                source,
                len: 7,
                hash: hash("7").into(),
                stored,
                lived_ms,
                uses,
                ..common::unused_object()
            }));
        }
        let open = |entry: &Entry| entry.uses.iter().any(|one| one.timeline == timeline && one.to.is_none());
        let used: Vec<SourcePath> = self.index.entries().filter(open).map(|entry| entry.source.clone()).collect();
        if let Some(source) = self.chance.pick(&used) {
            lines.push(Line::Released { source, timeline, to: Revision(head), proof: None });
        }
        self.index.apply(&lines);
        let objects = lines.iter().filter(|line| matches!(line, Line::Mirrored(_))).count() as u64;
        let piece = self.piece(lines);
        let bytes = 7 * objects;
        let what = ObjectsMirrored {
            piece,
            objects,
            bytes,
            stored_bytes: 1000 * objects,
            mirrored_to: None,
            repaired: Vec::new(),
        };
        self.archive.write(RecordBody::ObjectsMirrored(what));
        if self.chance.below(4) == 0 {
            let lines = eyrie_catalog::index::decode_piece(&self.index.merged()).unwrap();
            let up_to = self.archive.catalog.head().seq;
            let objects = lines.len() as u64;
            let piece = self.piece(lines);
            let bytes = 7 * objects;
            let stored_bytes = 1000 * objects;
            self.archive.write(RecordBody::IndexMerged(IndexMerged {
                is_rebuilt: false,
                piece,
                from: None,
                up_to,
                objects,
                bytes,
                stored_bytes,
            }));
        }
    }

    fn piece(&mut self, lines: Vec<Line>) -> Stored {
        let nonce = format!("p{}", self.pieces.len());
        let path = names::index(self.archive.catalog.head().seq, &nonce, names::Encoding::default()).unwrap();
        self.pieces.insert(path.to_string(), lines);
        self.archive.files.insert(path.to_string(), Vec::new());
        common::stored(path)
    }

    /// Adds every file that the catalog names to the bucket.
    fn data_files(&mut self) {
        for path in named_files(&self.archive.catalog) {
            self.archive.files.entry(path).or_default();
        }
    }

    pub(crate) fn expire(&mut self) {
        let before = self.archive.catalog.clone();
        let now = self.archive.now;
        let policy = self.policy.clone();
        let plan = plan(&before, &policy, now).unwrap();
        assert!(plan.fits(&before));
        let references = ByUse { current: before.current().id };
        let objects = plan_objects(&plan, &self.index, &references);
        let mut expired = plan.record();
        if plan.is_empty() && objects.removed.is_empty() {
            return;
        }
        self.removed += 1;
        if !objects.removed.is_empty() {
            let list = self.piece(eyrie_catalog::index::decode_piece(&objects.list()).unwrap());
            let (bytes, stored_bytes) = objects.bytes();
            let count = objects.removed.len() as u64;
            expired.objects = Some(ObjectsRemoved { list, objects: count, bytes, stored_bytes });
        }
        must_refuse_the_last_chain(&self.archive, &expired);
        // The expiry may include replaced segments; all other files are kept until a record names them.
        let seq = self.archive.write(RecordBody::Expired(expired));
        for entry in objects.removed.iter() {
            self.index.apply(&[Line::Removed { source: entry.source.clone(), stored: None }]);
        }
        let after = self.archive.catalog.clone();
        what_must_stay_stays(&before, &after, &policy, now);
        kept_is_what_stays(&after, &plan.kept);
        young_things_stay(&plan.items, &policy);
        removed_objects_are_needed_by_none(&Vec::from_iter(objects.removed), &after);
        self.killed_anywhere(seq);
    }

    /// Deletes in the order of the plan with crashes at random points; each run reads the bucket again.
    fn killed_anywhere(&mut self, expiry: Seq) {
        loop {
            let reading = self.archive.load(None).unwrap();
            assert_eq!(reading.damage, []);
            assert_eq!(reading.catalog, self.archive.catalog, "what is read is what was written");
            let Some((_, rest)) = reading.catalog.unswept().find(|(seq, _)| *seq == expiry) else { break };
            let mut names: Vec<String> = rest.names().map(|name| name.to_string()).collect();
            if let Some(list) = &rest.objects {
                let stored =
                    |line: &Line| names::object(line.source(), names::Encoding::default()).unwrap().to_string();
                names.extend(self.pieces[list.path.as_str()].iter().map(stored));
            }
            let killed_at = self.chance.below(3 * names.len() as u64 + 3) as usize;
            for name in names.iter().take(killed_at) {
                self.archive.files.remove(name);
            }
            if killed_at > names.len() {
                self.archive.write(RecordBody::Swept(DeletionDone { expired: expiry, left: Vec::new() }));
            }
        }
        self.nothing_is_lost_or_left();
    }

    /// Checks that exactly the named files exist and that the index matches its files.
    fn nothing_is_lost_or_left(&self) {
        let catalog = &self.archive.catalog;
        let mut expected: BTreeSet<String> = named_files(catalog);
        expected.extend(self.index.entries().map(|entry| entry.stored.path.to_string()));
        expected.extend(catalog.checkpoints().iter().map(|(seq, _)| names::checkpoint(*seq).to_string()));
        expected.insert(names::record(Seq(1)).to_string());
        let records = catalog.records_from().0.max(1)..=catalog.head().seq.0;
        expected.extend(records.map(|seq| names::record(Seq(seq)).to_string()));
        let there: BTreeSet<String> = self.archive.files.keys().cloned().collect();
        assert_eq!(there, expected);

        let mut index = Index::new();
        for (_, piece) in catalog.pieces() {
            index.apply(&self.pieces[piece.stored.path.as_str()]);
        }
        assert_eq!(index, self.index);
        assert_eq!(catalog.totals().objects, self.index.len() as u64);

        // Orphaned files are found, and no others.
        let mut listed: Vec<StoredPath> = there.iter().map(|name| StoredPath::new(name.as_str()).unwrap()).collect();
        let left = [
            "full/0001/1-x.snap",
            "tail/0001/1-2-x.tail",
            "index/1-x.jsonl",
            "objects/x",
            "checkpoint/000000000001.json",
        ];
        let mut left: Vec<StoredPath> = left.iter().map(|name| StoredPath::new(*name).unwrap()).collect();
        left.sort();
        listed.extend(left.iter().cloned());
        listed.push(StoredPath::new("notes/mine.txt").unwrap());
        assert_eq!(Vec::from_iter(orphans(catalog, &self.index, listed.clone(), &BTreeSet::new()).unwrap()), left);
        let in_flight: BTreeSet<StoredPath> = left.into_iter().collect();
        assert!(orphans(catalog, &self.index, listed.clone(), &in_flight).unwrap().is_empty());
        if !self.index.is_empty() {
            assert!(orphans(catalog, &Index::new(), listed, &BTreeSet::new()).is_err());
        }
    }
}

/// All files that records name, except records and checkpoints.
fn named_files(catalog: &Catalog) -> BTreeSet<String> {
    let mut files: BTreeSet<String> = BTreeSet::new();
    for line in catalog.timelines() {
        files.extend(line.fulls.values().map(|full| full.taken.stored.path.to_string()));
        files.extend(line.tail.values().map(|piece| piece.segment.stored.path.to_string()));
    }
    files.extend(catalog.pieces().map(|(_, piece)| piece.stored.path.to_string()));
    files.extend(catalog.superseded().flat_map(|(_, old)| &old.files).map(|file| file.path.to_string()));
    files
}

/// Checks the retention rules independently of the implementation: by what can be restored.
fn what_must_stay_stays(before: &Catalog, after: &Catalog, policy: &Policy, now: UnixMillis) {
    let recoverable = |catalog: &Catalog, timeline: TimelineId, revision: Revision| {
        catalog.timeline(timeline).is_some_and(|line| catalog.runs(line).iter().any(|run| run.has(revision)))
    };
    let lived = before.lived_at(now);
    if let Some((line, full)) = before.last_verified() {
        assert_eq!(after.last_verified().map(|(_, full)| full.seq), Some(full.seq), "the last verified chain");
        let mut chain = line.chain(full).map(|piece| piece.segment.last);
        assert!(chain.all(|last| !recoverable(before, line.id, last) || recoverable(after, line.id, last)));
    } else {
        assert_eq!(before.fulls().len(), after.fulls().len(), "nothing is verified, nothing goes");
    }
    let newest = |catalog: &Catalog| catalog.fulls().last().map(|(_, full)| full.seq);
    assert_eq!(newest(before), newest(after));
    let restorable = |catalog: &Catalog| {
        catalog.timelines().rev().find_map(|line| Some((line.id, catalog.newest_restorable(line)?)))
    };
    assert_eq!(restorable(before), restorable(after), "the newest restorable point");
    if policy.keep_before_loss
        && let Some(loss) = before.source_loss()
    {
        assert!(recoverable(after, loss.timeline, loss.revision), "{loss}");
    }
    for line in before.timelines() {
        for piece in line.tail.values().filter(|piece| age(piece.lived, lived) <= policy.tail.millis()) {
            for revision in [piece.segment.first, piece.segment.last] {
                if recoverable(before, line.id, revision) {
                    assert!(recoverable(after, line.id, revision), "revision {revision} of the tail window");
                }
            }
        }
    }
    for rule in &policy.fulls {
        let slots = |catalog: &Catalog| -> BTreeSet<u64> {
            let fulls = catalog.fulls().into_iter().map(|(_, full)| full);
            let good = fulls.filter(|full| full.verified.is_some() && !catalog.is_damaged(&full.taken.stored.path));
            let young = good.filter(|full| age(full.lived, lived) <= rule.keep.millis());
            young.map(|full| full.lived.0 / rule.every.millis()).collect()
        };
        assert_eq!(slots(before), slots(after), "a verified full for each slot of {}", rule.every);
    }
    let verified = |catalog: &Catalog| {
        let fulls = catalog.fulls().into_iter().map(|(_, full)| full);
        fulls.filter(|full| full.verified.is_some() && !catalog.is_damaged(&full.taken.stored.path)).count()
    };
    assert!(verified(after) >= verified(before).min(policy.keep_last));
}

fn kept_is_what_stays(after: &Catalog, kept: &[Kept]) {
    let mut runs = Vec::new();
    for line in after.timelines() {
        runs.extend(after.runs(line).iter().map(|run| Kept { timeline: line.id, from: run.from, to: run.to }));
    }
    assert_eq!(runs, kept);
}

fn young_things_stay(items: &[eyrie_catalog::retention::PlannedItem], policy: &Policy) {
    for item in items.iter().filter(|item| item.decision.goes()) {
        let merged = matches!(item.subject, RetainedItem::Superseded { .. });
        assert!(merged || item.age_ms >= policy.min_age.millis(), "{item:?}");
    }
}

fn removed_objects_are_needed_by_none(removed: &[Entry], after: &Catalog) {
    for entry in removed {
        for one in &entry.uses {
            assert!(one.to.is_some() || one.timeline != after.current().id, "still in use: {entry:?}");
            let line = after.timeline(one.timeline).unwrap();
            for run in after.runs(line) {
                let meets = one.from <= run.to && one.to.is_none_or(|to| to >= run.from);
                assert!(!meets, "{entry:?} is needed in {run:?}");
            }
        }
    }
}

/// The catalog rejects the deletion of the last chain, no matter how the plan was made.
fn must_refuse_the_last_chain(archive: &Archive, expired: &Expired) {
    let catalog = &archive.catalog;
    let newest = catalog.fulls().last().map(|(_, full)| full.seq);
    for full in newest.into_iter().chain(catalog.last_verified().map(|(_, full)| full.seq)) {
        let mut wrong = expired.clone();
        wrong.fulls.push(full);
        catalog.draft(&archive.writer, archive.now, RecordBody::Expired(wrong)).unwrap_err();
    }
}

fn age(then: LivedMillis, now: LivedMillis) -> u64 {
    now.0 - then.0
}

/// A random valid policy. One in four keeps almost nothing, so that only the catalog's check protects the last chain.
fn any_policy(chance: &mut Chance) -> Policy {
    match chance.below(4) {
        0 => return Policy::default(),
        1 => {
            let hour = Period::hours(1);
            let fulls = vec![Rule { every: hour, keep: hour }];
            let tail = hour;
            let min_age = hour;
            let superseded = hour;
            return Policy { fulls, keep_last: 0, tail, min_age, superseded, keep_before_loss: false };
        }
        _ => {}
    }
    let every = [Period::hours(1), Period::hours(5), Period::days(1), Period::days(3)];
    let keep = [Period::days(3), Period::days(4), Period::days(11), Period::days(60)];
    let rules = chance.below(4);
    // Without `keep-last`, only the rule for the last verified chain keeps it.
    let keep_last = (chance.below(4) as usize).max(usize::from(rules == 0));
    let rule = |chance: &mut Chance| Rule { every: chance.pick(&every).unwrap(), keep: chance.pick(&keep).unwrap() };
    Policy {
        fulls: (0..rules).map(|_| rule(chance)).collect(),
        keep_last,
        tail: chance.pick(&[Period::hours(3), Period::days(1), Period::days(7)]).unwrap(),
        min_age: chance.pick(&[Period::hours(1), Period::days(1)]).unwrap(),
        superseded: Period::hours(1),
        keep_before_loss: true,
    }
}
