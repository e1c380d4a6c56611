//! Pauses Milvus's garbage collection while binlogs are copied.
//!
//! The pause expires automatically and is renewed periodically. It is never ended explicitly, since another backup may
//! still need it. If Milvus can't pause, that is a warning: the backup lists segments again when a binlog disappears.

use eyrie_object_storage::bucket::cause;
use eyrie_object_storage::progress::Reporter;

use super::http::{self, unavailable};
use crate::config::Settings;
use crate::limits::GC_PAUSE;
use crate::{Error, ErrorKind, Result};

/// Renews the pause until dropped.
pub(crate) struct Pause(Option<tokio::task::JoinHandle<()>>);

impl Pause {
    /// Pauses garbage collection and starts the renewal.
    pub(crate) async fn begin(settings: &Settings, reporter: &Reporter) -> Pause {
        if !settings.pause_gc {
            return Pause(None);
        }
        let url = format!(
            "{}/management/datacoord/garbage_collection/pause?pause_seconds={}",
            settings.milvus.management,
            GC_PAUSE.as_secs()
        );
        let paused = async {
            let client = http::client(settings.milvus.ca.as_ref(), GC_PAUSE / 30)?;
            ask(&client, &url).await.map(|()| client)
        };
        let client = match paused.await {
            Ok(client) => client,
            Err(error) if error.kind == ErrorKind::Unsupported => {
                reporter.info(
                    "this Milvus cannot pause garbage collection; the backup detects binlogs that are deleted \
                     meanwhile",
                );
                return Pause(None);
            }
            Err(Error { what: why, .. }) => {
                reporter.warn(format!(
                    "cannot pause Milvus's garbage collection ({why}); the backup continues and detects binlogs that \
                     are deleted meanwhile. Check backup.gcPause.address (v2: milvus.management.endpoint)"
                ));
                return Pause(None);
            }
        };

        let reporter = reporter.clone();
        Pause(Some(tokio::spawn(async move {
            loop {
                tokio::time::sleep(GC_PAUSE / 3).await;
                if let Err(Error { what: why, .. }) = ask(&client, &url).await {
                    reporter.warn(format!("cannot renew the pause of Milvus's garbage collection: {why}"));
                }
            }
        })))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

async fn ask(client: &reqwest::Client, url: &str) -> Result<()> {
    let answer = client.get(url).send().await.map_err(cause).map_err(unavailable)?;
    match answer.status() {
        status if status.is_success() => Ok(()),
        // Versions such as 2.3 have no pause.
        reqwest::StatusCode::NOT_FOUND => Err(Error::new(ErrorKind::Unsupported, "endpoint not found")),
        status => Err(unavailable(format!("unexpected response: {status}"))),
    }
}
