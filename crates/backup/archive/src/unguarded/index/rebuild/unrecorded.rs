//! Finds index files whose catalog records are lost.

use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::{Catalog, Entry, Index, Line, RecordBody, ReferencedRange, Seq, StoredPath};
use eyrie_object_storage::bucket::{Bucket, ByteRange};
use eyrie_object_storage::crypto::{Identities, open};
use futures::TryStreamExt;

use super::entry_of;
use crate::damage::is_index_damage;
use crate::unguarded::catalog::{list, read_record};
use crate::unguarded::download;
use crate::unguarded::index::decode_lines;
use crate::{Error, Result};

/// The index files and parts whose records are lost, in their order. Those of interrupted writers are left out.
pub(super) async fn find(bucket: &Bucket, catalog: &Catalog) -> Result<Vec<StoredPath>> {
    let listed = list(bucket, names::INDEX).await?.into_iter().filter_map(|entry| StoredPath::new(entry.key).ok());
    let has_lines = |path: &StoredPath| names::index_parts_folder(path).is_none();
    let whole = |path: &StoredPath| names::index_list_of(path.as_str()).unwrap_or_else(|| path.clone());
    let mut unnamed: Vec<StoredPath> = listed.filter(|path| has_lines(path) && !catalog.names(&whole(path))).collect();
    unnamed.sort();

    let mut paths = Vec::new();
    for path in unnamed {
        if is_record_lost(bucket, catalog, &path).await? {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// Each of these files with its lines that add an object or a use to `index`. Files without such lines are left out.
pub(super) async fn read(bucket: &Bucket, paths: &[StoredPath], index: &Index) -> Result<Vec<(StoredPath, Vec<Line>)>> {
    let mut files = Vec::new();
    let mut so_far = index.clone();
    for path in paths {
        let lines = match additions(bucket, (index, &so_far), path).await {
            Err(error) if is_index_damage(&error) => continue,
            lines => lines?,
        };
        if !lines.is_empty() {
            so_far.take(lines.clone());
            files.push((path.clone(), lines));
        }
    }
    Ok(files)
}

/// Whether the record that would name the file is lost or has expired. Its name has the number of the record before.
async fn is_record_lost(bucket: &Bucket, catalog: &Catalog, path: &StoredPath) -> Result<bool> {
    let number = path.as_str().trim_start_matches(names::INDEX).split('-').next();
    let Some(after) = number.and_then(|digits| digits.parse::<u64>().ok()) else { return Ok(false) };
    let mut round = None;
    for seq in (after.saturating_add(1)..=catalog.head().seq.0).map(Seq) {
        match read_record(bucket, seq).await?.map(|record| record.what) {
            None => return Ok(true),
            // these may come between an index file and its record
            Some(RecordBody::HoleFound(_) | RecordBody::Checkpoint(_)) => {}
            // The round of a replica counts with its last record, unless an earlier round has lost one.
            Some(RecordBody::Copied(copied)) if *round.get_or_insert(copied.round) == copied.round => {
                if copied.commit.is_some() {
                    return Ok(catalog.lost_records().any(|lost| lost < seq));
                }
            }
            Some(_) => break,
        }
    }
    Ok(false)
}

/// Lines that end a use are left out: they would be applied too late, and might end a later one.
async fn additions(bucket: &Bucket, index: (&Index, &Index), path: &StoredPath) -> Result<Vec<Line>> {
    let file = bucket.read_stream(path.as_str(), ByteRange::ALL).await?.bytes.map_err(Error::from);
    let content = open(file, Encoding::of(path), &Identities::default(), u64::MAX).await?;
    let mut lines = Vec::new();
    decode_lines(content, &mut |part| lines.extend(part.into_iter().filter_map(|line| addition(index, line)))).await?;

    // an object without its file has expired since, and must not return
    let mut additions = Vec::new();
    for line in lines {
        let is_stored = match &line {
            Line::Mirrored(entry) => download::stored_len(bucket, &entry.stored).await?.is_some(),
            _ => true,
        };
        additions.extend(is_stored.then_some(line));
    }
    Ok(additions)
}

/// `so_far` also has the objects of earlier files without a record, which a later timeline may use.
fn addition((index, so_far): (&Index, &Index), line: Line) -> Option<Line> {
    let has = |entry: &Entry, range: &ReferencedRange| {
        entry.uses.iter().any(|one| one.meets(range.timeline, range.from, range.from))
    };
    match line {
        Line::Mirrored(entry) => match entry_of(index, &(entry.source.clone(), entry.version())) {
            None => Some(Line::Mirrored(entry)),
            Some(known) if known.hash != entry.hash || entry.uses.iter().all(|range| has(&known, range)) => None,
            Some(known) => Some(Line::Mirrored(Entry { uses: entry.uses, ..known })),
        },
        Line::Used { source, timeline, from } => {
            let range = ReferencedRange { timeline, from, to: None };
            let newest = so_far.get(source.as_str())?;
            let is_known = so_far.versions(&source).any(|entry| has(&entry, &range));
            (!is_known).then(|| Line::Mirrored(Entry { uses: vec![range], ..newest }))
        }
        Line::Released { .. } | Line::Removed { .. } => None,
    }
}
