//! Finds the changes of Milvus that are unfinished at a revision, and reads the keys that take them back.

use std::collections::BTreeMap;

use eyrie_catalog::{Catalog, PointInTime, Revision, TimelineId};
use eyrie_milvus_formats::broadcast::{Broadcast, BroadcastKind, split_task_key};
use eyrie_milvus_formats::rollback::{Pairs, Rollback};
use eyrie_milvus_formats::{Key, Layout, Roots};

use super::Archive;
use crate::change::Event;
use crate::damage::is_damage;
use crate::findings::{ChangeOutcome, ChangeWarning};
use crate::{ErrorKind, Result};

/// The unfinished tasks in a key space, each with the revision that created its key.
#[derive(Debug, Default)]
pub struct OpenTasks(BTreeMap<Vec<u8>, (Broadcast, Revision)>);

/// What takes back unfinished tasks.
#[derive(Debug, Default)]
pub struct TakenBack {
    /// The new values; `None` deletes a key.
    pub edits: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// One for each task.
    pub warnings: Vec<ChangeWarning>,
}

impl OpenTasks {
    /// Takes the value of any key.
    pub fn put(&mut self, key: &[u8], value: &[u8], created: Revision) {
        if split_task_key(key).is_none() {
            return;
        }
        // The restore reports unfinished jobs by their own keys.
        match Broadcast::of_open_task(value).filter(|task| !task.kind.is_of_job() && task.kind != BroadcastKind::Upkeep)
        {
            Some(change) => self.0.insert(key.to_vec(), (change, created)),
            None => self.0.remove(key),
        };
    }

    /// Takes a change of any key.
    pub fn apply(&mut self, event: &Event) {
        match event {
            Event::Put { key, value, create_revision, .. } => self.put(key, value, *create_revision),
            Event::Delete { key } => drop(self.0.remove(&key[..])),
        }
    }

    /// An unfinished truncate of one Milvus.
    pub fn find_truncate(&self, roots: &Roots) -> Option<Broadcast> {
        self.list_newest_first(roots)
            .into_iter()
            .map(|(change, _)| change)
            .find(|change| change.kind == BroadcastKind::Truncate)
    }

    /// Reads the keys from before each wanted task. `pairs` are those of the revision.
    ///
    /// # Errors
    /// The archive can't be read.
    pub async fn take_back<B: AsRef<[u8]>>(
        &self,
        (archive, catalog, timeline): (&Archive, &Catalog, TimelineId),
        pairs: impl Iterator<Item = (B, B)> + Clone,
        is_wanted: impl Fn(&ChangeWarning) -> bool,
    ) -> Result<TakenBack> {
        let mut taken = TakenBack::default();
        if self.0.is_empty() {
            return Ok(taken);
        }

        for Layout { roots, .. } in Layout::detect(pairs.clone()) {
            let milvus = eyrie_milvus_formats::Catalog::read(&roots, pairs.clone());
            for (change, created) in self.list_newest_first(&roots) {
                let mut warning = ChangeWarning::new(change, &milvus, ChangeOutcome::Unconfirmed);
                if !is_wanted(&warning) {
                    continue;
                }

                if let Some(rollback) = Rollback::of(&roots, change) {
                    let now = select_keys(pairs.clone(), &rollback);
                    warning.outcome = match read_keys(archive, catalog, (timeline, created.before()), &rollback).await?
                    {
                        None => ChangeOutcome::HalfDone,
                        Some(before) if rollback.is_overtaken(&before, &now) => {
                            ChangeOutcome::Overtaken(created.before())
                        }
                        Some(before) => {
                            taken.edits.extend(rollback.list_edits(&before, &now));
                            ChangeOutcome::TakenBack(created.before())
                        }
                    };
                }
                taken.warnings.push(warning);
            }
        }
        Ok(taken)
    }

    /// In this order, the oldest value of a key that several tasks change is the one that stays.
    fn list_newest_first(&self, roots: &Roots) -> Vec<(Broadcast, Revision)> {
        let mut tasks: Vec<_> =
            self.0.iter().filter(|(key, _)| Key::parse(roots, key).is_ok()).map(|(_, task)| *task).collect();
        tasks.sort_by_key(|(_, created)| std::cmp::Reverse(*created));
        tasks
    }
}

fn select_keys<B: AsRef<[u8]>>(pairs: impl Iterator<Item = (B, B)>, rollback: &Rollback) -> Pairs {
    let selected = pairs.filter(|(key, value)| rollback.reads(key.as_ref(), value.as_ref()));
    selected.map(|(key, value)| (key.as_ref().to_vec(), value.as_ref().to_vec())).collect()
}

/// The keys that a rollback needs of a revision; `None` if the archive does not have that revision.
async fn read_keys(
    archive: &Archive,
    catalog: &Catalog,
    (timeline, revision): (TimelineId, Revision),
    rollback: &Rollback,
) -> Result<Option<Pairs>> {
    let mut pairs = Pairs::new();
    let mut apply = |event: &Event| match event.value() {
        Some(value) if rollback.reads(event.key(), value) => drop(pairs.insert(event.key().to_vec(), value.to_vec())),
        _ => drop(pairs.remove(&event.key()[..])),
    };

    let visited = match archive.choose_metadata(catalog, PointInTime::Revision(revision), Some(timeline)).await {
        Ok(point) => point.hold().await.visit(&mut apply).await,
        Err(error) => Err(error),
    };
    match visited {
        Err(error) if error.kind == ErrorKind::NotRestorable || is_damage(&error) => Ok(None),
        visited => visited.map(|_| Some(pairs)),
    }
}
