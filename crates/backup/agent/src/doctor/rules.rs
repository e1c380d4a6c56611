//! Derives findings from observations: what is wrong, and the command to run.
//!
//! Pure: the same observations give the same findings. Thresholds follow etcd's documentation where it has them.
//! etcd's histograms are coarse, so the effective limits are 8 ms for fsyncs, 16 ms for commits and 51 ms for peers.

mod commands;
mod migration;
mod milvus;
mod other_store;
mod quorum;

use std::collections::BTreeMap;
use std::time::Duration;

use eyrie_archive::wording::plural;
use eyrie_text::byte_size;
use serde::Serialize;

use self::commands::{Commands, REVISIONS_KEPT};
use super::model::{Listed, Local, MemberStatus, Metrics, Observations, ObservedMember, StatusError};
use super::unflushed;

/// Limit for the 99th percentile of WAL fsyncs (etcd's recommendation).
const SYNC_SLOW: Duration = Duration::from_millis(10);
/// Limit for the 99th percentile of backend commits (etcd's recommendation).
const COMMIT_SLOW: Duration = Duration::from_millis(25);
/// Minimum number of events for a meaningful percentile.
const EVENTS_MIN: f64 = 100.0;
/// A member with a higher latency is far away or busy.
const RESPONSE_SLOW: Duration = Duration::from_millis(100);
/// Limit for the 90th percentile of peer round-trip times: heartbeats have an interval of 100 ms.
const PEERS_SLOW: Duration = Duration::from_millis(60);
/// Minimum number of round trips for a meaningful percentile; members are probed rarely.
const ROUND_TRIPS_MIN: f64 = 20.0;
/// The `Date` header has a resolution of one second, so smaller differences cannot be detected.
const CLOCKS_APART_SECS: f64 = 2.5;
/// More leader changes per hour indicate a problem.
const ELECTIONS_AN_HOUR: f64 = 1.0;
/// Minimum number of leader changes for a meaningful hourly rate.
const ELECTIONS_MIN: f64 = 4.0;
/// Thresholds as fractions of the quota.
const QUOTA_NEAR: f64 = 0.8;
const QUOTA_REACHED: f64 = 0.95;
/// The effective quota if it is configured as 0.
const QUOTA_DEFAULT: f64 = 2.0 * 1024.0 * 1024.0 * 1024.0;
/// Smaller stores do not need defragmentation.
const FRAGMENTED_BYTES_MIN: i64 = 64 << 20;
/// Maximum number of revisions in history; Milvus does not need more.
const HISTORY_MAX: f64 = 1_000_000.0;
/// After this many revisions, any automatic compaction has run at least once.
const HISTORY_MAX_AT_FIRST: f64 = 100_000.0;
/// Maximum number of log entries that a member may lag behind.
const BEHIND_MAX: u64 = 5_000;
/// Certificates that expire sooner are reported.
const CERTIFICATE_SOON_DAYS: i64 = 30;
const DAY_SECS: i64 = 86_400;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// For information.
    Note,
    /// Will cause a problem.
    Warning,
    /// Causes a problem now.
    Critical,
}

/// A problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// A stable identifier.
    pub kind: &'static str,
    /// An endpoint, `cluster` or `host`.
    pub about: String,
    /// The description of the problem.
    pub what: String,
    /// The action or command that fixes it.
    pub then: String,
}

/// A member's quota, if it has one.
pub fn quota_bytes(metrics: &Metrics) -> Option<f64> {
    let configured = metrics.get("etcd_server_quota_backend_bytes").filter(|bytes| *bytes >= 0.0)?;
    Some(if configured == 0.0 { QUOTA_DEFAULT } else { configured })
}

