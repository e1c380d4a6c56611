//! Notices that Milvus has moved to another store, bucket or queue, while the agent follows the former ones.
//!
//! Milvus may know them by other names than the agent, so its settings are compared with their own earlier values.

use eyrie_catalog::assessment::{Check, Finding};
use std::convert::Infallible;
use std::path::PathBuf;

use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::progress::Reporter;
use eyrie_archive::setup::{without_secrets, write_config};
use eyrie_archive::state_file;
use eyrie_basics::UnixMillis;
use eyrie_deployment::init::{Difference, Locations};
use eyrie_milvus_queues::QueueConfig;
use eyrie_milvus_settings::Mode;
use eyrie_restore::limits::MILVUS_PROBE_LIMIT;
use eyrie_restore::live::{RunningMilvus, SettingsReport};
use eyrie_source::etcd::Source;
use eyrie_source::milvus_bucket::ROOT_DEFAULT;
use serde::{Deserialize, Serialize};

use crate::Status;
use crate::limits::{MILVUS_MOVE_VALID_MS, MILVUS_WATCH_PAUSE};

/// In a container, the file of `milvus.settings` is a copy, which shows no later change.
const HIDDEN_SETTINGS: &str = concat!(
    "Milvus hides its addresses in the report of its settings, so the agent may notice a move to another bucket or broker \
     only when new objects or messages are missing. After such a move, run `",
    eyrie_text::command_name!("init"),
    "` with --replace"
);

/// What the last agent of this configuration follows, and what it has seen of Milvus.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Followed {
    /// By its configuration.
    agent: Locations,
    /// By Milvus's first report since then.
    reported: Option<Locations>,
    /// By the file of Milvus's settings at that time.
    of_file: Option<Locations>,
    /// By the last report, while Milvus hides its addresses. It has only some locations, and so may `reported` then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    visible: Option<Locations>,
    /// Whether the store says which queue Milvus uses. The row log then follows a switch, or reports that it cannot.
    #[serde(default)]
    follows_switches: bool,
    /// How Milvus has moved, and when that was last seen.
    moved: Option<(String, UnixMillis)>,
}

impl Followed {
    /// Reads it from the state directory; the default if no agent has run there.
    pub fn read(config: &Config) -> Self {
        state_file::read(&find_path(config))
    }

    /// How Milvus has moved, if an agent has just seen that.
    pub(crate) fn find_move(&self, now: UnixMillis) -> Option<String> {
        self.moved.clone().filter(|(_, seen)| now.since(*seen) < MILVUS_MOVE_VALID_MS).map(|(how, _)| how)
    }

    /// The differences of that agent from a configuration.
    pub fn compare(&self, config: &Config) -> Vec<Difference> {
        self.agent.compare(&locate(config))
    }

    /// Takes the locations in a report that hides addresses.
    fn see_visible(&mut self, now: Locations) {
        self.reported.get_or_insert_with(|| now.clone());
        self.visible = Some(now);
    }

    /// Takes Milvus's present locations, by its complete report, or else by its file and by what its reports show.
    fn find_changes(&mut self, reported: Option<Locations>, of_file: Option<Locations>) -> Option<String> {
        self.of_file = self.of_file.take().or(of_file.clone());
        let mut moves = match (reported, &self.visible) {
            (Some(now), _) => {
                let first = self.reported.take().unwrap_or_default().or(&now);
                (self.reported, self.visible) = (Some(first), None);
                self.list_moves(Some(&now), self.reported.as_ref())
            }
            // one that has reported all its locations before is stopped
            (None, None) if self.reported.is_some() => return self.moved.clone().map(|(how, _)| how),
            (None, visible) => self.list_moves(visible.as_ref(), self.reported.as_ref()),
        };
        if self.visible.is_some() || self.reported.is_none() {
            let mut in_file = self.list_moves(of_file.as_ref(), self.of_file.as_ref());
            in_file.retain(|one| moves.iter().all(|known| known.key != one.key));
            moves.append(&mut in_file);
        }

        let describe =
            |one: &Difference| format!("Milvus's `{}` is {}, but the agent's is {}", one.key, one.own, one.other);
        (!moves.is_empty()).then(|| moves.iter().map(describe).collect::<Vec<_>>().join("; "))
    }

