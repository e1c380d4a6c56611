//! Determines which objects the restored Milvus instances need, and which keys must change for them to start.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use eyrie_archive::findings::{Remedy, Warning};
use eyrie_archive::wording::quoted;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::{Entry, Index, SourcePath, Timeline};
use eyrie_milvus_formats::consistency::KeysToRemove;
use eyrie_milvus_formats::layout::UnsupportedLayout;
use eyrie_milvus_formats::rebuild::is_packed_index;
use eyrie_milvus_formats::transform::{Options, Outcome, Queue};
use eyrie_milvus_formats::{
    Catalog, Description, Generation, Layout, ObjectName, ObjectRef, ObjectRoot, QueueKind, References, Release,
    Transform, TransformReport, clean_root,
};
use eyrie_paged::PagedMap;
use eyrie_source::limits::SAMPLED_OBJECTS;
use eyrie_source::milvus_bucket::elsewhere::expected_path;
use serde::{Deserialize, Serialize};

use super::copies::ArchivedObjects;
use super::inputs::PlanInputs;
use super::instances::is_without_objects;
use super::milvus_snapshots::MilvusSnapshots;
use super::receipt::plan_receipt;
use super::revisions;
use super::rows::PlannedReplay;
use super::selection::Selection;
use crate::whole::live_keys::{Edit, LiveKeys, collisions};
use crate::whole::object_findings::{Owner, Owners};
use crate::whole::request::{Changes, Request};
use crate::whole::rows::{QueueSurvey, ReplayKeys};

/// A Milvus instance in the keys.
#[derive(Debug)]
pub(super) struct MilvusInstance {
    pub(super) layout: Layout,
    pub(super) catalog: Catalog,
    /// The instance's object references; `None` if the archive does not keep its objects.
    pub(super) references: Option<References>,
    pub(super) snapshots: MilvusSnapshots,
    /// Whether the archive keeps its objects, or no objects at all.
    has_objects: bool,
}

/// The objects that a restore wants, by their names in the archive.
pub(super) type WantedObjects = PagedMap<SourcePath, WantedObject>;

/// An object that a restore wants.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct WantedObject {
    /// The length that the metadata states, which is a hint.
    pub(super) len: Option<u64>,
    /// Whether the object's collection is incomplete without it.
    pub(super) is_required: bool,
    /// Whether Milvus would only delete it.
    pub(super) is_replaced: bool,
    pub(super) owner: Owner,
}

impl MilvusInstance {
    /// The name of an object's collection.
    pub(super) fn owner_of(&self, object: &ObjectRef) -> String {
        object.collection.map_or_else(|| "Milvus".into(), |id| self.catalog.name_of(id))
    }

    /// Describes it without the rows that a replay removes, and with those that it commits.
    pub(super) fn describe(mut self, replay: Option<&ReplayKeys>) -> Description {
        if let Some(replay) = replay
            && replay.root == self.layout.roots.root
        {
            replay.removed.iter().for_each(|path| self.catalog.segments.mark_dropped(*path));
            self.layout.roots = replay.complete_roots(&self.layout.roots);
            for import in replay.committed.iter().filter_map(|commit| self.catalog.imports.get(&commit.job)) {
                self.catalog.segments.mark_committed(import);
            }
        }
        Description::of(&self.layout, &self.catalog)
    }

    /// Whether the instance has keys, values or documents that cannot be parsed.
    pub(super) fn has_unparsed(&self) -> bool {
        self.layout.check().is_err() || self.references.iter().any(|all| all.unparsed_keys().next().is_some())
    }

    /// One warning for each reason why existing collections are not understood.
    pub(super) fn warn_of_doubts(&self) -> Vec<Warning> {
        let mut doubts = self.catalog.doubts_of_existing();
        self.references.iter().for_each(|references| doubts.add_documents(references, &self.catalog));
        Warning::of_doubts(&doubts, &self.catalog)
    }

    /// Describes metadata of this instance that this version does not understand.
    pub(super) fn unknown_metadata(&self) -> Option<String> {
        let of_keys = || self.catalog.unparsed_keys.first().map(ToString::to_string);
        self.references.as_ref().and_then(References::doubt).or_else(of_keys)
    }
}

