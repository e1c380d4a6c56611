//! Plans a verification, and converts its findings to catalog records.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::{
    catalog::{Catalog, Timeline},
    ids::{Revision, Seq, Sha256, SourcePath, StoredPath, TimelineId, UnixMillis},
    index::{Entry, Index, ReferencedRange},
    limits::{NAMED_MAX, ROWS_SAMPLED},
    names::OBJECTS,
    record::{DamagedFile, Depth, Stored, Verified},
    spans::Run,
};

/// How thoroughly to verify.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// Check that all files exist and have the recorded length.
    Structure,
    /// Also read all metadata files and a sample of the objects.
    Sample {
        /// Number of objects to read.
        objects: usize,
        /// Seed for the selection of the objects.
        seed: u64,
    },
    /// Read all files completely.
    Data,
}

impl Coverage {
    /// The corresponding value in catalog records.
    pub fn depth(self) -> Depth {
        match self {
            Self::Structure => Depth::Structure,
            Self::Sample { .. } => Depth::Sample,
            Self::Data => Depth::Data,
        }
    }
}

/// A file to check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The file, with its expected length and hash.
    pub stored: Stored,
    /// Whether to read and hash the file, or only to check its length.
    pub read: bool,
    /// What the file contains.
    pub is: Part,
    /// For an object or a damaged index file: the revisions that depend on it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub uses: Vec<ReferencedRange>,
}

/// What a file contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// A full snapshot of this revision.
    Full(Revision),
    /// A change-log segment with its first and last revision.
    Tail(Revision, Revision),
    /// A file of a row log, with the times of its oldest and its newest message.
    Rows(UnixMillis, UnixMillis),
    /// An index file.
    Index,
    /// A mirrored object.
    Object(SourcePath),
}

/// A snapshot chain to verify: a full snapshot and the change log that continues it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Chain {
    /// Record of the full snapshot.
    pub full: Seq,
    /// The timeline.
    pub timeline: TimelineId,
    /// First revision.
    pub from: Revision,
    /// Last revision.
    pub up_to: Revision,
    /// The files that the chain requires.
    #[serde(skip)]
    pub files: BTreeSet<StoredPath>,
}

/// A verification plan, to be printed or executed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VerifyPlan {
    /// The chains to verify.
    pub chains: Vec<Chain>,
    /// The files to check, each one once.
    pub checks: Vec<Check>,
    /// Total bytes to read.
    pub read_bytes: u64,
    /// How thoroughly the files are checked.
    pub depth: Depth,
}

/// Plans the verification of the chains that begin with the full snapshots `fulls`; unknown ones are skipped. Includes
/// the objects that a revision of a chain references according to the index.
pub fn verify_plan(catalog: &Catalog, index: &Index, fulls: &[Seq], coverage: Coverage) -> VerifyPlan {
    let mut checks: BTreeMap<StoredPath, Check> = BTreeMap::new();
    let read = coverage != Coverage::Structure;
    let sample = sample(index, coverage);
    let mut chains = Vec::new();
    for (line, full) in fulls.iter().filter_map(|seq| catalog.full(*seq)) {
        let revision = full.taken.revision;
        let mut chain =
            Chain { full: full.seq, timeline: line.id, from: revision, up_to: revision, files: BTreeSet::new() };
        let mut add = |chain: &mut Chain, stored: &Stored, read: bool, is: Part, uses: &[ReferencedRange]| {
            chain.files.insert(stored.path.clone());
            let check = || Check { stored: stored.clone(), read, is, uses: uses.to_vec() };
            checks.entry(stored.path.clone()).or_insert_with(check);
        };
        add(&mut chain, &full.taken.stored, read, Part::Full(revision), &[]);
        for piece in line.chain(full) {
            let segment = &piece.segment;
            chain.up_to = chain.up_to.max(segment.last);
            // an inline segment is verified with the catalog
            if segment.inline.is_none() {
                add(&mut chain, &segment.stored, read, Part::Tail(segment.first, segment.last), &[]);
            }
        }
        for file in line.rows.needed(chain.from, chain.up_to).map(|one| &one.file) {
            let is = Part::Rows(file.oldest_ms, file.newest_ms);
            add(&mut chain, &file.stored, reads_rows(coverage, &file.stored), is, &[]);
        }
        for (_, piece) in catalog.pieces() {
            add(&mut chain, &piece.stored, read, Part::Index, &[]);
        }
        let needed: Vec<Entry> = index.entries().filter(|entry| needs(&chain, entry)).collect();
        for entry in needed {
            let read = read && sample.as_ref().is_none_or(|sample| sample.contains(&entry.source));
            add(&mut chain, &entry.stored, read, Part::Object(entry.source.clone()), &entry.uses);
        }
        chains.push(chain);
    }
    let checks: Vec<Check> = checks.into_values().collect();
    let read_bytes =
        checks.iter().filter(|check| check.read).map(|check| check.stored.len).fold(0, u64::saturating_add);
    VerifyPlan { chains, checks, read_bytes, depth: coverage.depth() }
}