    fn list_moves(&self, now: Option<&Locations>, earlier: Option<&Locations>) -> Vec<Difference> {
        let Some((now, earlier)) = now.zip(earlier) else { return Vec::new() };
        let mut moves = now.find_moves(earlier, &self.agent);
        if self.follows_switches && is_other_queue(now, &self.agent) {
            moves.retain(|one| !one.key.starts_with("milvus.queue."));
        }
        moves
    }
}

/// The locations in a configuration.
pub fn locate(config: &Config) -> Locations {
    Locations::of_config(&write_config(&without_secrets(config.clone())).unwrap_or_default())
}

pub(crate) async fn watch(config: &Config, status: &Status, reporter: &Reporter) -> Infallible {
    let Some(section) = &config.milvus else { return std::future::pending().await };
    let milvus = RunningMilvus(section);
    let agent = locate(config);
    let mut stored = Followed::read(config);
    let mut followed = if stored.agent == agent { stored.clone() } else { Followed { agent, ..Followed::default() } };
    let is_standalone = matches!(section.queue, None | Some(QueueConfig::RocksMq { .. }));
    let mode = if is_standalone { Mode::Standalone } else { Mode::Cluster };

    let mut had_no_session = false;
    let mut has_warned = false;
    loop {
        let reported = match milvus.read_report().await {
            SettingsReport::Shown(running) => running.resolve(mode),
            SettingsReport::Absent => None,
            SettingsReport::Hidden(visible) => {
                followed.see_visible(visible.locate(mode));
                if !std::mem::replace(&mut has_warned, true) {
                    reporter.info(HIDDEN_SETTINGS);
                }
                None
            }
        };
        let [reported, of_file] = [reported, milvus.read_file()].map(|settings| settings.as_ref().map(Locations::of));
        if reported.iter().chain(&of_file).chain(&followed.visible).any(|now| is_other_queue(now, &followed.agent)) {
            followed.follows_switches = has_queue_type(config, section).await.unwrap_or(followed.follows_switches);
        }
        let changed = followed.find_changes(reported, of_file);

        // a Milvus that has just lost its store ends within seconds
        let has_no_session = runs_without_session(config, section).await;
        let is_elsewhere = std::mem::replace(&mut had_no_session, has_no_session) && has_no_session;
        let moved = changed.or_else(|| {
            is_elsewhere.then(|| "Milvus is running, but has no session in the etcd that the agent backs up".to_owned())
        });

        // The first round cannot confirm a missing session, and so cannot show that a stored finding has ended.
        if moved.is_some() || !has_no_session {
            status.observe(Check::Locations, moved.clone().map(Finding::MilvusMoved));
        }
        followed.moved = moved.map(|how| (how, UnixMillis::now()));
        if followed != stored {
            stored = followed.clone();
            if let Err(why) = state_file::write(&find_path(config), &stored) {
                reporter.warn(format!(
                    "{why}; the agent may not detect that Milvus moves to another etcd, bucket or queue"
                ));
            }
        }
        tokio::time::sleep(MILVUS_WATCH_PAUSE).await;
    }
}

fn is_other_queue(milvus: &Locations, agent: &Locations) -> bool {
    milvus.compare(agent).iter().any(|difference| difference.key == "milvus.queue.type")
}

/// Whether Milvus keeps the kind of its queue in the store, as those releases do that can switch it.
async fn has_queue_type(config: &Config, section: &MilvusSection) -> Option<bool> {
    let key = format!("{}/config/mqtype", section.root.as_deref().unwrap_or(ROOT_DEFAULT).trim_end_matches('/'));
    Some(count_keys(config, &key, |_| true).await? > 0)
}

