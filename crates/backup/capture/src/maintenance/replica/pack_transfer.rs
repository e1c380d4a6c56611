//! Gives a pack in one archive the intact bytes of objects from another.
//!
//! A pack that the target lacks is copied whole. In one that it has, only damaged objects are replaced, at their
//! places: the other archive's pack may be damaged elsewhere, or may have been repacked.

use std::collections::BTreeSet;

use bytes::Bytes;
use eyrie_archive::damage::is_index_damage;
use eyrie_archive::unguarded::download;
use eyrie_archive::unguarded::pack::{PackWriter, decode_contents};
use eyrie_archive::{Error, ErrorKind, Result, content};
use eyrie_catalog::Entry;
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::packs::pack_of;
use eyrie_catalog::record::Stored;
use eyrie_catalog::replica::ObjectCopy;
use eyrie_object_storage::bucket::Bucket;

use super::transfer::Transfer;
use crate::limits::PACK_FILE_LEN_MAX;
use crate::maintenance::packs::{end_of, find_contents_damage, intact_bytes, place, places, read_pack, start_of};

/// The outcome for a pack.
pub(super) struct PackTransfer {
    /// Each object with its outcome.
    pub(super) objects: Vec<(ObjectCopy, Transfer)>,
    /// The length of the pack, if it was written.
    pub(super) written: Option<u64>,
}

/// Gives the target a pack with these objects, and with a table of contents that lists them.
pub(super) async fn transfer_pack(
    from: &Bucket,
    to: &Bucket,
    pack: PackId,
    objects: Vec<ObjectCopy>,
) -> Result<PackTransfer> {
    let own = read_pack(to, pack).await?;
    let is_intact =
        |object: &ObjectCopy| own.as_ref().is_some_and(|own| intact_bytes(own, &object.to.stored).is_some());
    let were_intact: Vec<bool> = objects.iter().map(is_intact).collect();
    let has_contents =
        |bytes: &[u8]| find_contents_damage(pack, bytes, objects.iter().map(|one| &one.to.stored)).is_none();
    if !were_intact.contains(&false) && own.as_deref().is_some_and(has_contents) {
        let objects = objects.into_iter().map(|object| (object, Transfer::Present)).collect();
        return Ok(PackTransfer { objects, written: None });
    }

    // an error in transit must not be written back
    if own.is_some() && read_pack(to, pack).await? != own {
        let cause = format!("{} in {to} had different content when it was read again", names::pack(pack));
        return Err(Error::new(ErrorKind::Internal, cause).advise("run this command again"));
    }

    let mut source = Source { bucket: from, pack, bytes: read_pack(from, pack).await?, was_read_again: false };
    let (mut bytes, contents) = combine(pack, own.as_deref(), source.bytes.as_deref());
    let mut outcomes = Vec::new();
    for (object, was_intact) in objects.iter().zip(were_intact) {
        outcomes.push(if was_intact { Transfer::Present } else { source.copy_into(&mut bytes, object).await? });
    }

    let is_listed = has_contents(&bytes);
    let is_changed = outcomes.contains(&Transfer::Copied) || own.as_deref().is_some_and(|own| !has_contents(own));
    let mut written = None;
    if is_changed {
        if !is_listed {
            bytes = with_contents(pack, bytes, contents, &objects)?;
        }
        written = Some(bytes.len() as u64);
        to.put(names::pack(pack).as_str(), bytes).await?;
    }
    Ok(PackTransfer { objects: objects.into_iter().zip(outcomes).collect(), written })
}

/// The bytes to begin with, which include all of `own`, and the entries of the first intact table of contents.
fn combine(pack: PackId, own: Option<&[u8]>, theirs: Option<&[u8]>) -> (Vec<u8>, Vec<Entry>) {
    let own = own.unwrap_or_default();
    let theirs = theirs.unwrap_or_default();
    match decode_contents(pack, own) {
        Ok(contents) => (own.to_vec(), contents),
        Err(_) => {
            let bytes = [own, theirs.get(own.len()..).unwrap_or_default()].concat();
            (bytes, decode_contents(pack, theirs).unwrap_or_default())
        }
    }
}

/// Appends a new table of contents. The old one stays as unused bytes, since it is not known where it begins.
fn with_contents(
    pack: PackId,
    mut bytes: Vec<u8>,
    mut contents: Vec<Entry>,
    objects: &[ObjectCopy],
) -> Result<Vec<u8>> {
    let listed: BTreeSet<_> = places(&contents);
    let unlisted = objects.iter().filter(|object| !listed.contains(&place(&object.to.stored)));
    contents.extend(unlisted.map(|object| object.to.clone()));

    // room for the objects that are still missing
    for entry in &contents {
        grow_for(&mut bytes, &entry.stored)?;
    }
    Ok(PackWriter::append_contents(pack, &bytes, contents)?.into())
}

/// Makes the pack long enough for an object.
fn grow_for(bytes: &mut Vec<u8>, stored: &Stored) -> Result<()> {
    if end_of(stored) > PACK_FILE_LEN_MAX {
        return Err(Error::damaged(&stored.path, "its position in the pack exceeds the maximum size of a pack"));
    }
    bytes.resize(bytes.len().max(end_of(stored) as usize), 0);
    Ok(())
}

/// The archive that is read.
struct Source<'a> {
    bucket: &'a Bucket,
    pack: PackId,
    /// The origin's pack of the same name.
    bytes: Option<Bytes>,
    was_read_again: bool,
}

impl Source<'_> {
    async fn copy_into(&mut self, pack: &mut Vec<u8>, object: &ObjectCopy) -> Result<Transfer> {
        let theirs = Stored { path: object.from.clone(), ..object.to.stored.clone() };
        // damage counts only if it is seen twice
        let content = match self.read(&theirs, false).await? {
            Err(_) => self.read(&theirs, true).await?,
            content => content,
        };
        match content {
            Ok(content) => {
                grow_for(pack, &object.to.stored)?;
                pack[start_of(&object.to.stored) as usize..][..content.len()].copy_from_slice(&content);
                Ok(Transfer::Copied)
            }
            Err(what) => Ok(Transfer::Unusable(what)),
        }
    }

    /// The bytes with the recorded hash, or what is wrong.
    async fn read(&mut self, stored: &Stored, is_second_attempt: bool) -> Result<Result<Bytes, String>> {
        if pack_of(stored) != Some(self.pack) {
            return match read_alone(self.bucket, stored).await {
                Err(error) if is_index_damage(&error) => Ok(Err(error.what())),
                read => read.map(Ok),
            };
        }

        if is_second_attempt && !std::mem::replace(&mut self.was_read_again, true) {
            self.bytes = read_pack(self.bucket, self.pack).await?;
        }
        let name = names::pack(self.pack);
        let Some(pack) = &self.bytes else { return Ok(Err(format!("its pack {name} is missing"))) };
        let content = intact_bytes(pack, stored).map(|content| pack.slice_ref(content));
        Ok(content.ok_or_else(|| format!("its bytes in {name} are missing or do not have the recorded hash")))
    }
}

async fn read_alone(bucket: &Bucket, stored: &Stored) -> Result<Bytes> {
    let content = content::joined(download::open_stored(bucket, stored).await?.bytes).await?;
    if stored.hash.matches(&content) { Ok(content) } else { Err(Error::damaged(&stored.path, "checksum mismatch")) }
}