impl VerifyPlan {
    /// The result for each chain as catalog records, given the damaged files with a description of the damage.
    pub fn verdicts(&self, wrong: &BTreeMap<StoredPath, String>, took_ms: u64) -> Vec<Verified> {
        let of_chain = |chain: &Chain| {
            let mine = |check: &&Check| chain.files.contains(&check.stored.path);
            let (mut files, mut bytes) = (0, 0_u64);
            for check in self.checks.iter().filter(mine) {
                files += 1;
                bytes = bytes.saturating_add(if check.read { check.stored.len } else { 0 });
            }
            let mut damaged: Vec<DamagedFile> = self
                .checks
                .iter()
                .filter(mine)
                .filter_map(|check| {
                    let (path, what) = wrong.get_key_value(&check.stored.path)?;
                    Some(DamagedFile { path: path.clone(), what: what.clone(), uses: check.uses_in(chain) })
                })
                .collect();
            // Sort metadata first, so that only objects exceed the limit.
            damaged.sort_by_key(|file| file.path.as_str().starts_with(OBJECTS));
            let rest = damaged.split_off(damaged.len().min(NAMED_MAX));
            let unnamed = joined(rest.into_iter().flat_map(|file| file.uses));
            let (full, up_to, depth, ok) = (chain.full, chain.up_to, self.depth, damaged.is_empty());
            Verified { full, up_to, depth, ok, files, bytes, damaged, unnamed, took_ms }
        };
        self.chains.iter().map(of_chain).collect()
    }
}

/// The revisions affected by a damaged file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Loss {
    /// Revisions that can't be restored.
    pub metadata: Vec<ReferencedRange>,
    /// Revisions that can be restored only without one of their objects.
    pub objects: Vec<ReferencedRange>,
}

/// The revisions whose metadata can be restored with the `damaged` files, and not without them. A full snapshot that the
/// previous chain covers causes no loss; a change-log segment affects all revisions up to the next intact snapshot.
pub fn lost_metadata<'a>(catalog: &Catalog, damaged: impl Iterator<Item = &'a StoredPath>) -> Vec<ReferencedRange> {
    let mut intact = catalog.clone();
    intact.damaged.clear();
    let mut without = intact.clone();
    without.damaged.extend(damaged.map(|path| (path.clone(), String::new())));

    let mut lost = Vec::new();
    for line in catalog.timelines() {
        let left = without.runs(line);
        let runs = intact.runs(line).into_iter().flat_map(|run| minus(run, &left));
        lost.extend(runs.map(|run| ReferencedRange { timeline: line.id, from: run.from, to: Some(run.to) }));
    }
    lost
}

