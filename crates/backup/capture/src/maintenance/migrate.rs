//! Moves an archive to the newest format. That is one record, so an interrupted migration has happened or has not.

use async_recursion::async_recursion as boxed;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::RecordBody;
use eyrie_catalog::limits::FORMAT;
use eyrie_catalog::record::Migrated;

use super::requests;

/// Writes the record, or has the running backup write it.
///
/// # Errors
/// As [`requests::record`]; also if the running backup is of a release without that format.
#[boxed]
pub async fn migrate(archive: &Archive) -> Result<()> {
    requests::record(archive, vec![RecordBody::Migrated(Migrated { format: FORMAT })]).await
}
