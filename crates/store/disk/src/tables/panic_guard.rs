//! Converts panics inside redb into errors: redb may panic on corrupt files.

use std::path::Path;
use std::sync::LazyLock;

pub use eyrie_basics::EXIT_DAMAGED;
use eyrie_basics::catch_panic;
use eyrie_state::TableFault;

const ADVICE: &str = "Keep a copy of the data directory, then recover what is left into a new one (eyrie utl rescue DATA-DIR --to NEW), or restore a snapshot: eyrie utl snapshot restore SNAPSHOT --data-dir NEW";

static EXIT_MESSAGE: LazyLock<String> = LazyLock::new(|| {
    format!("the tables are damaged: the table engine cannot continue, and this process stops. {ADVICE}")
});

/// Runs `work`, which calls redb, and converts its errors and panics into a fault that names `file`.
pub(super) fn catch_storage_panic<T>(
    file: &Path,
    work: impl FnOnce() -> Result<T, redb::Error>,
) -> Result<T, TableFault> {
    catch_panic(&EXIT_MESSAGE, work).map_err(|message| damaged(file, message))?.map_err(|e| fault(file, e))
}

/// Runs `work`, and neither prints nor passes on its panic.
pub(super) fn ignore_panic(work: impl FnOnce()) {
    let _ = catch_panic(&EXIT_MESSAGE, work);
}

/// The error for a corrupt file, with advice.
pub(super) fn damaged(file: &Path, what: impl std::fmt::Display) -> TableFault {
    TableFault::Damaged { place: file.display().to_string(), what: format!("the tables are damaged: {what}. {ADVICE}") }
}

/// The error for a failed I/O operation.
pub(super) fn io(file: &Path, what: impl std::fmt::Display) -> TableFault {
    TableFault::Io { place: file.display().to_string(), what: what.to_string() }
}

fn fault(file: &Path, e: redb::Error) -> TableFault {
    use std::io::ErrorKind;
    match e {
        redb::Error::Io(e)
            if matches!(e.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::InvalidInput) =>
        {
            damaged(file, e)
        }
        redb::Error::Io(e) => io(file, e),
        redb::Error::PreviousIo | redb::Error::DatabaseClosed => {
            io(file, "an earlier write failed: stop this member, check the disk, then start it again")
        }
        redb::Error::DatabaseAlreadyOpen => io(file, "the file is in use by another process: stop that process first"),
        other => damaged(file, other),
    }
}
