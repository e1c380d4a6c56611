//! Records in the target what a restore has written, so that neither its next attempt nor the next backup reads that.
//!
//! A record is due after each hundredth of the bytes. The smallest objects, together at most a fiftieth, are not worth
//! a request each, and get their proofs from the last listing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use eyrie_catalog::Entry;
use eyrie_catalog::index::Proof;
use eyrie_milvus_formats::object::is_written_again;
use eyrie_object_storage::bucket::Stat;
use eyrie_object_storage::progress::Reporter;
use eyrie_source::milvus_bucket::proofs::{prove, prove_current, write_record};

use crate::limits::{RESTORE_RECORD_BYTES, RESTORE_RECORD_OBJECTS_MAX, RESTORE_RECORDED_BYTES_MIN};
use crate::whole::plan::{Listing, ObjectAction, ObjectTarget, PlannedObjects, PreparedRestore};

/// Collects proofs, and writes them to the target. No failure of it fails the restore.
pub(super) struct Recorder<'a> {
    target: &'a ObjectTarget,
    objects: &'a PlannedObjects,
    reporter: &'a Reporter,
    is_on: AtomicBool,
    /// The bytes of objects from which their record is written.
    due_bytes: u64,
    /// Smaller objects wait for the listing.
    requested_len_min: u64,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    proofs: Vec<(String, Proof)>,
    bytes: u64,
}

impl<'a> Recorder<'a> {
    /// With `will_list`, the copies end with a listing.
    pub(super) fn new(
        restore: &'a PreparedRestore,
        target: &'a ObjectTarget,
        will_list: bool,
        reporter: &'a Reporter,
    ) -> Self {
        let objects = &restore.objects.planned;
        let new = objects.values().filter(|object| object.action != ObjectAction::Keep || object.new_proof.is_some());
        let (count, bytes) = new.fold((0_u64, 0_u64), |(count, bytes), object| (count + 1, bytes + object.entry.len));

        Self {
            target,
            objects,
            reporter,
            is_on: AtomicBool::new(restore.request.replaces_source() && bytes >= RESTORE_RECORDED_BYTES_MIN),
            due_bytes: (bytes / 100).clamp(*RESTORE_RECORD_BYTES.start(), *RESTORE_RECORD_BYTES.end()),
            requested_len_min: if will_list { bytes / count.max(1) / 50 } else { 0 },
            waiting: Mutex::default(),
        }
    }

    /// Adds the objects that the plan has read and found intact.
    pub(super) async fn add_compared(&self) {
        if !self.is_on() {
            return;
        }
        for object in self.objects.values() {
            let Some(proof) = object.new_proof else { continue };
            if self.push(&object.entry, proof).0 >= RESTORE_RECORD_OBJECTS_MAX {
                self.write().await;
            }
        }
        self.write().await;
    }

    /// Adds an object that was just written. Its metadata is requested unless the copy has `confirmed` it: a proof needs
    /// the time of the write, which the response to an upload does not have.
    pub(super) async fn add_written(&self, entry: &Entry, action: ObjectAction, confirmed: Option<&Stat>) {
        if !self.is_on() || self.waits_for_listing(entry, action) {
            return;
        }
        let bucket = &self.target.bucket;
        let name = self.target.name(&entry.source);
        let proof = match confirmed {
            Some(stat) => prove(bucket, stat, entry.hash),
            None => prove_current(bucket, &name, entry.len, entry.hash).await,
        };
        let Some(proof) = proof else { return };

        let (count, bytes) = self.push(entry, proof);
        if count >= RESTORE_RECORD_OBJECTS_MAX || bytes >= self.due_bytes {
            self.write().await;
        }
    }

    /// Adds the written objects that have waited for this listing.
    pub(super) async fn add_listed(&self, listing: &Listing, is_written: impl Fn(&Entry) -> bool) {
        if !self.is_on() {
            return;
        }
        for object in self.objects.values() {
            let entry = &object.entry;
            if self.waits_for_listing(entry, object.action)
                && is_written(entry)
                && let Some(existing) = listing.objects.get(&entry.source)
                && let Some(proof) = self.target.prove(&existing, entry)
                && self.push(entry, proof).0 >= RESTORE_RECORD_OBJECTS_MAX
            {
                self.write().await;
            }
        }
    }

    /// Writes the proofs that are waiting.
    pub(super) async fn write(&self) {
        let Waiting { proofs, .. } = std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        if proofs.is_empty() || !self.is_on() {
            return;
        }
        if let Err(error) = write_record(&self.target.bucket, &self.target.at.prefix(), proofs).await
            && self.is_on.swap(false, Ordering::Relaxed)
        {
            let what = "cannot record which objects are restored, so the next backup reads them once";
            self.reporter.info(format!("{what}: {}", error.what()));
        }
    }

    fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// A listing may show an earlier or a later write, so it serves only names that get a single one.
    fn waits_for_listing(&self, entry: &Entry, action: ObjectAction) -> bool {
        action == ObjectAction::Copy && entry.len < self.requested_len_min && !is_written_again(entry.source.as_str())
    }

    /// Returns the number and the bytes of the objects that are waiting.
    fn push(&self, entry: &Entry, proof: Proof) -> (usize, u64) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.proofs.push((self.target.name(&entry.source), proof));
        waiting.bytes += entry.len;
        (waiting.proofs.len(), waiting.bytes)
    }
}
