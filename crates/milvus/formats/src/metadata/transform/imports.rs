//! Adapts the imports in progress.
//!
//! | stage | job | segments |
//! |---|---|---|
//! | running | removed; failed, if a kept queue may have its commit | dropped |
//! | uncommitted | waits for a commit by the user | stay hidden |
//! | committed | has all its shards, so that Milvus completes it | visible, with the time of the commit |
//!
//! The imports of a doubted collection stay as they are: their segments may be named where this release does not look.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::{Options, Queue};
use crate::ids::{HybridTs, SegmentId, SegmentPath, TaskId};
use crate::metadata::catalog::Catalog;
use crate::metadata::imports::{COMMITTING, Import, ImportStage, STATE_OF_JOB, fail_job};
use crate::metadata::key::Key;
use crate::metadata::layout::{Generation, Layout};
use crate::metadata::wire::{put_bytes, read_bytes, read_number, remove_fields, retain_bytes, set_number};
use crate::{Error, proto};

const CHANNELS_OF_JOB: u32 = 6;
const TIMEOUT_OF_JOB: u32 = 8;
const OPTIONS_OF_JOB: u32 = 15;
const COMMITTED_CHANNELS_OF_JOB: u32 = 19;
const AUTO_COMMIT_OF_JOB: u32 = 20;
const CHANNEL_OF_SEGMENT: u32 = 4;
const IS_IMPORTING_OF_SEGMENT: u32 = 17;
const COMMIT_TIME_OF_SEGMENT: u32 = 36;
const AUTO_COMMIT_OPTION: &str = "auto_commit";

/// The imports of one Milvus, each in the stage that it is restored in.
#[derive(Clone, Debug)]
pub(super) struct RestoredImports {
    imports: BTreeMap<TaskId, Import>,
    /// The jobs that are not among them.
    doubted: BTreeSet<TaskId>,
    /// Whether the release that gets the keys knows commits.
    has_commits: bool,
    is_queue_kept: bool,
    clock: HybridTs,
}

impl RestoredImports {
    pub(super) fn new(layout: &Layout, catalog: &Catalog, options: &Options) -> Self {
        let mut imports = catalog.imports.clone();
        let doubted = imports.extract_if(.., |_, import| catalog.doubts.of(import.collection_id).is_some());
        let doubted = doubted.map(|(job, _)| job).collect();
        let is_committable = |import: &Import| import.stage != ImportStage::Running;
        let is_new_release = layout.generation >= Generation::V3_0 || imports.values().any(is_committable);
        let has_commits = is_new_release && !options.downgrade;

        for (job, import) in imports.iter_mut().filter(|(_, import)| import.stage == ImportStage::Uncommitted) {
            match options.committed.iter().find(|commit| commit.job == *job) {
                Some(commit) => import.stage = ImportStage::Committed(commit.clone()),
                None if !has_commits => import.stage = ImportStage::Running,
                None => {}
            }
        }

        let clock = HybridTs::from_unix_ms(catalog.clock_ms.unwrap_or(0));
        Self { imports, doubted, has_commits, is_queue_kept: options.queue == Queue::Kept, clock }
    }

    /// The imports whose stage is wanted.
    pub(super) fn select(&self, is_wanted: fn(&ImportStage) -> bool) -> BTreeMap<TaskId, Import> {
        let wanted = self.imports.iter().filter(|(_, import)| is_wanted(&import.stage));
        wanted.map(|(job, import)| (*job, import.clone())).collect()
    }

    /// The segments of the imports that are given up.
    pub(super) fn list_lost_segments(&self) -> BTreeSet<SegmentId> {
        let running = self.imports.values().filter(|import| import.stage == ImportStage::Running);
        running.flat_map(|import| &import.segments).copied().collect()
    }

    /// Whether a job and its tasks stay as they are.
    pub(super) fn is_doubted(&self, job: TaskId) -> bool {
        self.doubted.contains(&job)
    }

    /// Whether the key of a job is removed.
    pub(super) fn omits_job(&self, job: TaskId) -> bool {
        self.omits_tasks(job) && !(self.has_commits && self.is_queue_kept)
    }

    /// Whether the keys of its tasks are removed.
    pub(super) fn omits_tasks(&self, job: TaskId) -> bool {
        self.imports.get(&job).is_some_and(|import| import.stage == ImportStage::Running || !self.has_commits)
    }

    /// The new value of a job or of a segment; `None` for other keys, and if it stays.
    pub(super) fn edit(&self, key: &Key, value: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        match key {
            Key::ImportJob(job) => self.imports.get(job).map(|import| self.edit_job(import, value)).transpose(),
            Key::Segment(path) => self.commit_segment(path, value),
            _ => Ok(None),
        }
    }

    fn edit_job(&self, import: &Import, value: &[u8]) -> Result<Vec<u8>, Error> {
        // Milvus drops the segments of a job whose time is up, even of a committing one.
        let without_timeout = || set_number(value, TIMEOUT_OF_JOB, u64::MAX);
        match import.stage {
            ImportStage::Running => fail_job(value, self.clock),
            // The point in time lacks its rows, and may have been chosen for that reason.
            ImportStage::Uncommitted => turn_off_auto_commit(&without_timeout()?),
            ImportStage::Committed(_) => {
                let job = set_number(&without_timeout()?, STATE_OF_JOB, COMMITTING as u64)?;
                let mut job = remove_fields(&job, &[COMMITTED_CHANNELS_OF_JOB])?.unwrap_or(job);
                for channel in read_bytes(value, CHANNELS_OF_JOB) {
                    put_bytes(&mut job, COMMITTED_CHANNELS_OF_JOB, channel);
                }
                Ok(job)
            }
        }
    }

    fn commit_segment(&self, path: &SegmentPath, value: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let import = self.imports.values().find(|import| import.segments.contains(&path.segment));
        let Some(commit) = import.and_then(Import::commit) else { return Ok(None) };
        if read_number(value, IS_IMPORTING_OF_SEGMENT) == 0 {
            return Ok(None);
        }

        let channel = read_bytes(value, CHANNEL_OF_SEGMENT).flat_map(str::from_utf8).next().unwrap_or_default();
        let visible = set_number(value, IS_IMPORTING_OF_SEGMENT, 0)?;
        set_number(&visible, COMMIT_TIME_OF_SEGMENT, commit.time_in(channel).0).map(Some)
    }
}

/// Since 3.0.6, Milvus derives the field from the options at each start.
fn turn_off_auto_commit(job: &[u8]) -> Result<Vec<u8>, Error> {
    let is_other =
        |option: &[u8]| !proto::KeyValuePair::decode(option).is_ok_and(|pair| pair.key == AUTO_COMMIT_OPTION);
    let mut job = retain_bytes(job, OPTIONS_OF_JOB, &is_other)?;

    let option = proto::KeyValuePair { key: AUTO_COMMIT_OPTION.into(), value: "false".into() };
    put_bytes(&mut job, OPTIONS_OF_JOB, &option.encode_to_vec());
    set_number(&job, AUTO_COMMIT_OF_JOB, 0)
}
