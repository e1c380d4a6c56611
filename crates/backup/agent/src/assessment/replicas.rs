//! Examines a replica by reading it.

use eyrie_archive::config::{Config, ReplicaSection};
use eyrie_archive::{Archive, ErrorKind};
use eyrie_capture::maintenance::replica::check_continuity;
use eyrie_catalog::assessment::{Finding, ReplicaFault};
use eyrie_catalog::{ArchiveId, Catalog, UnixMillis};
use eyrie_object_storage::crypto::Identities;
use eyrie_text::Explain;

use super::{Examination, ReplicaCopy, describe, locks};
use crate::limits::REPLICA_READ_LIMIT;

/// `origin` is the archive with its catalog, and `archived_until` the time up to which the archive itself can be restored. The
/// finding is about the replica's lock.
pub(super) async fn examine(
    config: &Config,
    section: &ReplicaSection,
    origin: Option<(&Archive, &Catalog)>,
    archived_until: Option<UnixMillis>,
) -> (ReplicaCopy, Option<ReplicaFault>, Option<Finding>) {
    let address = eyrie_text::safe_text(&section.archive.url.to_string());
    let mut copy = ReplicaCopy { name: section.name.clone(), address, behind_ms: None, until_ms: None };

    let mut unlocked = None;
    let mut refusal = None;
    let read = async {
        let config = config.of_replica(section);
        let replica = Archive::open(&config, &Identities::default())?;
        let examination = Examination::of_archive(&replica).await?;
        if let Some(catalog) = examination.catalog() {
            unlocked = locks::examine(&config, &replica, catalog, Some(&section.name)).await;
            if let Some(origin) = origin {
                refusal = find_refusal(origin, catalog).await;
            }
        }
        Ok::<_, eyrie_archive::Error>(examination)
    };
    let evidence = match tokio::time::timeout(REPLICA_READ_LIMIT, read).await {
        Ok(Ok(examination))
            if examination
                .catalog()
                .is_some_and(|catalog| !is_replica_of(catalog, origin.map(|(_, origin)| origin.origin()))) =>
        {
            return (copy, Some(ReplicaFault::OtherArchive), None);
        }
        Ok(Ok(examination)) => examination.evidence,
        Ok(Err(error)) if error.kind == ErrorKind::NoArchive => return (copy, Some(ReplicaFault::Behind(None)), None),
        Ok(Err(error)) => {
            let fault = match Examination::classify(&error) {
                Finding::ArchiveEmptied(cause) => ReplicaFault::Damaged(cause),
                _ => ReplicaFault::Unreadable(error.what()),
            };
            return (copy, Some(fault), None);
        }
        Err(_) => return (copy, Some(ReplicaFault::Unreadable("it does not respond".into())), None),
    };

    let copied_until = evidence.protection.and_then(|known| known.metadata_until_ms);
    copy.behind_ms = archived_until.zip(copied_until).map(|(archived, copied)| archived.since(copied));
    let is_too_far_behind = copy.behind_ms.is_some_and(|behind_ms| behind_ms > section.max_lag.millis());
    let is_damage = |finding: &&Finding| matches!(finding, Finding::CatalogDamaged(_) | Finding::FilesDamaged(_));
    let fault = match evidence.findings.iter().find(is_damage) {
        Some(damage) => Some(ReplicaFault::Damaged(describe(damage))),
        None if refusal.is_some() => refusal.map(ReplicaFault::Failing),
        None if copied_until.is_none() || is_too_far_behind => Some(ReplicaFault::Behind(copy.behind_ms)),
        None => None,
    };
    copy.until_ms = copied_until.filter(|_| fault.is_none());
    (copy, fault, unlocked)
}

/// Why no copy can continue the replica.
async fn find_refusal((archive, origin): (&Archive, &Catalog), replica: &Catalog) -> Option<String> {
    check_continuity(archive, origin, replica).await.err()?;
    // a copy may have run since the archive was read
    let origin = archive.read_catalog().await.ok()?.catalog;
    check_continuity(archive, &origin, replica).await.err().map(|error| error.explain(&archive.flags))
}

fn is_replica_of(catalog: &Catalog, origin: Option<&ArchiveId>) -> bool {
    catalog.replica().is_some_and(|replica| origin.is_none_or(|origin| replica.of == *origin))
}
