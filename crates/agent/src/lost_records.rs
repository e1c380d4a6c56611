//! Continues an archive that has lost records, as after a power failure of its server. No restore can follow later records
//! across such a gap, so a writer must begin again.

use eyrie_object_storage::crypto::Identities;
use eyrie_repository::Archive;
use eyrie_repository::config::Config;
use eyrie_repository::progress::{Event, Reporter};

use crate::assessment::find_store_fault;
use crate::limits::LOST_RECORDS_PAUSE;
use crate::{AgentHandle, Job};

/// The damage, if the agent may continue without the lost records.
///
/// The store must still have the archived history. Otherwise the lost records may name the only copy of some data, and an
/// operator must first search for them.
pub(crate) async fn find_acceptable(config: &Config) -> Option<String> {
    let archive = Archive::open(config, &Identities::default()).ok()?;
    let reading = archive.read_recent_catalog().await.ok().filter(|reading| reading.has_only_lost_records())?;
    let fault = find_store_fault(config, &archive, &reading.catalog).await;
    if fault.is_some() { None } else { reading.damage.first().map(ToString::to_string) }
}

/// Completes with such damage when the monitor has found it beside the running writer.
pub(crate) async fn wait_for_acceptable(config: &Config, agent: &AgentHandle) -> String {
    let mut archive = agent.monitor.archive();
    loop {
        let is_found = archive.wait_for(|known| known.reading.as_ref().is_some_and(|one| one.has_only_lost_records()));
        // the monitor's reading may be older than the running writer
        if is_found.await.is_ok()
            && agent.status.now().running
            && let Some(damage) = find_acceptable(config).await
        {
            return damage;
        }
        tokio::time::sleep(LOST_RECORDS_PAUSE).await;
    }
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
                 loss may be missing: check the archive's storage"
            );
            reporter.report(Event::failed("history", message));
            jobs.request(Job::Reconcile);
        }
        reporter.report(event);
    })
}
