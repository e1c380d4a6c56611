//! Adds and removes recipients, and keeps backups from encrypting for removed ones.
//!
//! ```text
//! plan ─▶ files of the ring ─▶ record of the ring ─▶ record of the removal ─▶ files of the removed keys
//! ```
//! Each step only adds, so a killed command locks no key out. Rings are encrypted only for the keys of the request, and
//! a backup only for those of its configuration: never for a key that was read from the bucket.
//!
//! A backup that is paused for more than a minute counts as stopped. When it resumes after a removal, it can still
//! upload files for the removed key, until its next record is refused.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_archive::progress::Reporter;
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::unguarded::catalog::{Writer, is_guest};
use eyrie_archive::unguarded::key_rings;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::keys::{KeyPlan, KeyRequest, KeyRing, KeyState, KeysChanged};
use eyrie_catalog::{Catalog, RecordBody};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, Recipients, ring_file};
use eyrie_text::{advice, command};

use super::requests;

/// A change of the recipients.
#[derive(Debug, Clone, Default)]
pub struct KeyChange {
    /// Keys that must be able to read all files.
    pub add: Recipients,
    /// Keys that must not be able to read new files.
    pub remove: Recipients,
    /// The recipients in the configuration.
    pub configured: Recipients,
    /// Private keys that read the earlier files.
    pub identities: Identities,
}

/// Executes a change, as far as a running backup allows: see [`KeyPlan::in_use`].
///
/// # Errors
/// [`ErrorKind::Request`] if it is refused. After any other error, every key still reads what it read before.
#[boxed]
pub async fn change(archive: &Archive, change: &KeyChange) -> Result<KeyPlan> {
    let bucket = archive.unguarded().bucket();
    let catalog = archive.read_catalog().await?.whole_but_checkpoints()?;
    let mut keys = key_rings::read_state(bucket, &catalog).await?;
    let rings: Vec<Bytes> = keys.rings.iter().filter_map(|ring| ring_file(&ring.content)).collect();
    let identities = change.identities.with_keys_of(&rings);
    let request = KeyRequest {
        add: change.add.texts(),
        remove: change.remove.texts(),
        configured: change.configured.texts(),
        available: identities.recipients().iter().map(ToString::to_string).collect(),
        is_backup_running: is_backup_running(&catalog),
    };
    let plan = catalog.plan_keys(&keys, &request)?;

    if !plan.holds.is_empty() {
        let content = identities.seal_ring(&plan.holds, &change.add)?;
        keys.rings.push(KeyRing { sealed_to: request.add, holds: plan.holds.clone(), content });
    }
    key_rings::store(bucket, &keys).await?;

    if plan.in_use.is_none() {
        keys.removed.extend(request.remove);
    }
    let records = records(&catalog, &keys, &plan.recipients);
    if !records.is_empty() {
        requests::record(archive, records).await?;
    }
    key_rings::store(bucket, &keys).await?;
    Ok(plan)
}

/// Writes the files of the catalog's rings and removed keys again, where they are not intact.
///
/// # Errors
/// The archive can't be read or written.
#[boxed]
pub async fn repair(archive: &Archive) -> Result<()> {
    key_rings::store(archive.unguarded().bucket(), archive.read_catalog().await?.catalog.key_state()).await
}

/// Gives the catalog and the folder `keys/` what only the other has, after a killed command or a loss.
#[boxed]
pub(crate) async fn reconcile(writer: &mut Writer) -> Result<()> {
    let catalog = writer.catalog();
    if catalog.sealed_to().is_empty() {
        return Ok(());
    }
    let keys = key_rings::read_state(writer.bucket(), catalog).await?;
    let records = records(catalog, &keys, catalog.sealed_to());

    key_rings::store(writer.bucket(), &keys).await?;
    for record in records {
        writer.append(record).await?;
    }
    Ok(())
}

/// Refuses a backup whose files a removed key could read, and warns of other keys that can.
#[boxed]
pub(crate) async fn check_recipients(
    bucket: &Bucket,
    catalog: &Catalog,
    recipients: &Recipients,
    reporter: &Reporter,
) -> Result<()> {
    if recipients.is_empty() {
        return Ok(());
    }
    let keys = key_rings::read_state(bucket, catalog).await?;
    let recipients = recipients.texts();
    if let Some(exposure) = keys.find_exposure(&recipients) {
        let cause = format!("{exposure}. The removed key could read this backup");
        return Err(Error::new(ErrorKind::Config, cause).advise(advice!(
            "replace {} in `recipients` or --recipient with the key that succeeds it; `{}` shows the archive's keys",
            exposure.recipient.to_string(),
            command!("keys list")
        )));
    }
    for key in keys.other_readers(&recipients) {
        reporter.warn(format!(
            "{key} is not in `recipients`, but can read this backup through a key ring. Add the key to `recipients`, \
             or run `{keys}`",
            keys = command!("keys remove {}", key).on(reporter.flags())
        ));
    }
    Ok(())
}

/// A running backup keeps its recipients, so it rejects the removal of one.
pub(crate) fn check_not_in_use(catalog: &Catalog, changed: &KeysChanged) -> Result<()> {
    let exposure = catalog.key_state().with(&changed.keys).find_exposure(catalog.sealed_to());
    let Some(exposure) = exposure else { return Ok(()) };
    if is_guest(catalog.writer()) {
        return Ok(());
    }
    let cause = format!("the running backup still encrypts for {}, so no key was removed", exposure.recipient);
    Err(Error::new(ErrorKind::RecordRejected, cause).advise(
        "remove the key from `recipients` of the running backup, restart that backup, and run this command again",
    ))
}

fn records(catalog: &Catalog, keys: &KeyState, recipients: &[String]) -> Vec<RecordBody> {
    let record = |keys| RecordBody::KeysChanged(KeysChanged { keys, sealed_to: recipients.to_vec() });
    keys.additions_to(catalog.key_state()).into_iter().map(record).collect()
}
