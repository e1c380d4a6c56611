//! Whether a backup writes the archive now, and how a reader asks it for a new mark of the row log.

use eyrie_catalog::limits::FORMAT;
use eyrie_catalog::{Catalog, UnixMillis, WriterId};
use eyrie_object_storage::ids;

use super::Archive;
use crate::limits::WRITER_QUIET;
use crate::unguarded::catalog::{is_dead, is_guest};
use crate::{Error, ErrorKind, Result};

/// The folder of all requests to the writer.
pub const FOLDER: &str = "requests/";

const RENEWAL: &str = ".renew";

/// Asks any writer to record soon how far its row log is complete. It deletes the file, and does not respond.
///
/// # Errors
/// The bucket failed.
pub async fn request_renewal(archive: &Archive) -> Result<()> {
    Ok(archive.bucket.put(&format!("{FOLDER}{}{RENEWAL}", ids::random_hex(8)), Vec::new()).await?)
}

/// Whether the file is one of [`request_renewal`].
pub fn is_renewal(file: &str) -> bool {
    file.ends_with(RENEWAL)
}

/// Whether an agent or a `tail` writes the archive, so that `take` would be refused.
pub fn is_backup_running(catalog: &Catalog) -> bool {
    is_writing(catalog.writer(), catalog.head_at_ms())
}

/// Like [`is_backup_running`], by the writer and the time of the catalog's last record.
pub fn is_writing(writer: &WriterId, written_at: UnixMillis) -> bool {
    is_recent(written_at) && !is_dead(writer) && !is_guest(writer)
}

/// The refusal to write beside a backup that runs on an archive of an earlier format. That backup is of an earlier
/// release, since this one would have migrated the archive.
pub fn refuse_migration(catalog: &Catalog) -> Error {
    let cause = format!(
        "the running backup {} is an earlier release of eyrie, and keeps the archive in format {}. This command would \
         migrate to format {FORMAT}, which that backup may be unable to continue",
        catalog.writer(),
        catalog.format()
    );
    Error::new(ErrorKind::WriterActive, cause).advise("upgrade or stop the running backup, then run this command again")
}

/// Whether the archive's writer has written recently, and is not known to have ended.
pub fn is_active(catalog: &Catalog) -> bool {
    is_recent(catalog.head_at_ms()) && !is_dead(catalog.writer())
}

fn is_recent(written_at: UnixMillis) -> bool {
    u128::from(UnixMillis::now().since(written_at)) < WRITER_QUIET.as_millis()
}
