//! Follows the archive in the background: its catalog, and the events in its history.

use std::sync::Arc;
use std::time::Instant;

use eyrie_agent::{KnownArchive, Monitor, Status};
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::catalog::Full;
use eyrie_catalog::{Catalog, PointInTime, Reading, UnixMillis};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_restore::history::{History, HistoryQuery};
use eyrie_restore::live::names::CollectionNames;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::events::Events;
use crate::limits::{HISTORY_RETRY_PAUSE, NAMES_VALID_FOR};
use crate::ranges::{self, Range};

pub(crate) struct FollowedArchive {
    reader: Mutex<Archive>,
    known: watch::Sender<Known>,
    pub(crate) events: RwLock<Events>,
    /// Whether a client has asked for events.
    is_history_wanted: watch::Sender<bool>,
    names: tokio::sync::Mutex<Option<(Instant, CollectionNames)>>,
}

/// What is known of the archive.
#[derive(Clone, Default)]
pub(crate) struct Known {
    /// The last catalog that could be read.
    pub(crate) reading: Option<Arc<Reading>>,
    pub(crate) ranges: Arc<Vec<Range>>,
    /// Why the last attempt failed.
    pub(crate) failure: Option<Error>,
}

impl FollowedArchive {
    pub(crate) fn open(config: &Config) -> Result<Self> {
        let reader = Archive::open(config, &Identities::load(config.console.identity.as_ref())?)?;
        Ok(Self {
            reader: Mutex::new(reader),
            known: Default::default(),
            events: Default::default(),
            is_history_wanted: Default::default(),
            names: Default::default(),
        })
    }

    /// Replaces the IDs of collections in a response by their names, if this reader has the private key.
    pub(crate) async fn fill_in_names(&self, config: &Config, response: &mut serde_json::Value) {
        let known = self.last_known();
        let is_wanted = config.console.identity.is_some() && CollectionNames::are_wanted_in(&response.to_string());
        if !is_wanted {
            return;
        }
        let Some(catalog) = known.catalog() else { return };

        let mut cached = self.names.lock().await;
        if cached.as_ref().is_none_or(|(at, _)| at.elapsed() > NAMES_VALID_FOR) {
            let names = CollectionNames::read(config, &self.reader(), catalog).await;
            *cached = Some((Instant::now(), names));
        }
        cached.iter().for_each(|(_, names)| names.fill_in_json(response));
    }

    /// The reader's leases end with its last clone.
    pub(crate) fn reader(&self) -> Archive {
        self.reader.lock().for_view()
    }

    /// Waits for the first attempt to read the catalog.
    pub(crate) async fn known(&self) -> Known {
        self.is_history_wanted.send_if_modified(|is_wanted| !std::mem::replace(is_wanted, true));
        let _ = self.known.subscribe().wait_for(|known| known.reading.is_some() || known.failure.is_some()).await;
        self.known.borrow().clone()
    }

    /// What is known now. Unlike [`FollowedArchive::known`], it does not start the reading of the history.
    pub(crate) fn last_known(&self) -> Known {
        self.known.borrow().clone()
    }

    /// Takes each new state of the archive from the monitor.
    pub(crate) async fn follow_catalog(&self, monitor: &Monitor, config: &Config) {
        let mut archive = monitor.archive();
        loop {
            let KnownArchive { reading, failure } = archive.borrow_and_update().clone();
            // secrets may have been replaced
            if (failure.is_some() || self.known.borrow().failure.is_some())
                && let Ok(bucket) = Bucket::open(&config.archive)
            {
                self.reader.lock().reconnect(bucket);
            }

            let ranges = Arc::new(reading.as_ref().map(|reading| ranges::of(&reading.catalog)).unwrap_or_default());
            self.known.send_replace(Known { reading, ranges, failure });
            if archive.changed().await.is_err() {
                return;
            }
        }
    }

