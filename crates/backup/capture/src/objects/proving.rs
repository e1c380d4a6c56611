//! Compares archived objects with the source by their proofs, and adds the proofs that the index does not have.
//!
//! ```text
//! comparison   listing or one request ─▶ the index or a restore has this proof ─▶ unchanged
//!                                     └▶ read ─▶ equal, and not written meanwhile ─▶ unchanged, with a new proof
//! background   entries in use without a proof ─▶ read, slowly and one at a time ─▶ the same
//! ```

use std::sync::Arc;
use std::time::Duration;

use eyrie_archive::limits::{CHECKED_BY_LISTING_MIN, LISTED_PER_REQUEST};
use eyrie_catalog::index::Proof;
use eyrie_catalog::{Line, SourcePath};
use eyrie_source::milvus_bucket::proofs::{RestoredProofs, prove_current, prove_listed};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::copy::{Copier, CopyResult, SmallObjects};
use super::shards::{Listing, list_files};
use super::tracker::{Content, Wanted, What};
use super::{Finished, Mirror};
use crate::limits::{PROVING_AFTER, PROVING_BYTES_PER_SEC, PROVING_PAUSE};

/// What a mirror has for comparisons, and has learned from them.
#[derive(Debug)]
pub(super) struct Proving {
    /// A listing of the source, while many objects wait. The first job that needs it makes it.
    listing: Option<Arc<OnceCell<Listing>>>,
    restored: Arc<OnceCell<RestoredProofs>>,
    /// Proofs that are not recorded yet.
    learned: Vec<(String, Proof)>,
    background: JoinSet<Vec<(String, Proof)>>,
    background_from: Instant,
    /// The path at which the search for entries without a proof continues; `None` after the last one.
    next_unproven: Option<String>,
}

/// The comparison of one object with its archived content.
struct Comparison {
    content: Content,
    /// Milvus's root path.
    prefix: String,
    listing: Option<Arc<OnceCell<Listing>>>,
    restored: Arc<OnceCell<RestoredProofs>>,
}

impl Proving {
    pub(super) fn new() -> Self {
        Self {
            listing: None,
            restored: Arc::default(),
            learned: Vec::new(),
            background: JoinSet::new(),
            background_from: Instant::now() + PROVING_AFTER,
            next_unproven: Some(String::new()),
        }
    }

    pub(super) fn has_unrecorded(&self) -> bool {
        !self.learned.is_empty()
    }

    /// The lines for the next index file.
    pub(super) fn take_lines(&mut self) -> Vec<Line> {
        let line = |(path, proof): (String, Proof)| Some(Line::proven(SourcePath::new(path).ok()?, proof));
        std::mem::take(&mut self.learned).into_iter().filter_map(line).collect()
    }
}

impl Mirror {
    /// Starts the job for a requested object.
    pub(super) fn start_copy(&mut self, wanted: Wanted, small: SmallObjects) {
        let copier = Copier { real_path: self.tracker.real_path(&wanted.path), ..self.copier.clone() };
        if let Some(comparison) = self.prepare_comparison(&wanted, &copier) {
            self.jobs.spawn(comparison.run(copier, wanted, small));
            return;
        }
        self.jobs.spawn(async move {
            let outcome = copier.copy_wanted(&wanted, small).await;
            Finished::Copy(wanted.path, outcome)
        });
    }

    /// The source has the archived content of a requested object.
    pub(super) fn take_in_proven(&mut self, path: String, proof: Proof) {
        self.learn_proof(path.clone(), proof);
        self.take_in_copy(path, CopyResult::default());
    }

    /// While no object waits: reads objects whose entries have no proof. A run tries each one once.
    pub(super) fn prove_in_background(&mut self) {
        while let Some(ended) = self.proving.background.try_join_next() {
            for (path, proof) in ended.unwrap_or_default() {
                self.learn_proof(path, proof);
            }
        }
        if self.tracker.waiting() > 0 {
            return;
        }
        self.proving.listing = None;

        let is_due = Instant::now() >= self.proving.background_from && self.proving.background.is_empty();
        if is_due
            && !self.tracker.is_partial()
            && let Some(from) = self.proving.next_unproven.take()
        {
            let (unproven, next) = self.tracker.find_unproven(&from);
            self.proving.next_unproven = next;
            if !unproven.is_empty() {
                self.proving.background.spawn(read_slowly(self.copier.clone(), unproven));
            }
        }
    }