/// What the damaged file of `check` contributes to the loss. `lost` is the result of [`lost_metadata`].
pub fn loss(catalog: &Catalog, check: &Check, lost: &[ReferencedRange]) -> Loss {
    let (first, last) = match check.is {
        Part::Object(_) | Part::Index | Part::Rows(..) => {
            return Loss { metadata: Vec::new(), objects: check.uses.clone() };
        }
        Part::Full(revision) => (revision, revision),
        Part::Tail(first, last) => (first, last),
    };
    let has_file = |line: &&Timeline| {
        line.tail.get(&first).is_some_and(|piece| piece.segment.stored.path == check.stored.path)
            || line.fulls.values().any(|full| full.taken.stored.path == check.stored.path)
    };
    let Some(line) = catalog.timelines().find(has_file) else { return Loss::default() };

    let caused = lost.iter().filter(|range| range.meets(line.id, first, last));
    let metadata = caused.map(|range| ReferencedRange { from: range.from.max(first), ..*range }).collect();
    Loss { metadata, objects: Vec::new() }
}

/// The parts of a range that none of the others covers; `others` is sorted.
fn minus(run: Run, others: &[Run]) -> Vec<Run> {
    let (mut rest, mut from) = (Vec::new(), run.from);
    for other in others.iter().filter(|other| other.to >= run.from && other.from <= run.to) {
        if from < other.from {
            rest.push(Run { from, to: other.from.before() });
        }
        from = from.max(other.to.next());
    }
    if from <= run.to {
        rest.push(Run { from, to: run.to });
    }
    rest
}

impl Check {
    /// The revisions that reference the object; if unknown, all revisions of the chain.
    fn uses_in(&self, chain: &Chain) -> Vec<ReferencedRange> {
        if matches!(self.is, Part::Object(_)) && self.uses.is_empty() {
            return vec![ReferencedRange { timeline: chain.timeline, from: chain.from, to: Some(chain.up_to) }];
        }
        self.uses.clone()
    }
}

/// Merges the ranges into one per timeline that includes them all.
fn joined(uses: impl Iterator<Item = ReferencedRange>) -> Vec<ReferencedRange> {
    let mut all: BTreeMap<TimelineId, ReferencedRange> = BTreeMap::new();
    for one in uses {
        let whole = all.entry(one.timeline).or_insert(one);
        whole.from = whole.from.min(one.from);
        whole.to = whole.to.zip(one.to).map(|(a, b)| a.max(b));
    }
    all.into_values().collect()
}

/// Whether a revision of the chain references the object; `true` if its references are unknown.
fn needs(chain: &Chain, entry: &Entry) -> bool {
    entry.uses.is_empty() || entry.uses.iter().any(|one| one.meets(chain.timeline, chain.from, chain.up_to))
}

/// The objects that a sample reads; `None` for other modes.
fn sample(index: &Index, coverage: Coverage) -> Option<BTreeSet<SourcePath>> {
    let Coverage::Sample { objects, seed } = coverage else { return None };
    let mut all: Vec<(Sha256, SourcePath)> =
        index.entries().map(|entry| (draw(seed, &entry.source), entry.source)).collect();
    all.sort_unstable();
    Some(all.into_iter().take(objects).map(|(_, source)| source).collect())
}

/// Whether a file of a row log is read. They are as large as the objects, so a sample has only some of them.
fn reads_rows(coverage: Coverage, file: &Stored) -> bool {
    match coverage {
        Coverage::Structure => false,
        Coverage::Sample { seed, .. } => (file.sha256.0[0] ^ seed.to_le_bytes()[0]).is_multiple_of(ROWS_SAMPLED),
        Coverage::Data => true,
    }
}

/// Deterministic pseudorandom sort key: the same seed selects the same objects.
fn draw(seed: u64, source: &SourcePath) -> Sha256 {
    let mut bytes = seed.to_be_bytes().to_vec();
    bytes.extend_from_slice(source.as_str().as_bytes());
    Sha256::of(&bytes)
}
