//! Copies stored files and packed objects between archives, byte for byte.

use eyrie_archive::content::{self, Check};
use eyrie_archive::damage::is_index_damage;
use eyrie_archive::unguarded::download;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::packs::{each_pack, pack_of};
use eyrie_catalog::record::Stored;
use eyrie_catalog::replica::{FileCopy, ObjectCopies, ObjectCopy};
use eyrie_object_storage::bucket::{Bucket, ByteRange, Purpose};
use futures::{StreamExt, TryStreamExt};

use super::pack_transfer::transfer_pack;
use crate::limits::PACKS_READ_AT_ONCE;
use crate::maintenance::if_found;

/// The outcome of a copy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Transfer {
    Copied,
    /// The target had the content already.
    Present,
    /// The file to copy is missing or damaged, in this way. The target was not changed.
    Unusable(String),
}

/// The files and packs that were written.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
}

/// Copies files and then objects in parallel, and passes the outcome of each to `take`.
pub(crate) async fn transfer_all(
    (from, to): (&Bucket, &Bucket),
    files: Vec<FileCopy>,
    objects: &ObjectCopies,
    take: &mut dyn FnMut(FileCopy, Transfer),
) -> Result<Written> {
    let from = &from.with_purpose(Purpose::Replica);
    let as_file = |object: ObjectCopy| FileCopy { from: object.from, to: object.to.stored };
    let mut written = Written::default();

    let files = files.into_iter().chain(objects.single.iter().map(as_file));
    let copies = files.map(|file| async move { transfer(from, to, &file).await.map(|outcome| (file, outcome)) });
    let mut copies = futures::stream::iter(copies).buffer_unordered(to.parallel());
    while let Some((file, outcome)) = copies.try_next().await? {
        if outcome == Transfer::Copied {
            written.files += 1;
            written.bytes += file.to.len;
        }
        take(file, outcome);
    }

    let packs = each_pack(objects.packed.clone()).map(|(pack, objects)| transfer_pack(from, to, pack, objects));
    let mut packs = futures::stream::iter(packs).buffer_unordered(PACKS_READ_AT_ONCE.min(to.parallel()));
    while let Some(pack) = packs.try_next().await? {
        written.files += u64::from(pack.written.is_some());
        written.bytes += pack.written.unwrap_or(0);
        for (object, outcome) in pack.objects {
            take(as_file(object), outcome);
        }
    }
    Ok(written)
}

/// Gives the target a file with the recorded content. Other content never becomes visible there.
async fn transfer(from: &Bucket, to: &Bucket, file: &FileCopy) -> Result<Transfer> {
    if is_intact(to, &file.to).await? {
        return Ok(Transfer::Present);
    }

    // damage counts only if it is seen twice
    match stream(from, to, file).await? {
        Transfer::Unusable(_) => stream(from, to, file).await,
        done => Ok(done),
    }
}

/// Whether the file exists with its recorded content.
async fn is_intact(bucket: &Bucket, stored: &Stored) -> Result<bool> {
    let name = stored.path.as_str();
    if bucket.stat(name).await?.is_none_or(|stat| stat.len != stored.len) {
        return Ok(false);
    }
    Ok(if_found(bucket.file_hash(name, stored.hash.kind()).await)?.is_some_and(|(_, hash)| hash == stored.hash))
}

async fn stream(from: &Bucket, to: &Bucket, file: &FileCopy) -> Result<Transfer> {
    let theirs = Stored { path: file.from.clone(), ..file.to.clone() };
    let reading = if pack_of(&theirs).is_some() {
        match download::open_stored(from, &theirs).await {
            Err(error) if is_index_damage(&error) => return Ok(Transfer::Unusable(error.what())),
            reading => reading?,
        }
    } else {
        let reading = if_found(from.read_stream(file.from.as_str(), ByteRange::ALL).await)?;
        let Some(reading) = reading else { return Ok(Transfer::Unusable("it is missing".into())) };
        reading
    };
    if reading.len != file.to.len {
        return Ok(Transfer::Unusable(format!("it has {} bytes, not {}", reading.len, file.to.len)));
    }

    let check = Check::of(file.to.hash);
    let bytes = content::verified(reading.bytes.map_err(Error::from).boxed(), file.from.to_string(), check);
    match to.write_unhashed(file.to.path.as_str(), bytes, file.to.len).await {
        Err(error) if error.kind == ErrorKind::Damaged => Ok(Transfer::Unusable(error.cause)),
        written => written.map(|()| Transfer::Copied),
    }
}
