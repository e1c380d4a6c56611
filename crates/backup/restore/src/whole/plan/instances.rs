//! Selects the Milvus instances to restore if the keys contain several.
//!
//! An archive has all keys of an etcd, but only the objects of the instances whose bucket was backed up. The others keep
//! their newest keys, which match their buckets. A restore of an earlier point with objects leaves them out. A restore of
//! metadata only includes all instances, since all objects are still in place.

use bytes::Bytes;
use eyrie_archive::findings::Loss;
use eyrie_archive::wording::quoted;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::{Archived, Timeline};
use eyrie_milvus_formats::{Layout, find_root};
use serde::Serialize;

use crate::whole::live_keys::{Edit, LiveKeys};
use crate::whole::request::InstanceSelection;

/// A Milvus instance that is in the archive's keys but not restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    /// The instance's `etcd.rootPath`.
    pub root: String,
    /// Number of its keys.
    pub keys: u64,
    /// Whether the instance's objects are in the archive.
    #[serde(skip)]
    has_objects: bool,
}

/// The Milvus instances in the keys.
#[derive(Debug, Default)]
pub(super) struct InstanceSplit {
    /// Instances to restore.
    pub(super) wanted: Vec<Layout>,
    /// Instances to leave out.
    pub(super) left_out: Vec<Layout>,
}

/// Whether the archive keeps objects, but none of the instance at this root.
pub(super) fn is_without_objects(timeline: &Timeline, root: &str) -> bool {
    timeline.source.objects && timeline.archived(root) == Archived::KeysOnly
}

/// Whether the messages of a timeline are those of this Milvus: only a backup of a single one has a row log.
pub(crate) fn is_only_instance(timeline: &Timeline, layout: &Layout) -> bool {
    timeline.source.milvus_roots == [layout.roots.root.as_str()]
}

impl InstanceSplit {
    /// Finds and divides all instances.
    pub(super) fn of(keys: &LiveKeys, timeline: &Timeline, which: &InstanceSelection) -> Result<Self> {
        let all = Layout::detect(keys.pairs());
        let roots: Vec<String> = all.iter().map(|layout| layout.roots.root.clone()).collect();
        let one = match which {
            InstanceSelection::One(root) => {
                Some(find_root(roots.iter().map(String::as_str), root).ok_or_else(|| unknown(root, &roots))?)
            }
            InstanceSelection::Archived | InstanceSelection::All => None,
        };
        let (wanted, left_out): (Vec<Layout>, Vec<Layout>) = all.into_iter().partition(|layout| {
            let root = layout.roots.root.as_str();
            match which {
                InstanceSelection::All => true,
                InstanceSelection::Archived => !is_without_objects(timeline, root),
                InstanceSelection::One(_) => one == Some(root),
            }
        });
        if wanted.is_empty() && !left_out.is_empty() {
            let cause = format!(
                "this archive has no objects of the Milvus at {}. The backup was configured to keep the objects of {}",
                quoted(&roots),
                quoted(&timeline.source.milvus_roots)
            );
            return Err(Error::new(ErrorKind::Request, cause).advise(
                "if the bucket of that Milvus is intact, run `restore` with --metadata-only. Then back up that \
                 Milvus with `milvus.root` set to its root path",
            ));
        }
        Ok(Self { wanted, left_out })
    }

    /// Leaves the keys of the other instances as they are. Returns what each may lose.
    pub(super) fn keep_others(&mut self) -> Vec<Loss> {
        let to_loss = |layout: Layout| {
            Loss::OfCatalog(format!(
                "what Milvus `{}` wrote after the end of this archive, which has only its keys. Keep its garbage \
                 collection off until you have checked its rows, or restore it from its own archive",
                layout.roots.root
            ))
        };
        self.left_out.drain(..).map(to_loss).collect()
    }

    /// The instances that are left out.
    pub(super) fn report(&self, timeline: &Timeline) -> Vec<LeftOut> {
        let one = |layout: &Layout| LeftOut {
            root: layout.roots.root.clone(),
            keys: layout.key_count(),
            has_objects: !is_without_objects(timeline, &layout.roots.root),
        };
        self.left_out.iter().map(one).collect()
    }

    /// Notes on instances that are restored without their objects, while those of others are restored or checked.
    pub(super) fn notes(&self, timeline: &Timeline) -> Vec<String> {
        let bare = self.wanted.iter().filter(|layout| is_without_objects(timeline, &layout.roots.root));
        let note = |layout: &Layout| {
            format!(
                "only the keys of Milvus `{}` are restored: its objects are not in this archive and were not checked. \
                 Milvus loads only what its own bucket still has",
                layout.roots.root
            )
        };
        bare.map(note).collect()
    }

    /// Deletes the keys that belong only to instances that are left out.
    pub(super) fn removals(&self, keys: &LiveKeys) -> Vec<Edit> {
        let claim = |all: &[Layout], key: &[u8]| all.iter().filter_map(|layout| layout.roots.claim(key)).max();
        if self.left_out.is_empty() {
            return Vec::new();
        }
        let theirs = keys.pairs().filter(|(key, _)| claim(&self.left_out, key) > claim(&self.wanted, key));
        theirs.map(|(key, _)| Edit { key: Bytes::copy_from_slice(&key), to: None }).collect()
    }
}

impl LeftOut {
    pub(super) fn to_loss(&self) -> Loss {
        Loss::Instance { root: self.root.clone(), key_count: self.keys, has_objects: self.has_objects }
    }
}

fn unknown(root: &str, roots: &[String]) -> Error {
    let found = match roots {
        [] => "the keys contain no Milvus".to_owned(),
        roots => format!("there is a Milvus at {}", quoted(roots)),
    };
    let cause = format!("there is no Milvus at `{root}` at this point in time: {found}");
    Error::new(ErrorKind::Request, cause).advise("correct or omit --milvus-root")
}
