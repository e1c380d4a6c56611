//! Syncs a large file on another thread while it is written, so that the disk and the writer work at the same time.

use std::{fs::File, io, sync::Arc, thread};

/// Bytes written before the next sync begins.
const SYNC_BYTES: usize = 16 << 20;

/// See the module.
#[derive(Debug)]
pub(super) struct EarlySyncs {
    file: Arc<File>,
    unsynced: usize,
    running: Option<thread::JoinHandle<io::Result<()>>>,
}

impl EarlySyncs {
    pub(super) fn new(file: &File) -> io::Result<Self> {
        Ok(Self { file: Arc::new(file.try_clone()?), unsynced: 0, running: None })
    }

    /// Counts written bytes, and begins a sync if they are enough and none is running.
    pub(super) fn written(&mut self, bytes: usize) -> io::Result<()> {
        self.unsynced += bytes;
        if self.unsynced >= SYNC_BYTES && self.running.as_ref().is_none_or(thread::JoinHandle::is_finished) {
            self.wait()?;
            let file = self.file.clone();
            self.running = Some(
                thread::Builder::new()
                    .name("tables-sync".into())
                    .spawn(move || file.sync_data().map_err(crate::atomic::sync_failed))?,
            );
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Must precede every other sync of the file: the system reports a lost write only to the first.
    pub(super) fn wait(&mut self) -> io::Result<()> {
        self.running.take().map_or(Ok(()), |running| running.join().expect("a sync does not panic"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_an_early_sync_is_not_lost() {
        // A pipe can't be synced.
        let pipe = File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().1));
        let mut syncs = EarlySyncs::new(&pipe).unwrap();
        syncs.written(SYNC_BYTES).unwrap();
        assert!(syncs.wait().is_err());
        syncs.written(SYNC_BYTES).unwrap();
        while !syncs.running.as_ref().unwrap().is_finished() {
            thread::yield_now();
        }
        assert!(syncs.written(SYNC_BYTES).is_err());
    }
}
