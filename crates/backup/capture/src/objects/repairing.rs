//! Copies damaged objects again while the mirror runs. A separate command uses `repair.rs`.

use eyrie_archive::{Error, ErrorKind};
use eyrie_catalog::Entry;
use tokio::time::Instant;

use super::copy::CopyFault;
use super::tracker::Content;
use super::{Finished, Mirror};

impl Mirror {
    /// Copies damaged objects again. Objects that the source no longer has stay as they are.
    pub fn repair(&mut self, files: impl IntoIterator<Item = String>) {
        if let Some(reads) = &mut self.reads {
            return reads.to_repair.extend(files);
        }
        for file in files {
            let Some(content) = self.tracker.content(&file) else { continue };
            self.tracker.has_content(&file, content.damaged());
            if !self.repairing.contains(&file) && !self.to_repair.contains(&file) {
                self.to_repair.push_back(file);
            }
        }
    }

    pub(super) fn pump_repairs(&mut self) {
        while self.jobs.len() < self.parallel
            && let Some(path) = self.to_repair.pop_front()
        {
            let Some(content) = self.tracker.content(&path) else { continue };
            let copier = self.copier.clone();
            self.repairing.insert(path.clone());
            self.jobs.spawn(async move {
                let outcome = copier.repair(&path, &content).await;
                Finished::Repair(path, outcome)
            });
        }
    }

    pub(super) fn take_in_repair(&mut self, path: &str, outcome: Result<Entry, CopyFault>) {
        self.repairing.remove(path);
        match outcome {
            Ok(copied) => {
                // retention may have removed it meanwhile, or a newer version may have replaced it
                let is_same = |content: &Content| content.hash == copied.hash && content.is_damaged;
                let content = self.tracker.content(path).filter(is_same);
                self.repaired.extend(content.map(|content| (content.stored, copied)));
                self.done_since.get_or_insert_with(Instant::now);
            }
            Err(CopyFault::Missed(_)) => {
                let cause = format!("{path} is damaged in the archive, and the source no longer has this content");
                self.last_failure = Some(Error::new(ErrorKind::Damaged, cause));
            }
            Err(CopyFault::Transient(error) | CopyFault::Permanent(error)) => self.last_failure = Some(error),
        }
    }
}