/// All findings, most severe first.
pub fn findings(seen: &Observations) -> Vec<Finding> {
    let migration = migration::finding(seen);
    let is_migrating = migration.is_some();
    let mut found = Findings { all: migration.into_iter().collect(), commands: Commands(seen), is_migrating };
    for member in &seen.members {
        found.all.extend(other_store::finding(member));
        found.of_member(member, seen.now_secs);
    }
    for (url, ends) in &seen.peer_certificates {
        found.certificate(url, (ends - seen.now_secs).div_euclid(DAY_SECS));
    }
    found.of_differences(seen);
    found.of_alarms(seen);
    found.all.extend(quorum::finding(seen, is_migrating));
    found.of_voters(seen);
    found.of_shared_failures(seen);
    found.of_size(seen);
    found.of_metadata(seen);
    found.all.extend(seen.metadata.as_ref().and_then(unflushed::finding));
    let mut found = found.all;
    found.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    found
}

struct Findings<'a> {
    all: Vec<Finding>,
    commands: Commands<'a>,
    /// Some members run Eyrie, and others etcd.
    is_migrating: bool,
}

impl Findings<'_> {
    fn add(
        &mut self,
        severity: Severity,
        kind: &'static str,
        about: &str,
        what: impl Into<String>,
        then: impl Into<String>,
    ) {
        self.all.push(Finding { severity, kind, about: about.into(), what: what.into(), then: then.into() });
    }

    fn of_member(&mut self, member: &ObservedMember, now_secs: i64) {
        let about = &member.endpoint;
        if let Some(ends) = member.certificate_ends {
            self.certificate(about, (ends - now_secs).div_euclid(DAY_SECS));
        }
        let status = match &member.status {
            Ok(status) => status,
            Err(StatusError::LoginRejected(why)) => {
                let what = format!("Authentication failed: {why}");
                return self.add(Severity::Critical, "no-answer", about, what, "Check --user and --password");
            }
            Err(StatusError::LoginRequired(_)) => {
                let what = "Authentication failed: the cluster requires credentials";
                return self.add(Severity::Critical, "no-answer", about, what, "Add --user NAME:PASSWORD");
            }
            Err(StatusError::NoResponse(why)) => {
                let mut then =
                    "Check that the member's service or container is running, and read the end of its log. If it is \
                     running, check the address, the firewall and, for TLS, --cacert, --cert and --key"
                        .to_owned();
                let has_leader = |one: &ObservedMember| one.status.as_ref().is_ok_and(|status| status.leader != 0);
                if !self.commands.0.members.iter().any(has_leader) {
                    then += ". If damaged data keeps a majority of the members from starting, keep their data \
                             directories, and see what is left: eyrie utl rescue DATA-DIR --dry-run (docs/rescue.md)";
                }
                let name = quorum::identify(self.commands.0, member).map(|listed| format!(" {}", listed.name));
                let what = format!("The member{} does not respond: {why}", name.unwrap_or_default());
                return self.add(Severity::Critical, "no-answer", about, what, then);
            }
        };
        if !member.encrypted && !member.local {
            let then = "Start the members with --cert-file, --key-file, --trusted-ca-file and --client-cert-auth, and \
                        connect clients to https://. Until then, allow only trusted machines to reach the port";
            self.add(
                Severity::Warning,
                "in-the-clear",
                about,
                "Client connections over the network are not encrypted",
                then,
            );
        }
        self.of_writes(member, status);
        if status.took > RESPONSE_SLOW {
            let what = format!("A status request took {} ms", status.took.as_millis());
            let then = "Check the load of the member's machine (top) and the network to it (ping). To find out which \
                        is slow, run this command on another machine";
            self.add(Severity::Warning, "slow-answer", about, what, then);
        }
        match &member.metrics {
            Ok(metrics) => self.of_metrics(about, status, metrics, now_secs),
            Err(why) => {
                let what =
                    format!("/metrics cannot be read, so the disk, elections and the quota were not checked: {why}");
                let then = "Allow this machine to read /metrics on the client port, or run this command on a machine \
                            that can";
                self.add(Severity::Note, "no-metrics", about, what, then);
            }
        }
        self.fragmentation(about, status);
    }

    fn certificate(&mut self, about: &str, days: i64) {
        let then = "Replace the files of the certificate and key; members read them again without a restart";
        if days < 0 {
            let what = format!("The certificate expired {} ago", plural(days.unsigned_abs(), "day"));
            self.add(Severity::Critical, "certificate-expired", about, what, then);
        } else if days < CERTIFICATE_SOON_DAYS {
            let what = format!("The certificate expires in {}", plural(days.unsigned_abs(), "day"));
            self.add(Severity::Warning, "certificate-expires", about, what, then);
        }
    }

    fn of_metrics(&mut self, about: &str, status: &MemberStatus, metrics: &Metrics, now_secs: i64) {
        if metrics.get("eyrie_ignores_disaster_recovery") == Some(1.0) {
            let what = "The chart's disasterRecovery is set, but takes no snapshots with Eyrie's image";
            let then = "Use Eyrie's backup (docs/kubernetes.md), and turn disasterRecovery off";
            self.add(Severity::Warning, "no-snapshots", about, what, then);
        }
        let often = |histogram| metrics.below(histogram, 0.99).filter(|(_, events)| *events >= EVENTS_MIN);
        let disk = format!(
            "Put the data directory on its own SSD or NVMe disk, without objects, logs or other databases. Test the \
             disk with {}. On a slower disk, increase --heartbeat-interval and --election-timeout",
            self.commands.ctl("check perf", None)
        );
        if let Some((time, _)) = often("etcd_disk_wal_fsync_duration_seconds").filter(|(time, _)| *time > SYNC_SLOW) {
            let what =
                format!("The disk is slow. 99th percentile of log syncs: {time:?} (recommended: up to {SYNC_SLOW:?})");
            self.add(Severity::Warning, "slow-sync", about, what, &disk);
        }
        if let Some((time, _)) =
            often("etcd_disk_backend_commit_duration_seconds").filter(|(time, _)| *time > COMMIT_SLOW)
        {
            let what = format!(
                "The disk is slow. 99th percentile of database commits: {time:?} (recommended: up to {COMMIT_SLOW:?})"
            );
            self.add(Severity::Warning, "slow-commit", about, what, disk);
        }
        let round_trips = metrics.below("etcd_network_peer_round_trip_time_seconds", 0.9);
        if let Some((time, _)) = round_trips.filter(|(time, all)| *all >= ROUND_TRIPS_MIN && *time > PEERS_SLOW) {
            let what = format!("The network between members is slow. 90th percentile of round-trip times: {time:?}");
            let heartbeat_ms = time.as_millis().next_multiple_of(100);
            let then = format!(
                "Move the members closer together, or start all of them with --heartbeat-interval={heartbeat_ms} \
                 --election-timeout={}",
                10 * heartbeat_ms
            );
            self.add(Severity::Warning, "slow-peers", about, what, then);
        }
        self.elections(about, metrics, now_secs);
        self.quota(about, status, metrics);
        let compacted = metrics.get("etcd_debugging_mvcc_compact_revision").unwrap_or_default().max(0.0);
        let history = status.revision as f64 - compacted;
        if history > if compacted > 0.0 { HISTORY_MAX } else { HISTORY_MAX_AT_FIRST } {
            let why = if compacted > 0.0 { "is too slow or too rare" } else { "never ran" };
            let what = format!("The history has {history:.0} revisions: compaction {why}");
            let then = format!(
                "Start the members with --auto-compaction-mode=revision --auto-compaction-retention={REVISIONS_KEPT}. \
                 To compact now: {}",
                self.commands.ctl(&format!("compaction {}", self.commands.newest_revision() - REVISIONS_KEPT), None)
            );
            self.add(Severity::Warning, "no-compaction", about, what, then);
        }
        if let (Some(open), Some(most)) = (metrics.get("process_open_fds"), metrics.get("process_max_fds"))
            && most > 0.0
            && open / most > QUOTA_NEAR
        {
            let what = format!("{open:.0} of {most:.0} allowed files are open; at the limit, new connections fail");
            let then = "Increase the limit (LimitNOFILE=65536 in the systemd unit, or docker run --ulimit nofile=65536), \
                        and look for clients that do not close connections";
            self.add(Severity::Warning, "open-files", about, what, then);
        }
    }

    fn elections(&mut self, about: &str, metrics: &Metrics, now_secs: i64) {
        let changes = metrics.get("etcd_server_leader_changes_seen_total").unwrap_or_default();
        let Some(started) = metrics.get("process_start_time_seconds") else { return };
        let hours = (now_secs as f64 - started) / 3600.0;
        if changes >= ELECTIONS_MIN && hours > 0.0 && changes / hours > ELECTIONS_AN_HOUR {
            let what =
                format!("The leader changed {changes:.0} times in {hours:.1} hours; each time, writes are interrupted");
            let then = "The usual cause is a slow disk (see slow-sync), a busy machine or a bad network between \
                        members. If these cannot be improved, increase --heartbeat-interval and --election-timeout on \
                        all members";
            self.add(Severity::Warning, "elections", about, what, then);
        }
    }

    fn quota(&mut self, about: &str, status: &MemberStatus, metrics: &Metrics) {
        let Some(quota) = quota_bytes(metrics) else { return };
        let share = status.db_bytes as f64 / quota;
        if share < QUOTA_NEAR {
            return;
        }
        let what = format!(
            "The database uses {} of the {} that the quota allows",
            byte_size(status.db_bytes),
            byte_size(quota as i64)
        );
        let severity = if share >= QUOTA_REACHED { Severity::Critical } else { Severity::Warning };
        self.add(severity, "quota", about, what, self.commands.make_room());
    }

    fn fragmentation(&mut self, about: &str, status: &MemberStatus) {
        if status.db_bytes < FRAGMENTED_BYTES_MIN || status.db_used_bytes * 2 > status.db_bytes {
            return;
        }
        let used = byte_size(status.db_used_bytes);
        let all = byte_size(status.db_bytes);
        let what = format!("The database is fragmented: only {used} of its {all} is in use");
        let then = format!(
            "Defragment one member at a time, because upstream etcd does not respond meanwhile: {}",
            self.commands.ctl_at(about, "defrag")
        );
        self.add(Severity::Warning, "fragmented", about, what, then);
    }

    /// Problems that only a comparison of the members shows.
    fn of_differences(&mut self, seen: &Observations) {
        let statuses: Vec<(&ObservedMember, &MemberStatus)> = seen
            .members
            .iter()
            .filter_map(|member| member.status.as_ref().ok().map(|status| (member, status)))
            .collect();
        let newest = statuses.iter().map(|(_, status)| status.raft_index).max().unwrap_or_default();
        for (member, status) in &statuses {
            let behind = newest.saturating_sub(status.applied_index);
            if behind > BEHIND_MAX {
                let what = format!("The member is {behind} log entries behind the others");
                let replace = self.commands.replace(status.member);
                let then = format!("Check its disk, load and network. If the member does not catch up, {replace}");
                self.add(Severity::Warning, "behind", &member.endpoint, what, then);
            }
        }
        let mut leaders: Vec<u64> =
            statuses.iter().map(|(_, status)| status.leader).filter(|leader| *leader != 0).collect();
        leaders.sort_unstable();
        leaders.dedup();
        if leaders.len() > 1 {
            let of_leader = |leader: &u64| statuses.iter().find(|(_, status)| status.leader == *leader);
            let lists = leaders.iter().filter_map(of_leader);
            let lists: Vec<_> =
                lists.map(|(member, _)| self.commands.ctl_at(&member.endpoint, "member list")).collect();
            let then = format!(
                "If this persists, the endpoints belong to two clusters, or the network is partitioned: compare {}",
                lists.join(" with ")
            );
            self.add(Severity::Critical, "two-leaders", "cluster", "The endpoints report different leaders", then);
        }
        let mut versions: Vec<&str> = statuses.iter().map(|(_, status)| status.version.as_str()).collect();
        versions.sort_unstable();
        versions.dedup();
        if versions.len() > 1 && !self.is_migrating {
            let what = format!("The members run different versions: {}", versions.join(", "));
            self.add(Severity::Note, "versions", "cluster", what, "This is normal during an upgrade. Complete it");
        }
        let clocks: Vec<(f64, &str)> = seen
            .members
            .iter()
            .filter_map(|member| member.clock_ahead_secs.map(|ahead| (ahead, member.endpoint.as_str())))
            .collect();
        let first = clocks.iter().min_by(|a, b| a.0.total_cmp(&b.0));
        let last = clocks.iter().max_by(|a, b| a.0.total_cmp(&b.0));
        let then = "Run chrony or systemd-timesyncd on every machine: certificates, tokens and the times of backups \
                    depend on the clock";
        if let (Some((low, slow)), Some((high, fast))) = (first, last) {
            if high - low > CLOCKS_APART_SECS {
                let what = format!("The clocks of {slow} and {fast} are {:.0} seconds apart", high - low);
                self.add(Severity::Warning, "clocks", "cluster", what, then);
            } else if low.abs() > CLOCKS_APART_SECS {
                let what = format!("The clocks of this machine and of the members are {:.0} seconds apart", low.abs());
                self.add(Severity::Note, "clocks", "host", what, then);
            }
        }
    }

    fn of_alarms(&mut self, seen: &Observations) {
        if seen.are_alarms_unknown && seen.members.iter().any(|member| member.status.is_ok()) {
            let what = "No member has returned the list of alarms, so an alarm may be active";
            let then = format!("See why: {}", self.commands.ctl("alarm list", None));
            self.add(Severity::Warning, "alarms-unknown", "cluster", what, then);
        }
        for (member, kind) in &seen.alarms {
            let listed = self.commands.listed(*member);
            let about = listed.map_or_else(|| format!("member {member:x}"), |listed| format!("member {}", listed.name));
            let (what, then) = if kind == "NOSPACE" {
                let disarm = self.commands.ctl("alarm disarm", None);
                ("the cluster refuses writes", format!("{}. Then: {disarm}", self.commands.make_room()))
            } else {
                ("this member's data may be wrong", self.commands.repair_corruption(*member))
            };
            self.add(Severity::Critical, "alarm", &about, format!("The alarm {kind} is active: {what}"), then);
        }
    }

    fn of_writes(&mut self, member: &ObservedMember, status: &MemberStatus) {
        let about = &member.endpoint;
        if status.leader == 0 {
            let what = "The member has no leader, so writes fail on this member";
            self.add(Severity::Critical, "no-leader", about, what, self.advice_without_leader());
        }
        if !status.has_rival
            && let Some(reason) = &member.write_trouble
        {
            let then = "Check the free space (df -h) and the log of this member, then of the other members. If the \
                        store has filled its disk: compact and defragment, but never delete keys of Milvus \
                        (docs/clusters.md, \"A full disk\")";
            self.add(Severity::Critical, "cannot-write", about, format!("Writes fail on this member: {reason}"), then);
        }
    }

    /// Proposes `--force-new-cluster` only if no checked member has a leader.
    fn advice_without_leader(&self) -> String {
        let seen = self.commands.0;
        if self.is_migrating {
            return format!("Eyrie members and etcd members cannot work together. {}", migration::COMPLETE_IT);
        }
        if seen.members.iter().any(|one| one.status.as_ref().is_ok_and(|status| status.leader != 0)) {
            return "Other members have a leader. Check that this member can reach their peer URLs, and read this \
                    member's log"
                .to_owned();
        }
        let first = if seen.members.len() < seen.listed.len() {
            format!(
                "First check the other members, which may work, as during a migration from etcd: {}. ",
                self.commands.check_all()
            )
        } else {
            String::new()
        };
        format!(
            "{first}More than half of the members must be running and able to reach each other on their peer URLs: \
             start the members that are down, and read this member's log. Keep this member's data, which may be newer \
             than your snapshots. Only if the other members are permanently lost, continue with --force-new-cluster \
             (docs/clusters.md, \"Without a majority\")"
        )
    }

    /// Learners, and the number of voting members.
    fn of_voters(&mut self, seen: &Observations) {
        let voters = seen.listed.iter().filter(|member| !member.learner).count();
        let is_even = voters > 0 && voters % 2 == 0;
        for learner in seen.listed.iter().filter(|member| member.learner) {
            let mut what = format!("{} is a learner, so it does not vote", learner.name);
            if voters < 3 {
                what += ". One failure of a voting member stops the cluster";
            }
            let verb = if learner.has_started { "Promote" } else { "Start and then promote" };
            let then = format!(
                "{verb} the learner: {}. The command is refused until the learner has caught up",
                self.commands.ctl(&format!("member promote {:x}", learner.member), Some(learner.member))
            );
            let severity = if is_even || voters < 3 { Severity::Warning } else { Severity::Note };
            self.add(severity, "learner", &learner.name, what, then);
        }
        if is_even && voters == seen.listed.len() {
            let what = format!(
                "With {voters} voting members, {} will stop the cluster, as with {}",
                plural(voters as u64 / 2, "failure"),
                plural(voters as u64 - 1, "member")
            );
            let then = if voters == 2 { "Add a third member" } else { "Add or remove a member: use an odd number" };
            self.add(Severity::Warning, "even-members", "cluster", what, then);
        }
    }

    /// Members that share a point of failure.
    fn of_shared_failures(&mut self, seen: &Observations) {
        for absent in seen.listed.iter().filter(|member| !member.has_started) {
            let then = "Start the member, and read its log. If the log says \"two foundings\", the cluster was created \
                        twice. Then stop all clients: this cluster may be the empty one, and that member may have your \
                        data (docs/clusters.md)";
            self.add(Severity::Warning, "not-started", &absent.name, "The member has never run in this cluster", then);
        }
        if seen.listed.iter().filter(|member| member.has_started).count() > seen.members.len() {
            let what =
                format!("Only {} of the {} members of the cluster were checked", seen.members.len(), seen.listed.len());
            let then = format!("Check all of them: {}", self.commands.check_all());
            self.add(Severity::Note, "not-looked-at", "cluster", what, then);
        }
        let voters = seen.listed.iter().filter(|member| !member.learner).count();
        let mut hosts: BTreeMap<&str, Vec<&Listed>> = BTreeMap::new();
        for member in seen.listed.iter().filter(|member| !member.host.is_empty()) {
            hosts.entry(&member.host).or_default().push(member);
        }
        for (host, members) in hosts.into_iter().filter(|(_, members)| members.len() > 1) {
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            let elsewhere = voters - members.iter().filter(|member| !member.learner).count();
            let stopped = if elsewhere < quorum::majority(voters) { "the cluster" } else { "them all" };
            let what = format!("Members {} are all on {host}, so a single failure stops {stopped}", names.join(", "));
            self.add(Severity::Warning, "one-machine", "cluster", what, "Run each member on its own machine");
        }
        let mut disks: BTreeMap<u64, Vec<&Local>> = BTreeMap::new();
        for local in &seen.here {
            disks.entry(local.device).or_default().push(local);
        }
        for stores in disks.into_values().filter(|stores| stores.len() > 1) {
            let dirs: Vec<&str> = stores.iter().map(|local| local.data_dir.as_str()).collect();
            let what = format!(
                "Several stores on this machine share one disk, so they fail together and slow each other down: {}",
                dirs.join(", ")
            );
            let then = "Use a separate disk for each store (--data-dir on another file system)";
            self.add(Severity::Warning, "one-disk", "host", what, then);
        }
    }
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
