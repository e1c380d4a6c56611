//! Checks before anything is written that the given private keys decrypt a point in time, and names those that lack.

use eyrie_archive::damage::{self, is_damage};
use eyrie_archive::{Error, ErrorKind, HeldFiles, Result};
use eyrie_catalog::names::Encoding;
use eyrie_catalog::{Entry, KeysNeeded};
use eyrie_object_storage as storage;
use eyrie_object_storage::crypto::{Identities, open};
use eyrie_object_storage::limits::SEAL_HEADER_BYTES_MAX;
use eyrie_paged::PagedList;
use futures::{StreamExt, TryStreamExt};

use crate::limits::ENCRYPTED_SAMPLE;

/// Decrypts the headers of `count` objects: of a sample, or of all if the catalog says that a key may be missing.
pub(super) async fn check(
    archive: &HeldFiles,
    needed: &KeysNeeded,
    (count, entries): (u64, impl Iterator<Item = Entry>),
) -> Result<()> {
    let has_all_keys = missing(needed, &archive.identities).is_empty() && !needed.has_unknown_recipients;
    let step = if has_all_keys { (count as usize).div_ceil(ENCRYPTED_SAMPLE).max(1) } else { 1 };
    let sample: PagedList<Entry> = entries.filter(|entry| Encoding::of(&entry.stored.path).age).step_by(step).collect();

    let checks = sample.into_iter().map(|entry| async move {
        let checked = match check_header(archive, &entry).await {
            // only the whole file shows whether its header is damaged
            Err(error) if has_all_keys && damage::is_for_other_keys(&error) => archive.check_object(&entry, true).await,
            checked => checked,
        };
        match checked {
            // the copy reports damage
            Err(error) if is_damage(&error) => Ok(()),
            checked => checked,
        }
    });
    futures::stream::iter(checks).buffer_unordered(archive.parallel()).try_collect().await
}

/// Adds the recipients whose private keys are missing to an error of decryption.
pub(super) fn name_missing(mut error: Error, needed: &KeysNeeded, identities: &Identities) -> Error {
    let missing = missing(needed, identities);
    if error.kind != ErrorKind::Storage(storage::ErrorKind::NoMatchingKey) || missing.is_empty() {
        return error;
    }
    error.cause = format!("{}. This point in time {needed}", error.cause);
    error.advise(format!(
        "pass --identity FILE with the private key of {}",
        missing.join(", and another --identity with the private key of ")
    ))
}

/// The lists of recipients of which no private key was given.
fn missing(needed: &KeysNeeded, identities: &Identities) -> Vec<String> {
    let given: Vec<String> = identities.recipients().iter().map(ToString::to_string).collect();
    let lacking = needed.recipients.iter().filter(|any| !any.iter().any(|recipient| given.contains(recipient)));
    lacking.map(|any| any.join(" or ")).collect()
}

async fn check_header(archive: &HeldFiles, entry: &Entry) -> Result<()> {
    let head = archive.open_range(entry, 0..entry.stored.len.min(SEAL_HEADER_BYTES_MAX)).await?;
    open(head.bytes.map_err(Error::from), Encoding::of(&entry.stored.path), &archive.identities, entry.len)
        .await
        .map(drop)
}
