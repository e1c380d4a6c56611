//! Notices a Milvus that this release may not understand: reads its keys from time to time, and asks for a drill when it runs
//! another release than the last drill has restored.
//!
//! The drill's record has its release, so an upgrade is also found if no agent was running then.

use eyrie_catalog::assessment::Check;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Instant;

use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::progress::Reporter;
use eyrie_archive::state_file;
use eyrie_catalog::Catalog;
use eyrie_restore::live::{ApiState, RunningMilvus};
use eyrie_text::{ArchiveFlags, command};

use crate::Monitor;
use crate::assessment::{MilvusReleases, find_last_drill, find_obstacles, name_releases};
use crate::limits::{DOUBT_CHECK_EVERY, RELEASE_API_WAIT_MAX, RELEASE_WATCH_PAUSE};

struct Watcher<'w> {
    config: &'w Config,
    section: &'w MilvusSection,
    monitor: &'w Monitor,
    reporter: &'w Reporter,
    /// The file with the releases that an agent saw first. Until a drill names its releases, only a change from them counts.
    path: PathBuf,
    /// The releases for which this process has asked, or has said why it cannot.
    handled: BTreeSet<String>,
    /// Since when Milvus's API fails.
    failing_since: Option<Instant>,
}

pub(crate) async fn watch(config: &Config, monitor: &Monitor, reporter: &Reporter) -> Infallible {
    let Some(section) = &config.milvus else { return std::future::pending().await };
    let path = state_file::path(config, "releases", &config.archive.url);
    let mut watcher =
        Watcher { config, section, monitor, reporter, path, handled: BTreeSet::new(), failing_since: None };

    let mut last_read: Option<(Instant, _)> = None;
    loop {
        tokio::time::sleep(RELEASE_WATCH_PAUSE).await;
        let Some(reading) = monitor.archive().borrow().reading.clone() else { continue };
        let releases = MilvusReleases::read(config, &reading.catalog).await;
        monitor.status.set_releases(releases.clone());
        if !releases.names.is_empty() {
            monitor.status.observe(Check::Release, releases.find_untested(&reading.catalog));
        }
        // the advice for a doubt ends with a drill
        let occasion = (releases.clone(), find_last_drill(&reading.catalog).map(|drill| drill.seq));
        if last_read.as_ref().is_none_or(|(at, then)| *then != occasion || at.elapsed() >= DOUBT_CHECK_EVERY) {
            let obstacles = find_obstacles(config, &reading.catalog).await;
            // a store that fails ends no doubt
            if obstacles.is_complete || !obstacles.findings.is_empty() {
                monitor.status.observe(Check::Keys, obstacles.findings);
            }
            last_read = Some((Instant::now(), occasion));
        }
        if watcher.needs_drill(&releases, &reading.catalog) && watcher.is_ready(&releases).await {
            watcher.ask_for_drill(releases.names, &reading.catalog);
        }
    }
}

impl Watcher<'_> {
    fn needs_drill(&self, releases: &MilvusReleases, catalog: &Catalog) -> bool {
        if releases.names.is_empty() || releases.is_upgrading || releases.names == self.handled {
            return false;
        }
        match find_last_drill(catalog).and_then(|drill| drill.what.milvus_releases()) {
            Some(tested) => *tested != releases.names,
            None => self.find_first(&releases.names) != releases.names,
        }
    }

    fn find_first(&self, present: &BTreeSet<String>) -> BTreeSet<String> {
        if let Some(first) = state_file::read(&self.path) {
            return first;
        }
        // the agent reports an unwritable state directory for its other files
        let _ = state_file::write(&self.path, present);
        present.clone()
    }

    /// Whether the drill would restore a point in time of these releases, and could compare it with Milvus.
    async fn is_ready(&mut self, releases: &MilvusReleases) -> bool {
        let state = self.monitor.status.now();
        if !state.is_following() || state.recoverable_revision < releases.since.0 {
            return false;
        }
        if self.section.address.is_none() {
            return true;
        }

        let api = RunningMilvus(self.section).check_api().await;
        if let ApiState::Failed(_) = api {
            return self.failing_since.get_or_insert_with(Instant::now).elapsed() > RELEASE_API_WAIT_MAX;
        }
        self.failing_since = None;
        !matches!(api, ApiState::Down(_))
    }

    fn ask_for_drill(&mut self, names: BTreeSet<String>, catalog: &Catalog) {
        if self.config.agent.drill_identity.is_none() && !catalog.sealed_to().is_empty() {
            self.reporter.warn(format!(
                "no restore was tested with {}, and the agent has no private key for that. Next: run `{}`",
                name_releases(&names),
                command!("drill --identity FILE").on(ArchiveFlags::NONE)
            ));
        } else {
            self.monitor.status.set_untested_releases(names.clone());
        }
        (self.handled, self.failing_since) = (names, None);
    }
}
