//! Samples the RPO and the size of the archive, and keeps their history in the state directory.

mod history;

use std::path::PathBuf;

use eyrie_archive::state_file;
use eyrie_basics::UnixMillis;
use parking_lot::Mutex;

use self::history::Figures;
pub(crate) use self::history::{History, Period};
use crate::archive::stored_bytes;
use crate::limits::TREND_SAMPLE_EVERY;
use crate::server::Shared;

/// The history, and its file.
pub(crate) struct Trends {
    pub(crate) history: Mutex<History>,
    /// Why the file could not be written last time.
    pub(crate) failure: Mutex<Option<String>>,
    file: PathBuf,
}

impl Trends {
    pub(crate) fn open(file: PathBuf) -> Self {
        Self { history: Mutex::new(state_file::read(&file)), failure: Mutex::default(), file }
    }

    /// Takes samples until the process ends.
    pub(crate) async fn follow(&self, shared: &Shared) {
        loop {
            tokio::time::sleep(TREND_SAMPLE_EVERY).await;
            let now_ms = UnixMillis::now().0;
            let is_due = self.history.lock().record(now_ms, measure(shared));
            if is_due {
                self.save().await;
            }
        }
    }

    async fn save(&self) {
        let file = self.file.clone();
        let history = self.history.lock().clone();
        let written = tokio::task::spawn_blocking(move || state_file::write_durably(&file, &history)).await;
        *self.failure.lock() = written
            .map_or_else(|error| Some(error.to_string()), |written| written.err().map(|error| error.to_string()));
    }
}

/// The figures of the overview. While the archive cannot be read, nothing is known.
fn measure(shared: &Shared) -> Figures {
    let known = shared.archive.last_known();
    let (Some(catalog), None) = (known.catalog(), &known.failure) else { return Figures::default() };

    let health = shared.monitor.status.health();
    Figures {
        has_rows: health.has_rows,
        rows_rpo_ms: health.rows_rpo_ms,
        metadata_rpo_ms: health.metadata_rpo_ms,
        stored_bytes: Some(stored_bytes(catalog)),
    }
}
