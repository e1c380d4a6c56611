//! Continues an archive that has lost records, as after a power failure of its server. No restore can follow later records
//! across such a gap, so a writer must begin again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use eyrie_archive::Archive;
use eyrie_archive::config::Config;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_catalog::{Catalog, Reading};
use eyrie_object_storage::crypto::Identities;

use crate::assessment::find_store_fault;
use crate::limits::LOST_RECORDS_PAUSE;
use crate::{AgentHandle, Job};

/// Decides whether the agent may continue without lost records.
#[derive(Default)]
pub(crate) struct LostRecords {
    /// The last catalog that the monitor has read without damage.
    intact: Mutex<Option<Arc<Reading>>>,
}

impl LostRecords {
    /// The damage, if the agent may continue without the lost records.
    ///
    /// The store must still have the archived history. Otherwise the lost records may name the only copy of some data, and
    /// an operator must first search for them. An operator must also see the loss of a hold or of a failed drill.
    pub(crate) async fn find_acceptable(&self, config: &Config) -> Option<String> {
        let archive = Archive::open(config, &Identities::default()).ok()?;
        let reading = archive.read_recent_catalog().await.ok().filter(|reading| reading.has_only_lost_records())?;
        let intact = self.lock().clone();
        if intact.is_some_and(|intact| has_forgotten(&reading.catalog, &intact.catalog)) {
            return None;
        }
        let fault = find_store_fault(config, &archive, &reading.catalog).await;
        if fault.is_some() { None } else { reading.damage.first().map(ToString::to_string) }
    }

    /// Completes with such damage when the monitor has found it beside the running writer.
    pub(crate) async fn wait_for_acceptable(&self, config: &Config, agent: &AgentHandle) -> String {
        let mut archive = agent.monitor.archive();
        loop {
            let is_found = archive.wait_for(|known| {
                if let Some(intact) = known.reading.as_ref().filter(|reading| reading.damage.is_empty()) {
                    *self.lock() = Some(intact.clone());
                }
                known.reading.as_ref().is_some_and(|reading| reading.has_only_lost_records())
            });
            // the monitor's reading may be older than the running writer
            if is_found.await.is_ok()
                && agent.status.now().running
                && let Some(damage) = self.find_acceptable(config).await
            {
                return damage;
            }
            tokio::time::sleep(LOST_RECORDS_PAUSE).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Reading>>> {
        self.intact.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a catalog lacks a hold or a failed drill that an earlier one had.
fn has_forgotten(catalog: &Catalog, earlier: &Catalog) -> bool {
    let lacks_hold = earlier.holds().any(|hold| catalog.holds().all(|kept| kept.held != hold.held));
    let lacks_drill = earlier.open_drills().any(|drill| catalog.open_drills().all(|kept| kept.seq != drill.seq));
    lacks_hold || lacks_drill
}

/// Wraps the reporter of a run. When the run has begun without the lost records, the operator is notified, and all other
/// files are checked: they may be lost too.
pub(crate) fn announce(damage: Option<String>, reporter: Reporter, agent: &AgentHandle) -> Reporter {
    let Some(damage) = damage else { return reporter };
    let jobs = agent.jobs.clone();
    Reporter::new(move |event| {
        if matches!(event, Event::Begun { .. }) {
            let message = format!(
                "the archive has lost records ({damage}). The backup continues without them. Points in time around the \
                 loss may be missing, and so may holds that were made then. Check the archive's storage"
            );
            reporter.report(Event::failed("history", message));
            jobs.request(Job::Reconcile);
        }
        reporter.report(event);
    })
}