/// Reads every instance to be restored. `objects_at`: the location of their objects, if objects are restored or
/// checked. An instance whose metadata is elsewhere is restored unmodified, with a note.
pub(super) fn read(
    keys: &LiveKeys,
    timeline: &Timeline,
    wanted: Vec<Layout>,
    objects_at: Option<&ObjectRoot>,
    notes: &mut Vec<String>,
) -> Vec<MilvusInstance> {
    let mut all = Vec::new();
    for layout in wanted {
        let has_objects = !is_without_objects(timeline, &layout.roots.root);
        if let Err(refusal @ UnsupportedLayout::MetadataElsewhere { .. }) = layout.check() {
            notes.push(format!("{refusal}; its keys are restored unmodified, including stale sessions"));
            continue;
        }
        if let Some(version) = layout.unknown_release()
            && layout.check().is_ok()
        {
            notes.push(format!(
                "Milvus {version} is not known to this version of eyrie, which knows {}. All of its keys are \
                 recognized, and are treated as keys of Milvus 3.0. A newer version of eyrie may know more",
                Release::KNOWN
            ));
        }
        let catalog = Catalog::read(&layout.roots, keys.pairs());
        let at = if has_objects { objects_at } else { None };
        let references = at.map(|at| References::of(layout.roots.clone(), at.clone(), keys.pairs()));
        all.push(MilvusInstance { layout, catalog, references, snapshots: MilvusSnapshots::default(), has_objects });
    }
    all
}

/// Whether Milvus 3.0 or a later release will start on these keys.
pub(super) fn runs_release_3(layout: &Layout, changes: Option<&Changes>) -> bool {
    layout.generation >= Generation::V3_0 && !changes.is_some_and(|changes| changes.is_downgrade(layout))
}

/// Whether a live segment has a manifest.
pub(super) fn has_manifests(catalog: &Catalog) -> bool {
    catalog.segments.values().any(|segment| segment.is_live() && segment.has_manifest)
}

/// The source's object root, derived from the names in the archive.
pub(super) fn root_of(index: &Index) -> ObjectRoot {
    let root = index.entries().find_map(|entry| ObjectRoot::of_object(entry.source.as_str()));
    root.unwrap_or_else(|| ObjectRoot::bucket(""))
}

/// The actual object root at the source, if it differs from the given one and the archive has objects below it.
pub(super) fn other_root(found: &[MilvusInstance], index: &Index) -> Option<ObjectRoot> {
    let references = found.iter().filter_map(|found| found.references.as_ref());
    let names: Vec<ObjectName> =
        references.clone().flat_map(|one| one.sample(SAMPLED_OBJECTS).1).map(|one| one.name).collect();
    let has = |at: &ObjectRoot| names.iter().any(|name| index.get(&name.path(at)).is_some());
    let given = references.map(References::objects_at).next().filter(|given| !has(given))?;
    let mut tried = BTreeSet::from([given.prefix()]);
    let roots = index.entries().filter_map(|entry| ObjectRoot::of_object(entry.source.as_str()));
    roots.filter(|root| tried.insert(root.prefix())).find(|root| has(root))
}

/// The objects to restore, and their collections. Includes required ones that are missing, so that the plan lists them.
/// If metadata is not understood or objects lay elsewhere, these are all that the archive has for the revision.
pub(super) fn wanted(found: &[MilvusInstance], archived: &ArchivedObjects<'_>) -> Result<(WantedObjects, Owners)> {
    let index = &archived.index;
    let mut wanted = WantedObjects::new();
    let mut owners = Owners::default();
    let mut add = |path: SourcePath, object: WantedObject| match wanted.get_mut(&path) {
        Some(known) if known.is_required && !object.is_required || object.is_replaced => {}
        Some(known) => *known = object,
        None => wanted.extend([(path, object)]),
    };

    for instance in found {
        let Some(references) = &instance.references else { continue };
        let in_use = references.find_dropped_in_use();
        let mut collections = BTreeMap::new();
        for object in references.iter() {
            let owner = *collections.entry(object.collection).or_insert_with(|| owners.add(instance.owner_of(&object)));
            let is_required = object.is_irreplaceable();
            let is_replaced = references.is_replaced(&object, &in_use);
            let wanted = WantedObject { len: object.size, is_required, is_replaced, owner };
            if object.name.is_folder() {
                index.below(&object.path).for_each(|entry| add(entry.source, WantedObject { len: None, ..wanted }));
            } else if is_required || index.get(&object.path).is_some() {
                add(SourcePath::new(object.path)?, wanted);
            }
        }
    }

    let references = || found.iter().filter_map(|one| one.references.as_ref());
    let Some(prefix) = references().next().map(|all| all.objects_at().prefix()) else { return Ok((wanted, owners)) };
    let has_doubt = references().any(|all| all.doubt().is_some());
    let is_elsewhere = |entry: Entry| {
        expected_path(&prefix, entry.source.as_str()).is_some_and(|path| wanted.contains_key(path.as_str()))
    };
    if has_doubt || references().any(References::may_use_other_folders) && archived.used().any(is_elsewhere) {
        let object =
            WantedObject { len: None, is_required: true, is_replaced: false, owner: owners.add("Milvus".into()) };
        for entry in archived.used() {
            let nested = archived.name_of_nested(entry.source.as_str());
            if nested.is_none_or(|name| has_doubt && !wanted.contains_key(name)) {
                wanted.get_or_insert_with(entry.source, || object).is_replaced = false;
            }
        }
    }
    Ok((wanted, owners))
}