    /// `None` unless the archived content would do, if the source has it.
    fn prepare_comparison(&mut self, wanted: &Wanted, copier: &Copier) -> Option<Comparison> {
        if wanted.what != What::Object || wanted.before.is_none() {
            return None;
        }
        let content = self.tracker.usable_content(&wanted.path, wanted.len)?;
        let prefix = self.tracker.references().first()?.objects_at().prefix();

        let waiting = self.tracker.waiting() as u64;
        if waiting >= CHECKED_BY_LISTING_MIN && waiting * LISTED_PER_REQUEST > self.tracker.recorded_count() as u64 {
            self.proving.listing.get_or_insert_default();
        }
        let is_listed = copier.real_path.is_none() && self.tracker.was_written_before_start(&wanted.path);
        let listing = if is_listed { self.proving.listing.clone() } else { None };
        Some(Comparison { content, prefix, listing, restored: self.proving.restored.clone() })
    }

    fn learn_proof(&mut self, path: String, proof: Proof) {
        let Some(content) = self.tracker.content(&path).filter(|content| content.proof != Some(proof)) else { return };
        self.tracker.has_content(&path, Content { proof: Some(proof), ..content });
        self.proving.learned.push((path, proof));
        self.done_since.get_or_insert_with(Instant::now);
    }
}

impl Comparison {
    /// Copies the object if it has another content.
    async fn run(self, copier: Copier, wanted: Wanted, small: SmallObjects) -> Finished {
        if let Some(proof) = self.prove_by_listing(&copier, &wanted.path).await
            && self.is_known(&copier, &wanted.path, proof).await
        {
            return Finished::Proven(wanted.path, proof);
        }
        let before = prove_source(&copier, &wanted.path, &self.content).await;
        if let Some(proof) = before
            && self.is_known(&copier, &wanted.path, proof).await
        {
            return Finished::Proven(wanted.path, proof);
        }

        let outcome = copier.copy_wanted(&wanted, small).await;
        let is_equal = outcome.as_ref().is_ok_and(|result| result.copied.is_empty());
        if is_equal
            && let Some(proof) = before
            && prove_source(&copier, &wanted.path, &self.content).await == before
        {
            return Finished::Proven(wanted.path, proof);
        }
        Finished::Copy(wanted.path, outcome)
    }

    async fn prove_by_listing(&self, copier: &Copier, path: &str) -> Option<Proof> {
        // a listing of subfolders may name an object twice
        if !copier.from.subfolders().is_empty() {
            return None;
        }
        // without a listing, each object is requested
        let list = async { list_files(&copier.from, &[self.prefix.as_str()]).await.unwrap_or_default() };
        let listed = self.listing.as_ref()?.get_or_init(move || list).await.get(path)?;
        prove_listed(&copier.from, listed, self.content.hash)
    }

    async fn is_known(&self, copier: &Copier, path: &str, proof: Proof) -> bool {
        if self.content.proof == Some(proof) {
            return true;
        }
        let find = RestoredProofs::find(&copier.from, &self.prefix);
        self.restored.get_or_init(move || find).await.has(copier.locate(path), proof)
    }
}

async fn prove_source(copier: &Copier, path: &str, content: &Content) -> Option<Proof> {
    prove_current(&copier.from, copier.locate(path), content.len, content.hash).await
}

/// The proofs of the objects that have their archived content. Reads none whose bucket allows no proof.
async fn read_slowly(copier: Copier, unproven: Vec<(String, Content)>) -> Vec<(String, Proof)> {
    let mut proven = Vec::new();
    for (path, content) in unproven {
        sleep(PROVING_PAUSE).await;
        let Some(proof) = prove_source(&copier, &path, &content).await else { continue };

        let is_equal = copier.has_hash(&path, content.hash).await.is_ok_and(|is_equal| is_equal);
        if is_equal && prove_source(&copier, &path, &content).await == Some(proof) {
            proven.push((path, proof));
        }
        sleep(Duration::from_millis(content.len / (PROVING_BYTES_PER_SEC / 1000))).await;
    }
    proven
}
