//! Tells a member without data whether the backup's archive has some. The server itself knows no archives.

use std::path::{Path, PathBuf};
use std::time::Duration;

use eyrie_archive::Archive;
use eyrie_archive::traces::has_backup;
use eyrie_server::ArchiveCheck;

/// A bucket is retried for minutes, and the member does not look for its peers meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The check of the archive in this `eyrie.yaml`. The file is read only by the check, so a member with data never needs it.
pub(super) fn check_of(config_file: PathBuf) -> Box<ArchiveCheck> {
    Box::new(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let read = runtime.block_on(async { tokio::time::timeout(READ_TIMEOUT, describe_backups(&config_file)).await });
        runtime.shutdown_background();

        match read {
            Ok(backups) => Ok(backups?),
            Err(_) => Err(format!("the archive in {} does not respond", config_file.display()).into()),
        }
    })
}

async fn describe_backups(config_file: &Path) -> eyrie_archive::Result<Option<String>> {
    let config = crate::config::read(config_file)?;
    for archive in std::iter::once(&config.archive).chain(config.replicas.iter().map(|replica| &replica.archive)) {
        if has_backup(&Archive::open_at(&config, archive)?).await? {
            return Ok(Some(format!("the archive {} has a backup", archive.url)));
        }
    }
    Ok(None)
}