/// The keys to remove from each instance, so that it matches the objects that will exist at `at`.
pub(super) fn keys_to_remove(
    found: &[MilvusInstance],
    at: &ObjectRoot,
    request: &Request,
    exists: impl Fn(&ObjectRef) -> bool,
) -> Vec<KeysToRemove> {
    let of_instance = |found: &MilvusInstance| {
        let references = found.references.as_ref()?;
        // With local storage, Milvus 2.6 would look for a packed index in its working directory.
        let lacks_packed = at.is_folder() && !runs_release_3(&found.layout, request.changes.as_ref());
        let in_use = request.omits_replaced().then(|| references.find_dropped_in_use());
        let is_omitted = |object: &ObjectRef| {
            lacks_packed && is_packed_index(&object.path)
                || in_use.as_ref().is_some_and(|in_use| references.is_replaced(object, in_use))
        };
        Some(KeysToRemove::of(references, |object| exists(object) && !is_omitted(object)))
    };
    found.iter().map(of_instance).map(Option::unwrap_or_default).collect()
}

/// Changes the keys, if requested, so that each instance starts at its new root with its new message queue.
pub(super) fn change_keys(
    inputs: &PlanInputs<'_>,
    queue: &QueueSurvey,
    keys: LiveKeys,
    selection: &mut Selection,
    planned: &PlannedReplay,
) -> Result<(LiveKeys, Vec<TransformReport>)> {
    let Some(changes) = inputs.request.key_changes() else { return keys.check_pairs().map(|()| (keys, Vec::new())) };
    let Selection { found, removals, objects, .. } = selection;
    let moves = if changes.to_root.is_some() { Some(to_move(found)?) } else { None };
    let object_roots = objects.target.as_ref().map(|target| (target.from.clone(), target.at.clone()));
    let mut keys_to_remove = std::mem::take(&mut objects.keys_to_remove).into_iter();

    let mut edits: BTreeMap<Bytes, Edit> = removals.drain(..).map(|edit| (edit.key.clone(), edit)).collect();
    let mut reports = Vec::new();
    for (at, one) in found.iter().enumerate() {
        let roots = &one.layout.roots;
        let replay = planned.keys.as_ref().filter(|replay| replay.root == roots.root);
        let to_root = changes.to_root.as_deref().map(clean_root).filter(|to| moves == Some(at) && *to != roots.root);
        let new_roots = to_root.as_ref().map_or_else(|| roots.clone(), |to| roots.moved_to(to));
        let options = Options {
            to_root,
            objects: object_roots.clone().filter(|(from, to)| one.references.is_some() && from != to),
            queue: match replay {
                Some(replay) => replay.rebuilt.map_or(Queue::Kept, Queue::Lost),
                None if queue.is_kept() => Queue::Kept,
                None => Queue::Lost(changes.empty_queue(one.catalog.queue())),
            },
            strip: keys_to_remove.next().unwrap_or_default(),
            snapshots: one.snapshots.left_out.clone(),
            downgrade: changes.is_downgrade(&one.layout),
            beside_source: changes.beside_source,
            one_node: changes.one_node,
            used_log_id: revisions::used_log_id(inputs.catalog).max(replay.map_or(0, |replay| replay.last_log_id)),
            replayed: replay.map(|replay| replay.replayed.clone()).unwrap_or_default(),
            superseded: replay.map(|replay| replay.superseded.clone()).unwrap_or_default(),
            removed: replay.map(|replay| replay.removed.clone()).unwrap_or_default(),
            committed: replay.map(|replay| replay.committed.clone()).unwrap_or_default(),
        };
        let mut report = transform_keys(&keys, one, options, &mut edits)?;
        if let (Some(rows), Some(_)) = (&planned.rows, replay) {
            report.lost.retain(|window| rows.archived.unread.contains(&window.collection_id));
        }
        reports.push(report);
        let of_replay = replay.into_iter().flat_map(|replay| replay.edits(roots, &new_roots));
        edits.extend(of_replay.map(|edit| (edit.key.clone(), edit)));
    }

    let mut edits: Vec<Edit> = edits.into_values().collect();
    if let Some(taken) = collisions(&keys, &edits)?.first() {
        let cause = format!("the new root path is in use: key {} already exists", taken.escape_ascii());
        return Err(Error::new(ErrorKind::Request, cause).advise("choose another --to-root-path"));
    }
    // a store without a Milvus gets exactly the archived keys
    if !found.is_empty() {
        edits.extend(plan_receipt(inputs, &keys, planned.keys.as_ref())?);
    }
    keys.check_pairs()?;
    Ok((keys.edit(edits)?, reports))
}

