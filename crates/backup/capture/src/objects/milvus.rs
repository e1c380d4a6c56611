//! Finds the Milvus instances in an etcd, and selects those whose objects are backed up.

use std::collections::BTreeSet;

use eyrie_archive::change::Event;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::Revision;
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::{Change, Layout, References, UnsupportedLayout};
use eyrie_paged::PagedMap;
use eyrie_source::etcd::DownloadedSnapshot;
use eyrie_source::milvus_bucket::MilvusBucket;

/// The Milvus instances in an etcd.
#[derive(Debug, Clone, Default)]
pub(crate) struct MilvusInstances {
    /// The roots of all instances, sorted.
    pub roots: Vec<String>,
    /// Object references of the instances that are backed up. Without any instance, one at the default root.
    pub kept: Vec<References>,
    /// The collections of all instances.
    pub census: Census,
}

/// Finds every Milvus instance in a full snapshot, and the object references of those that `bucket` includes; without a
/// bucket, of none.
///
/// # Errors
/// [`ErrorKind::UnsupportedLayout`]: an included instance stores its metadata elsewhere.
pub(crate) fn find(snapshot: &DownloadedSnapshot, bucket: Option<&MilvusBucket>) -> Result<MilvusInstances> {
    if snapshot.milvus.count() == 0 && bucket.is_none() {
        return Ok(MilvusInstances::default());
    }
    let mut keys: PagedMap<String, Vec<u8>> = PagedMap::new();
    snapshot.history(|revised| {
        for event in revised.events.iter().filter(|event| snapshot.milvus.matters(event.key())) {
            // the keys of a Milvus are text
            let Ok(key) = std::str::from_utf8(event.key()) else { continue };
            match event {
                // only values of sessions are needed to detect the layout
                Event::Put { value, .. } if key.contains("/session/") => keys.insert(key.to_owned(), value.to_vec()),
                Event::Put { .. } => keys.insert(key.to_owned(), Vec::new()),
                Event::Delete { .. } => keys.remove(key),
            };
        }
    })?;
    let layouts = Layout::detect(keys.iter());
    drop(keys);
    let roots: Vec<String> = layouts.iter().map(|layout| layout.roots.root.clone()).collect();
    let mut kept = Vec::new();
    for layout in layouts.into_iter() {
        let Some(bucket) = bucket.filter(|bucket| bucket.means(&roots, &layout.roots.root)) else { continue };
        // With unknown keys, all objects are archived.
        if let Err(refusal @ UnsupportedLayout::MetadataElsewhere { .. }) = layout.check() {
            return Err(Error::new(ErrorKind::UnsupportedLayout, refusal.to_string()).caused_by(refusal));
        }
        kept.push(References::new(layout.roots, bucket.objects_at.clone()));
    }
    if kept.is_empty()
        && let Some(bucket) = bucket
    {
        kept = bucket.empty(&[]);
    }

    let mut census = Census::default();
    snapshot.history(|revised| {
        for event in &revised.events {
            event.apply_to(&mut census);
            kept.iter_mut().for_each(|references| drop(apply(references, event)));
        }
    })?;
    Ok(MilvusInstances { roots, kept, census })
}

/// The objects that keys of a full snapshot have come to reference after a revision, which may differ by object.
/// Objects for which `after` gives none are left out.
///
/// # Errors
/// The temporary file can't be read.
pub(crate) fn referenced_after(
    snapshot: &DownloadedSnapshot,
    instances: &[References],
    after: impl Fn(&str) -> Option<Revision>,
) -> Result<BTreeSet<String>> {
    let empty = |one: &References| References::new(one.roots().clone(), one.objects_at().clone());
    let mut instances: Vec<References> = instances.iter().map(empty).collect();
    let mut paths = BTreeSet::new();
    snapshot.history(|revised| {
        let is_later = |path: &String| after(path).is_some_and(|after| revised.revision.0 > after.0);
        for event in &revised.events {
            for change in instances.iter_mut().map(|references| apply(references, event)) {
                paths.extend(change.added.into_iter().chain(change.again).map(|object| object.path).filter(is_later));
            }
        }
    })?;
    Ok(paths)
}

/// Applies a change of a key to references.
pub fn apply(references: &mut References, event: &Event) -> Change {
    match event {
        Event::Put { key, value, .. } => references.put(key, value),
        Event::Delete { key } => references.delete(key),
    }
}
