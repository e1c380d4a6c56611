//! Reads files of the row log, one part at a time. Every command that needs their messages reads them here.

use std::path::Path;
use std::sync::Arc;

use eyrie_archive::damage::is_damage;
use eyrie_archive::rows::{FetchedRows, PartReader};
use eyrie_archive::{Error, HeldFiles, Result};
use eyrie_catalog::StoredPath;
use eyrie_catalog::record::{RowFile, Stored};
use eyrie_milvus_formats::wal::Request;
use eyrie_milvus_queues::Message;

use super::files::{LogFile, Origin};
use super::rescue::RescuedRows;
use super::{ArchivedRows, Requests};

/// Reads files in their order, with one part in memory.
pub(crate) struct LogReader<'a> {
    archive: &'a HeldFiles,
    fetched: Option<Arc<FetchedRows>>,
    rescued: Option<Arc<RescuedRows>>,
    /// The first one is being read.
    unread: &'a [LogFile],
    /// The first unread file once it is open, and the number of its next part.
    parts: Option<(PartReader<'a>, u64)>,
}

/// Messages that were stored together, each with its physical channel.
pub(crate) struct LogPart {
    pub(crate) number: u64,
    pub(super) origin: Origin,
    pub(crate) messages: Vec<(String, Message)>,
}

impl ArchivedRows {
    /// Downloads its files into the folder `scratch`, visits their requests with the physical channel of each, and sets
    /// `left_out`. Ends at the first damaged file, and returns that; what was visited proves nothing then.
    pub(crate) async fn read(
        &mut self,
        archive: &HeldFiles,
        scratch: &Path,
        mut visit: impl FnMut(&mut Self, &str, &Request<Message>) -> Result<()>,
    ) -> Result<Option<(StoredPath, Error)>> {
        if self.prefetched.is_none() {
            let stored = [list_stored(&self.files), list_stored(&self.earlier_files)].concat();
            self.prefetched = Some(Arc::new(archive.fetch_rows(scratch, stored).await));
        }

        let files = self.files.clone();
        let mut reader = self.open(&files, archive);
        let mut requests = Requests::default();
        let damage = loop {
            match reader.next().await {
                Ok(Some(part)) => {
                    for (channel, request) in requests.push_part(self, part) {
                        visit(self, &channel, &request)?;
                    }
                }
                Ok(None) => break None,
                Err(error) => match reader.find_damaged(&error) {
                    Some(file) => break Some((file.stored.path.clone(), error)),
                    None => return Err(error),
                },
            }
        };
        self.left_out = requests.left_out;
        Ok(damage)
    }

    /// Opens some of its files.
    pub(super) fn open<'a>(&self, files: &'a [LogFile], archive: &'a HeldFiles) -> LogReader<'a> {
        LogReader {
            archive,
            fetched: self.prefetched.clone(),
            rescued: self.rescued.clone(),
            unread: files,
            parts: None,
        }
    }
}

impl<'a> LogReader<'a> {
    /// Downloads files of the archive side by side, and opens them.
    pub(crate) async fn fetch(files: &'a [LogFile], archive: &'a HeldFiles) -> Self {
        let fetched = archive.fetch_rows(&archive.scratch, list_stored(files)).await;
        Self { archive, fetched: Some(Arc::new(fetched)), rescued: None, unread: files, parts: None }
    }

    /// The next part. A file is verified only by the call after its last part.
    pub(crate) async fn next(&mut self) -> Result<Option<LogPart>> {
        let archive = self.archive;
        while let Some((LogFile { file, origin }, later)) = self.unread.split_first() {
            let (mut parts, number) = match (self.parts.take(), *origin, &self.rescued, &self.fetched) {
                (Some(open), ..) => open,
                (_, Origin::Rescued, Some(rescued), _) => (rescued.folder.open(file).await?, file.first),
                (.., Some(fetched)) => (fetched.open(&archive.identities, file).await?, file.first),
                _ => (archive.open_rows(file).await?, file.first),
            };
            if let Some(messages) = parts.next().await? {
                self.parts = Some((parts, number + 1));
                return Ok(Some(LogPart { number, origin: *origin, messages }));
            }
            self.unread = later;
        }
        Ok(None)
    }

    /// The file at which the reading has failed, if the error says that it is damaged or missing.
    pub(crate) fn find_damaged(&self, error: &Error) -> Option<&'a RowFile> {
        let current = self.unread.first()?;
        is_damage(error).then_some(&current.file)
    }
}

/// The files that are in the archive.
fn list_stored(files: &[LogFile]) -> Vec<Stored> {
    files.iter().filter(|one| one.origin != Origin::Rescued).map(|one| one.file.stored.clone()).collect()
}