/// Adds the edits of one instance, by the keys that they change.
fn transform_keys(
    keys: &LiveKeys,
    instance: &MilvusInstance,
    options: Options,
    edits: &mut BTreeMap<Bytes, Edit>,
) -> Result<TransformReport> {
    let mut transform = Transform::new(&instance.layout, &instance.catalog, options);
    for (key, value) in keys.pairs() {
        let outcome = transform.apply(&key, &value).map_err(|bad| {
            Error::new(ErrorKind::Request, bad.to_string()).caused_by(bad).advise(Remedy::RestoreVerbatim)
        })?;
        let to = match outcome {
            Outcome::Keep => continue,
            Outcome::Change { key, value } => Some((Bytes::from(key), Bytes::from(value))),
            Outcome::Drop(_) => None,
        };
        let key = Bytes::copy_from_slice(&key);
        edits.insert(key.clone(), Edit { key, to });
    }
    Ok(transform.report().clone())
}

/// The instance to which `--to-root-path` applies: the only one, or the only one with objects.
fn to_move(found: &[MilvusInstance]) -> Result<usize> {
    let with_objects: Vec<usize> = (0..found.len()).filter(|at| found[*at].has_objects).collect();
    match (found.len(), &with_objects[..]) {
        (1, _) => Ok(0),
        (_, [one]) => Ok(*one),
        (0, _) => {
            let cause = "--to-root-path moves a Milvus, but these keys contain none";
            Err(Error::new(ErrorKind::Request, cause).advise("omit --to-root-path"))
        }
        _ => {
            let roots: Vec<&String> = found.iter().map(|one| &one.layout.roots.root).collect();
            let cause =
                format!("--to-root-path moves one Milvus, but these keys contain {}: {}", roots.len(), quoted(&roots));
            Err(Error::new(ErrorKind::Request, cause)
                .advise(format!("select the one Milvus to restore, for example with --milvus-root {}", roots[0])))
        }
    }
}

/// Steps for the message queue before the restored Milvus starts.
pub(super) fn queue_steps<'a>(found: impl Iterator<Item = &'a MilvusInstance>) -> Vec<String> {
    let in_use = found.filter(|found| found.catalog.queue().is_some() || !found.catalog.checkpoints.is_empty());
    let kinds: BTreeSet<Option<QueueKind>> = in_use.map(|found| found.catalog.queue()).collect();
    let step = |kind| match kind {
        None => "give Milvus an empty message queue. The metadata does not show which type of queue Milvus uses",
        Some(QueueKind::RocksMq) => {
            "give Milvus an empty rocksmq: move aside the folder in rocksmq.path, and the folder next to it whose \
             name ends with _meta_kv"
        }
        Some(QueueKind::Kafka) => {
            "give Milvus an empty queue: delete its Kafka topics (their names begin with \
             msgChannel.chanNamePrefix.cluster)"
        }
        Some(QueueKind::Pulsar) => {
            "give Milvus an empty queue: delete its Pulsar topics (their names begin with \
             msgChannel.chanNamePrefix.cluster)"
        }
        Some(QueueKind::Woodpecker) => {
            "give Milvus an empty Woodpecker: move aside the prefix wp/ under Milvus's root path in the bucket (with \
             local storage, under woodpecker.storage.rootPath)"
        }
    };
    kinds.into_iter().map(|kind| step(kind).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::index::{Entry, Line};
    use eyrie_catalog::record::Stored;
    use eyrie_catalog::{LivedMillis, Sha256, names};

    use super::*;

    fn index(paths: &[&str]) -> Index {
        let mut index = Index::new();
        for path in paths {
            let source = SourcePath::new(*path).unwrap();
            let path = names::object(&source, names::Encoding::default()).unwrap();
            let stored = Stored { path, len: 1, hash: Sha256::of(b"x").into(), locked_until_ms: None };
            let hash = stored.hash;
            let entry = Entry {
                source,
                len: 1,
                hash,
                content_sha256: None,
                blocks: None,
                stored,
                lived_ms: LivedMillis(0),
                uses: Vec::new(),
                proof: None,
            };
            index.apply(&[Line::Mirrored(entry)]);
        }
        index
    }

    #[test]
    fn the_root_of_an_archive_is_seen_in_its_names() {
        assert_eq!(root_of(&index(&["files/insert_log/1/2/3/4/5"])), ObjectRoot::bucket("files"));
        assert_eq!(root_of(&index(&["a/b/stats_log/1/2"])), ObjectRoot::bucket("a/b"));
        assert_eq!(root_of(&index(&["insert_log/1/2/3/4/5"])), ObjectRoot::bucket(""));
        assert_eq!(root_of(&index(&["my_insert_log/1"])), ObjectRoot::bucket(""));
        assert_eq!(root_of(&Index::new()), ObjectRoot::bucket(""));
    }
}