async fn runs_without_session(config: &Config, section: &MilvusSection) -> bool {
    let milvus = RunningMilvus(section);
    let Some(root) = section.root.as_deref().map(|root| root.trim_end_matches('/')) else { return false };
    if !milvus.is_healthy().await {
        return false;
    }

    let folder = milvus.read_file().map_or_else(|| "meta".to_owned(), |settings| settings.etcd.meta_path);
    // `session/id` is a counter, and has no lease
    count_keys(config, &format!("{root}/{folder}/session/"), |lease| lease != 0).await == Some(0)
}

/// Counts the keys with a prefix whose lease is accepted; `None` if the store does not respond.
async fn count_keys(config: &Config, prefix: &str, accepts_lease: fn(i64) -> bool) -> Option<u32> {
    let read = async {
        let mut count = 0;
        let source = Source::connect(&config.source().ok()?).await.ok()?;
        source.pairs_now(prefix.as_bytes(), |pair| count += u32::from(accepts_lease(pair.lease))).await.ok()?;
        Some(count)
    };
    tokio::time::timeout(MILVUS_PROBE_LIMIT, read).await.ok()?
}

fn find_path(config: &Config) -> PathBuf {
    state_file::path(config, "followed", &config.archive.url)
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    fn at(bucket: &str) -> Locations {
        Locations::of_config(&format!("milvus: {{bucket: 's3://{bucket}'}}"))
    }

    #[test]
    fn a_move_is_remembered_while_milvus_is_stopped_and_ends_when_it_is_back() {
        let mut followed = Followed { agent: at("old"), ..Followed::default() };
        assert_eq!(followed.find_changes(Some(at("old")), Some(at("old"))), None);
        assert_eq!(followed.find_changes(Some(at("old")), Some(at("edited"))), None);

        let moved = followed.find_changes(Some(at("new")), None).unwrap();
        assert_says!(moved, "both_addresses_are_named", "s3://new", "s3://old");
        followed.moved = Some((moved.clone(), UnixMillis(0)));
        assert_eq!(followed.find_changes(None, None), Some(moved));
        assert!(followed.find_move(UnixMillis(1000)).is_some() && followed.find_move(UnixMillis::now()).is_none());
        assert_eq!(followed.find_changes(Some(at("old")), None), None);
    }

    #[test]
    fn another_kind_of_queue_is_a_move_only_for_a_milvus_that_cannot_switch() {
        let on = |kind| Locations::of_config(&format!("milvus: {{queue: {{type: {kind}, path: /{kind}}}}}"));
        for follows_switches in [false, true] {
            let mut followed = Followed { agent: on("rocksmq"), follows_switches, ..Followed::default() };
            followed.find_changes(Some(on("rocksmq")), None);
            assert_eq!(followed.find_changes(Some(on("woodpecker")), None).is_none(), follows_switches);
        }
    }

    #[test]
    fn an_upgrade_that_hides_the_addresses_is_no_move_but_a_visible_change_is_one() {
        let visible = |storage: &str| {
            let report = format!(r#"{{"commonstoragetype": "{storage}[F]", "localstoragepath": "/data[F]"}}"#);
            eyrie_deployment::settings::VisibleSettings::parse(report.as_bytes()).locate(Mode::Standalone)
        };
        let mut followed = Followed { agent: at("old"), ..Followed::default() };
        followed.find_changes(Some(at("old")), Some(at("old")));

        followed.see_visible(visible("remote"));
        assert_eq!(followed.find_changes(None, Some(at("old"))), None);
        assert!(followed.find_changes(None, Some(at("new"))).is_some_and(|how| how.contains("s3://new")));

        followed.see_visible(visible("local"));
        assert!(followed.find_changes(None, Some(at("old"))).is_some_and(|how| how.contains("/data")));
    }

    #[test]
    fn the_file_counts_for_a_milvus_that_reports_nothing() {
        let mut followed = Followed { agent: at("old"), ..Followed::default() };
        assert_eq!(followed.find_changes(None, Some(at("old"))), None);
        assert!(followed.find_changes(None, Some(at("new"))).is_some());
    }
}
