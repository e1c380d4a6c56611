//! Gives the keys of other programs their present values, so that a recovery changes only this Milvus.
//!
//! The present is the end of the archive, which a recovery has stopped. So every member gets the same keys.

use crate::whole::users::Users;
use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_api::mvccpb::KeyValue;
use eyrie_archive::damage::{is_damage, is_for_other_keys};
use eyrie_archive::findings::Loss;
use eyrie_archive::{ErrorKind, RequestedPoint, Result};
use eyrie_catalog::{Revision, Scope, SourceLoss};
use eyrie_milvus_formats::{Catalog, Layout};

use super::inputs::PlanInputs;
use super::metadata;
use crate::render::Operation;
use crate::whole::live_keys::LiveKeys;

/// The prefixes of Eyrie's own keys, and of those that Woodpecker has outside of Milvus's root path.
const OF_NO_NEIGHBOR: [&[u8]; 2] = [b"__eyrie/", b"woodpecker/"];

/// Tells the keys of the recovered Milvus from those of its neighbors, which may include another Milvus.
#[derive(Debug)]
pub struct KeyOwners {
    own: Vec<Layout>,
    others: Vec<Layout>,
}

/// The keys of the neighbors at one revision.
struct Neighbors {
    keys: BTreeMap<Bytes, KeyValue>,
    /// Each other Milvus, and whether it has collections.
    instances: Vec<(Layout, bool)>,
    revision: i64,
    /// The users that protect these keys.
    users: Users,
}

/// What a recovery has done for the neighbors.
#[derive(Default)]
pub(super) struct KeptNeighbors {
    /// Replace the users of the point in time.
    pub(super) users: Option<Users>,
    pub(super) note: Option<String>,
    pub(super) loss: Option<Loss>,
}

impl KeyOwners {
    /// For the Milvus at `own_roots`, among all instances that the keys have.
    pub fn new(all: Vec<Layout>, own_roots: &[&str]) -> Self {
        let (own, others) = all.into_iter().partition(|layout| own_roots.contains(&layout.roots.root.as_str()));
        Self { own, others }
    }

    /// Whether a key belongs neither to the recovered Milvus nor to Eyrie.
    pub fn is_of_neighbor(&self, key: &[u8]) -> bool {
        let claim = |all: &[Layout]| all.iter().filter_map(|layout| layout.roots.claim(key)).max();
        let may_be_own = self.own.iter().any(|layout| layout.roots.may_own(key))
            || OF_NO_NEIGHBOR.iter().any(|prefix| key.starts_with(prefix));
        claim(&self.others) > claim(&self.own) || !may_be_own
    }
}

impl Neighbors {
    fn of(all: &LiveKeys, own_roots: &[&str]) -> Result<Self> {
        let owners = KeyOwners::new(Layout::detect(all.pairs()), own_roots);
        // a Milvus that has just started on an empty store may have too few keys to be detected
        let is_below =
            |key: &[u8], root: &str| key.strip_prefix(root.as_bytes()).is_some_and(|rest| rest.starts_with(b"/"));
        let is_undetected = |key: &[u8]| owners.own.is_empty() && own_roots.iter().any(|root| is_below(key, root));
        let keys = all.select(|key| owners.is_of_neighbor(key) && !is_undetected(key))?;

        let with_use = |layout: Layout| {
            let has_collections = !Catalog::read(&layout.roots, all.pairs()).collections.is_empty();
            (layout, has_collections)
        };
        let instances = owners.others.into_iter().map(with_use).collect();
        all.check_pairs().map(|()| Self { keys, instances, revision: all.revision, users: Users::default() })
    }

    /// Adds the keys that the store has lost. A Milvus gets either its old keys or its new ones, never a mixture.
    fn restore_lost(&mut self, mut lost: Self) {
        for (layout, has_collections) in &self.instances {
            let outdated = if *has_collections { &mut lost.keys } else { &mut self.keys };
            outdated.retain(|key, _| !layout.roots.may_own(key));
        }
        lost.keys.append(&mut self.keys);
        self.keys = lost.keys;
        self.revision = self.revision.max(lost.revision);
        if !self.users.is_enabled() {
            self.users = lost.users;
        }
    }
}

/// The keys of a recovery, with the present ones of the neighbors.
pub(super) async fn keep_neighbors(
    inputs: &PlanInputs<'_>,
    keys: LiveKeys,
    own_roots: &[&str],
) -> Result<(LiveKeys, KeptNeighbors)> {
    let is_in_place =
        !own_roots.is_empty() && inputs.request.key_changes().is_some_and(|changes| !changes.beside_source);
    let current = inputs.catalog.current();
    let end = current.newest_revision().map(|revision| (current.id, revision));
    let end = end.filter(|end| *end != (inputs.chosen.timeline, inputs.chosen.revision));
    let Some((timeline, revision)) = end.filter(|_| is_in_place && inputs.request.operation() == Operation::Recover)
    else {
        return Ok((keys, KeptNeighbors::default()));
    };

    let then = Neighbors::of(&keys, own_roots)?;
    let present = async {
        let mut present = read(inputs, RequestedPoint::revision(timeline, revision), own_roots).await?;
        if let Some(loss) = inputs.catalog.source_loss().filter(SourceLoss::is_lost_store) {
            present
                .restore_lost(read(inputs, RequestedPoint::revision(loss.timeline, loss.revision), own_roots).await?);
        }
        Ok(present)
    };
    match present.await {
        Ok(Neighbors { keys: present, revision, users, .. }) => {
            let end = current.seen.map_or(String::new(), |seen| format!(", {}", seen.at_ms));
            let note = format!("etcd's users and the keys of other programs are as at the end of the archive{end}");
            let kept = KeptNeighbors { users: Some(users), note: Some(note), loss: None };
            let kept = if present.is_empty() { KeptNeighbors::default() } else { kept };
            Ok((keys.replace(&then.keys, present, Revision(revision))?, kept))
        }
        Err(error) if is_damage(&error) || is_for_other_keys(&error) || error.kind == ErrorKind::NotRestorable => {
            let loss = format!("later changes of other programs' keys, which cannot be read: {}", error.what());
            let loss = (!then.keys.is_empty()).then_some(Loss::OfCatalog(loss));
            Ok((keys, KeptNeighbors { loss, ..KeptNeighbors::default() }))
        }
        Err(error) => Err(error),
    }
}

async fn read(inputs: &PlanInputs<'_>, point: RequestedPoint, own_roots: &[&str]) -> Result<Neighbors> {
    let catalog = inputs.archive.read_catalog_for(point.at(), point.timeline).await?.catalog;
    let point = inputs.archive.choose(&catalog, point.with_scope(Scope::MetadataOnly)).await?.hold().await;
    let read = metadata::read(&point, &inputs.request.scratch, inputs.attempt.reporter).await?;
    Ok(Neighbors { users: read.buckets.users(), ..Neighbors::of(&read.keys, own_roots)? })
}