    /// Reads the history, and then each change. For a source without a Milvus, this waits for the first client.
    pub(crate) async fn follow_history(&self, status: &Status) {
        let mut known = self.known.subscribe();
        let mut is_wanted = self.is_history_wanted.subscribe();
        tokio::select! {
            _ = known.wait_for(|known| known.catalog().is_some_and(has_milvus)) => {}
            _ = is_wanted.wait_for(|is_wanted| *is_wanted) => {}
        }
        let mut history = None;
        loop {
            let reading = known.borrow_and_update().reading.clone();
            let advanced = match reading {
                Some(reading) => self.advance(&mut history, &reading.catalog, status).await,
                None => Ok(()),
            };
            if let Some(history) = &mut history {
                // ends the leases of this round
                history.set_archive(self.reader());
            }
            self.events.write().set_result(advanced.clone());
            match advanced {
                Ok(()) => drop(known.changed().await),
                Err(error) if error.kind == ErrorKind::Storage(storage::ErrorKind::NoMatchingKey) => return,
                Err(_) => tokio::time::sleep(HISTORY_RETRY_PAUSE).await,
            }
        }
    }

    async fn advance(&self, history: &mut Option<History>, catalog: &Catalog, status: &Status) -> Result<()> {
        let history = match history {
            Some(history) => history,
            None => history.insert(History::new(self.reader(), query(catalog), catalog)?),
        };
        history.set_archive(self.reader());
        history.may_skip(status.now().without_milvus);
        let mut sink = |entry| self.events.write().push(entry);
        while let Err(error) = history.advance(catalog, &mut sink).await {
            if error.kind != ErrorKind::Damaged || !history.skip_damage(catalog, &mut sink).await? {
                return Err(error);
            }
        }
        if history.has_milvus() {
            status.note_milvus();
        }
        let mut events = self.events.write();
        events.forget_before(catalog.fulls().iter().map(|(_, full)| full.taken.taken_at_ms.0).min().unwrap_or(0));
        Ok(())
    }
}

impl Known {
    pub(crate) fn catalog(&self) -> Option<&Catalog> {
        self.reading.as_ref().map(|reading| &reading.catalog)
    }

    /// The catalog, or why there is none.
    pub(crate) fn required_catalog(&self) -> Result<&Catalog> {
        let none = || Error::new(ErrorKind::NoArchive, "there is no backup yet");
        self.catalog().ok_or_else(|| self.failure.clone().unwrap_or_else(none))
    }
}

/// The size of the archive's snapshots, change log, row log and objects.
pub(crate) fn stored_bytes(catalog: &Catalog) -> u64 {
    let fulls = catalog.timelines().flat_map(|one| one.fulls.values()).map(|full| full.taken.stored.len);
    let change_log = catalog.timelines().flat_map(|one| one.tail.values()).map(|piece| piece.segment.stored.len);
    let rows = catalog.timelines().map(|one| one.rows.stored_bytes());
    fulls.chain(change_log).chain(rows).fold(catalog.totals().stored_bytes, u64::saturating_add)
}

/// Whether the source had a Milvus at its last full snapshot, or is configured to have one.
fn has_milvus(catalog: &Catalog) -> bool {
    let roots = catalog.current().newest_full().and_then(|full| full.taken.milvus_roots.as_ref());
    catalog.current().source.objects || roots.is_some_and(|roots| !roots.is_empty())
}

/// Leaves out the time before the source had a Milvus, so that the old change log of a large plain etcd is not read.
fn query(catalog: &Catalog) -> HistoryQuery {
    let is_plain = |full: &&Full| full.taken.is_without_milvus();
    let last_plain = catalog.timelines().flat_map(|timeline| timeline.fulls.values()).take_while(is_plain).last();
    let since = last_plain.map(|full| PointInTime::Time(UnixMillis(full.taken.taken_at_ms.0 + 1)));
    HistoryQuery { since, ..HistoryQuery::default() }
}
