//! Plans the requests of a verification with one pass over the index, and converts its findings to records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use eyrie_paged::{PagedList, PagedMap, Sorter};

use super::coverage::ObjectSelection;
use super::{Check, Coverage, Part};
use crate::{
    catalog::{Catalog, Full, Timeline},
    ids::{Revision, Seq, StoredPath, TimelineId},
    index::{Index, ReferencedRange},
    limits::{DAMAGED_NAMED_MAX, NAMED_MAX},
    names::{self, PackId},
    packs::{ByPack, pack_of},
    record::{DamagedFile, Depth, Stored, Verified},
};

/// The lengths of the files that a listing of the archive shows. It may lack any of them.
#[derive(Debug, Clone, Default)]
pub struct Listing {
    /// All but packs, by name.
    pub files: PagedMap<String, u64>,
    pub packs: BTreeMap<PackId, u64>,
}

/// A snapshot chain to verify: a full snapshot and the change log that continues it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// Record of the full snapshot.
    pub full: Seq,
    pub timeline: TimelineId,
    /// First revision.
    pub from: Revision,
    /// Last revision.
    pub up_to: Revision,
    /// The files that the chain requires, without objects.
    pub files: BTreeSet<StoredPath>,
    objects: Count,
}

/// The requests of a verification. An object needs none if it is not read and the listing confirms its length.
#[derive(Debug, Clone)]
pub struct VerifyPlan {
    /// The chains to verify, sorted by timeline and revision.
    pub chains: Vec<Chain>,
    /// All files but objects, each one once.
    pub checks: Vec<Check>,
    /// The objects with a file of their own that need a request.
    pub single: PagedList<Check>,
    /// The packed objects that need one.
    pub packed: ByPack<Check>,
    /// Number of all files and objects that are checked.
    pub files: u64,
    /// Total bytes to read.
    pub read_bytes: u64,
    /// How thoroughly the files are checked.
    pub depth: Depth,
}

/// A number of objects, and the bytes that are read of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Count {
    files: u64,
    bytes: u64,
}

impl Listing {
    /// Whether the listing shows the file with its length, or a pack that is long enough for the object and a table of
    /// contents.
    pub fn confirms(&self, stored: &Stored) -> bool {
        match names::packed_at(&stored.path) {
            Some(at) => self.packs.get(&at.pack).is_some_and(|len| *len > at.offset.saturating_add(stored.len)),
            None => self.files.get(stored.path.as_str()) == Some(stored.len),
        }
    }
}

/// Plans the verification of the chains that begin with the full snapshots `fulls`; unknown ones are skipped. Includes
/// the objects that a revision of a chain references according to the index.
pub fn verify_plan(
    catalog: &Catalog,
    index: &Index,
    listing: &Listing,
    fulls: &[Seq],
    coverage: &Coverage,
) -> VerifyPlan {
    let mut checks = BTreeMap::new();
    let fulls = fulls.iter().filter_map(|seq| catalog.full(*seq));
    let mut chains: Vec<Chain> =
        fulls.map(|(line, full)| plan_chain(catalog, line, full, coverage, &mut checks)).collect();
    chains.sort_by_key(|chain| (chain.timeline, chain.from));

    let checks: Vec<Check> = checks.into_values().collect();
    let mut plan = VerifyPlan {
        chains,
        files: checks.len() as u64,
        read_bytes: checks.iter().map(Check::read_bytes).fold(0, u64::saturating_add),
        checks,
        single: PagedList::new(),
        packed: PagedList::new(),
        depth: coverage.depth(),
    };
    plan.add_objects(catalog, index, listing, coverage);
    plan
}

/// Adds the chain's files to `checks`.
fn plan_chain(
    catalog: &Catalog,
    line: &Timeline,
    full: &Full,
    coverage: &Coverage,
    checks: &mut BTreeMap<StoredPath, Check>,
) -> Chain {
    let mut files = BTreeSet::new();
    let mut add = |seq: Seq, stored: &Stored, is: Part| {
        if coverage.includes(stored) {
            files.insert(stored.path.clone());
            let read = coverage.reads_metadata(catalog, seq, stored, &is);
            let check = || Check { stored: stored.clone(), read, is, uses: Vec::new() };
            checks.entry(stored.path.clone()).or_insert_with(check);
        }
    };

    let from = full.taken.revision;
    let mut up_to = from;
    add(full.seq, &full.taken.stored, Part::Full(from));
    for piece in line.chain(full) {
        let segment = &piece.segment;
        up_to = up_to.max(segment.last);
        // an inline segment is verified with the catalog
        if segment.inline.is_none() {
            add(piece.seq, &segment.stored, Part::Tail(segment.first, segment.last));
        }
    }
    for one in line.rows.needed(from, up_to) {
        add(one.seq, &one.file.stored, Part::Rows(one.file.oldest_ms, one.file.newest_ms));
    }
    for (seq, piece) in catalog.pieces() {
        add(seq, &piece.stored, Part::Index);
    }
    Chain { full: full.seq, timeline: line.id, from, up_to, files, objects: Count::default() }
}

