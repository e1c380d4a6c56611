//! Moves an archive to the newest format. That is one record, so an interrupted migration has happened or has not.

use async_recursion::async_recursion as boxed;
use eyrie_archive::limits::FORMAT;
use eyrie_archive::record::Migrated;
use eyrie_archive::{Catalog, RecordBody};
use eyrie_repository::archive::catalog::Writer;
use eyrie_repository::{Archive, Result};

use super::requests;

/// How a running backup of an earlier release responds to the record, if it knows only format 1, or also later ones.
const UNKNOWN_TO_WRITER: [&str; 2] = ["unknown variant `migrated`", "the archive cannot move to this format"];

/// Writes the record, or has the running backup write it.
///
/// # Errors
/// As [`requests::record`]; also if the running backup is of a release without that format.
#[boxed]
pub async fn migrate(archive: &Archive) -> Result<()> {
    let record = RecordBody::Migrated(Migrated { format: FORMAT });
    requests::record(archive, vec![record]).await.map_err(|mut error| {
        if !UNKNOWN_TO_WRITER.iter().any(|words| error.cause.contains(words)) {
            return error;
        }
        error.kind = eyrie_repository::ErrorKind::Request;
        error.cause = format!("it is an earlier release of eyrie, which cannot continue an archive of format {FORMAT}");
        error.advise("upgrade or stop that backup, then run this command again")
    })
}

/// Gives a replica the format of its origin, before it gets files that need it.
pub(super) async fn follow_origin(replica: &mut Writer, origin: &Catalog) -> Result<()> {
    if replica.catalog().format() < origin.format() {
        replica.append(RecordBody::Migrated(Migrated { format: origin.format() })).await?;
    }
    Ok(())
}