impl VerifyPlan {
    /// The positions of the chains that need an object with these uses; of all if they are unknown.
    pub fn chains_needing(&self, uses: &[ReferencedRange]) -> Vec<Range<usize>> {
        // a later chain of a timeline does not end earlier
        let of_use = |one: &ReferencedRange| {
            let to = one.to.unwrap_or(Revision(i64::MAX));
            let start = self.chains.partition_point(|chain| (chain.timeline, chain.up_to) < (one.timeline, one.from));
            start..self.chains.partition_point(|chain| (chain.timeline, chain.from) <= (one.timeline, to))
        };
        let mut ranges: Vec<Range<usize>> = uses.iter().map(of_use).collect();
        ranges.extend(uses.is_empty().then_some(0..self.chains.len()));

        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|later, earlier| {
            let overlaps = later.start <= earlier.end;
            if overlaps {
                earlier.end = earlier.end.max(later.end);
            }
            overlaps
        });
        ranges
    }

    /// The result for each chain as catalog records, and the damaged objects for which those have no room. `wrong` has
    /// the damaged ones of [`VerifyPlan::checks`], and `objects` the damaged objects, each with its damage.
    pub fn verdicts(
        &self,
        wrong: &BTreeMap<StoredPath, String>,
        objects: impl Iterator<Item = (Check, String)>,
        took_ms: u64,
    ) -> (Vec<Verified>, Vec<DamagedFile>) {
        let mut others = BTreeMap::new();
        let mut results: Vec<Verified> =
            self.chains.iter().map(|chain| self.verdict_on_metadata(chain, wrong, &mut others, took_ms)).collect();
        for (check, what) in objects {
            let chains: Vec<usize> = self.chains_needing(&check.uses).into_iter().flatten().collect();
            let whole = |at: &usize| {
                let chain = &self.chains[*at];
                ReferencedRange { timeline: chain.timeline, from: chain.from, to: Some(chain.up_to) }
            };
            let uses = if check.uses.is_empty() { chains.iter().map(whole).collect() } else { check.uses };
            let file = DamagedFile { path: check.stored.path, what, uses };
            chains.into_iter().for_each(|at| add_damage(&mut results[at], &mut others, &file));
        }
        (results, others.into_values().collect())
    }

    fn verdict_on_metadata(
        &self,
        chain: &Chain,
        wrong: &BTreeMap<StoredPath, String>,
        others: &mut Others,
        took_ms: u64,
    ) -> Verified {
        let mut result = Verified {
            full: chain.full,
            up_to: chain.up_to,
            depth: self.depth,
            ok: true,
            files: chain.objects.files,
            bytes: chain.objects.bytes,
            damaged: Vec::new(),
            unnamed: Vec::new(),
            addendum: None,
            took_ms,
        };
        for check in self.checks.iter().filter(|check| chain.files.contains(&check.stored.path)) {
            result.files += 1;
            result.bytes = result.bytes.saturating_add(check.read_bytes());
            if let Some(what) = wrong.get(&check.stored.path) {
                let file =
                    DamagedFile { path: check.stored.path.clone(), what: what.clone(), uses: check.uses.clone() };
                add_damage(&mut result, others, &file);
            }
        }
        result
    }

    fn add_objects(&mut self, catalog: &Catalog, index: &Index, listing: &Listing, coverage: &Coverage) {
        let mut selection = ObjectSelection::new(catalog, coverage, index.len(), listing);
        let mut packed = Sorter::default();
        // by the first chain that needs them and the one after the last
        let mut counts: BTreeMap<(usize, usize), Count> = BTreeMap::new();

        for entry in index.chosen_entries() {
            let read = selection.reads(&entry, listing);
            let chains = self.chains_needing(&entry.uses);
            if chains.is_empty() || !coverage.includes(&entry.stored) {
                continue;
            }
            let check = Check { stored: entry.stored, read, is: Part::Object(entry.source), uses: entry.uses };
            let count = Count { files: 1, bytes: check.read_bytes() };
            for range in chains {
                counts.entry((range.start, range.end)).or_default().add(count);
            }
            self.files += 1;
            self.read_bytes = self.read_bytes.saturating_add(count.bytes);

            if read || !listing.confirms(&check.stored) {
                match pack_of(&check.stored) {
                    Some(pack) => packed.push(pack, check),
                    None => self.single.push(check),
                }
            }
        }

        self.packed = packed.finish();
        for ((start, end), count) in counts {
            for chain in &mut self.chains[start..end] {
                chain.objects.add(count);
            }
        }
    }
}

impl Count {
    fn add(&mut self, other: Self) {
        self.files += other.files;
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// The damaged files for addenda.
type Others = BTreeMap<StoredPath, DamagedFile>;

/// Names the file in the result or in `others`. Beyond both limits, merges its revisions into one range per timeline.
fn add_damage(result: &mut Verified, others: &mut Others, file: &DamagedFile) {
    result.ok = false;
    if result.damaged.len() < NAMED_MAX {
        return result.damaged.push(file.clone());
    }
    // a result of all data replaces the earlier findings, which would be forgotten if its addenda were not written
    result.depth = Depth::Structure;
    if others.len() < DAMAGED_NAMED_MAX {
        others.entry(file.path.clone()).or_insert_with(|| file.clone());
    }
    if !others.contains_key(&file.path) {
        for one in &file.uses {
            match result.unnamed.binary_search_by_key(&one.timeline, |all| all.timeline) {
                Ok(at) => {
                    let all = &mut result.unnamed[at];
                    all.from = all.from.min(one.from);
                    all.to = all.to.zip(one.to).map(|(a, b)| a.max(b));
                }
                Err(at) => result.unnamed.insert(at, *one),
            }
        }
    }
}
