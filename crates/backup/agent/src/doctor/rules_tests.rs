//! A healthy cluster has no findings, and each problem has its own finding.

use eyrie_milvus_formats::UnsupportedLayout;

use super::*;
use crate::doctor::model::{ClientFlags, Metadata, Milvus};

const NOW: i64 = 1_800_000_000;

fn metrics(extra: &str) -> Result<Metrics, String> {
    let started = NOW - 10 * 3600;
    Ok(Metrics::read(&format!(
        "etcd_server_leader_changes_seen_total 1\nprocess_start_time_seconds {started}\netcd_server_quota_backend_bytes 4294967296\n\
         etcd_debugging_mvcc_compact_revision 4000\nprocess_open_fds 20\nprocess_max_fds 1024\n{extra}"
    )))
}

fn member(number: u64) -> ObservedMember {
    let status = MemberStatus {
        took: Duration::from_millis(3),
        member: number,
        leader: 1,
        version: "3.5.36".into(),
        db_bytes: 100 << 20,
        db_used_bytes: 90 << 20,
        revision: 5000,
        raft_index: 9000,
        applied_index: 9000,
        has_rival: false,
        learner: false,
    };
    ObservedMember {
        write_trouble: None,
        endpoint: format!("https://10.0.0.{number}:2379"),
        local: false,
        encrypted: true,
        status: Ok(status),
        metrics: metrics(""),
        clock_ahead_secs: Some(0.4),
        certificate_ends: Some(NOW + 90 * DAY_SECS),
    }
}

fn metadata(refusal: Option<UnsupportedLayout>) -> Metadata {
    let notes = vec!["storage version 2".into()];
    Metadata { root: "by-dev".into(), version: "3.0.1".into(), notes, unflushed_ms: Vec::new(), refusal }
}

fn healthy() -> Observations {
    let listed = |number: u64| Listed {
        has_started: true,
        member: number,
        name: format!("m{number}"),
        host: format!("10.0.0.{number}"),
        peer_urls: vec![format!("https://10.0.0.{number}:2380")],
        client_urls: vec![format!("https://10.0.0.{number}:2379")],
        learner: false,
    };
    Observations {
        peer_certificates: Vec::new(),
        now_secs: NOW,
        members: (1..=3).map(member).collect(),
        listed: (1..=3).map(listed).collect(),
        alarms: vec![],
        are_alarms_unknown: false,
        milvus: Some(Milvus { collections: 20, segments: 80, counts_dropped_segments: false, rows: Some(80_000_000) }),
        metadata: Some(metadata(None)),
        here: vec![],
        machine: (4, 16 << 30),
        client: ClientFlags::default(),
    }
}

/// The findings after a change to the healthy cluster.
fn after(change: impl FnOnce(&mut Observations)) -> Vec<(Severity, &'static str)> {
    let mut seen = healthy();
    change(&mut seen);
    findings(&seen).into_iter().map(|finding| (finding.severity, finding.kind)).collect()
}

fn status(seen: &mut Observations) -> &mut MemberStatus {
    seen.members[1].status.as_mut().unwrap()
}

#[test]
fn another_store_is_named_with_its_address() {
    let mut seen = healthy();
    seen.members[1].metrics = metrics("eyrie_other_store{peer_url=\"http://old:2380\"} 1");
    for has_rival in [false, true] {
        status(&mut seen).has_rival = has_rival;
        let first = findings(&seen).remove(0);
        assert!(first.severity == Severity::Critical && first.what.contains("http://old:2380"), "{first:?}");
    }
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(findings(&healthy()), []);
}

#[test]
fn rescue_is_proposed_only_if_the_cluster_is_down() {
    let mut seen = healthy();
    let proposed = [0, 1, 2].map(|failed| {
        seen.members[failed].status = Err("refused".into());
        findings(&seen).iter().any(|finding| finding.then.contains("eyrie utl rescue"))
    });
    assert_eq!((proposed[0], proposed[2]), (false, true));
}

#[test]
fn each_fault_has_its_finding() {
    // Long because it is a table.
    use Severity::{Critical, Note, Warning};
    let slow = |le: &str| {
        metrics(&format!(
            "etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"{le}\"}} 500\n\
             etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"+Inf\"}} 500\n"
        ))
    };
    type Change = Box<dyn FnOnce(&mut Observations)>;
    let cases: Vec<(Change, Severity, &str)> = vec![
        (Box::new(|seen| seen.members[1].status = Err("refused".into())), Critical, "no-answer"),
        (Box::new(|seen| seen.members[1].encrypted = false), Warning, "in-the-clear"),
        (Box::new(|seen| status(seen).leader = 0), Critical, "no-leader"),
        (Box::new(|seen| seen.members[0].write_trouble = Some("DISK FULL".into())), Critical, "cannot-write"),
        (Box::new(|seen| seen.listed[2].has_started = false), Warning, "not-started"),
        (Box::new(|seen| status(seen).leader = 2), Critical, "two-leaders"),
        (Box::new(|seen| status(seen).took = Duration::from_millis(400)), Warning, "slow-answer"),
        (Box::new(|seen| status(seen).version = "3.5.1".into()), Note, "versions"),
        (Box::new(|seen| status(seen).applied_index = 100), Warning, "behind"),
        (Box::new(|seen| status(seen).db_used_bytes = 10 << 20), Warning, "fragmented"),
        (Box::new(|seen| status(seen).revision = 2_000_000), Warning, "no-compaction"),
        (Box::new(|seen| drop(seen.members.pop())), Note, "not-looked-at"),
        (
            Box::new(|seen| {
                let root = "by-dev".into();
                let first = "by-dev/meta/datacoord-meta/reshard-task/7".into();
                seen.metadata = Some(metadata(Some(UnsupportedLayout::UnknownKeys { root, count: 1, first })));
            }),
            Warning,
            "milvus-keys",
        ),
        (
            Box::new(|seen| seen.metadata = Some(Metadata { unflushed_ms: vec![420_000], ..metadata(None) })),
            Note,
            "milvus-unflushed",
        ),
        (Box::new(|seen| seen.members[1].metrics = Err("404".into())), Note, "no-metrics"),
        (Box::new(move |seen| seen.members[1].metrics = slow("0.032")), Warning, "slow-sync"),
        (Box::new(move |seen| seen.members[1].metrics = slow("0.256")), Warning, "slow-sync"),
        (
            Box::new(|seen| {
                let page = "etcd_network_peer_round_trip_time_seconds_bucket{To=\"a\",le=\"0.1024\"} 30\n\
                            etcd_network_peer_round_trip_time_seconds_bucket{To=\"a\",le=\"+Inf\"} 30\n";
                seen.members[1].metrics = metrics(page);
            }),
            Warning,
            "slow-peers",
        ),
        (
            Box::new(|seen| seen.members[1].metrics = metrics("etcd_server_leader_changes_seen_total 30\n")),
            Warning,
            "elections",
        ),
        (Box::new(|seen| seen.members[1].metrics = metrics("process_open_fds 1000\n")), Warning, "open-files"),
        (Box::new(|seen| seen.members[1].certificate_ends = Some(NOW + 5 * DAY_SECS)), Warning, "certificate-expires"),
        (Box::new(|seen| seen.members[1].certificate_ends = Some(NOW - DAY_SECS)), Critical, "certificate-expired"),
        (Box::new(|seen| seen.peer_certificates.push(("a".into(), NOW - DAY_SECS))), Critical, "certificate-expired"),
        (
            Box::new(|seen| seen.members[1].metrics = metrics("eyrie_ignores_disaster_recovery 1\n")),
            Warning,
            "no-snapshots",
        ),
        (Box::new(|seen| seen.members[1].clock_ahead_secs = Some(30.0)), Warning, "clocks"),
        (Box::new(|seen| seen.are_alarms_unknown = true), Warning, "alarms-unknown"),
        (Box::new(|seen| seen.alarms.push((7, "NOSPACE".into()))), Critical, "alarm"),
        (Box::new(|seen| seen.alarms.push((7, "CORRUPT".into()))), Critical, "alarm"),
        (Box::new(|seen| seen.listed[1].host = "10.0.0.1".into()), Warning, "one-machine"),
        (Box::new(|seen| seen.listed[1].learner = true), Warning, "learner"),
        (Box::new(|seen| drop(seen.listed.pop())), Warning, "even-members"),
        (
            Box::new(|seen| {
                seen.here = ["/a", "/b"].map(|dir| Local { data_dir: dir.into(), device: 3 }).to_vec();
            }),
            Warning,
            "one-disk",
        ),
    ];
    for (change, severity, kind) in cases {
        let found = after(change);
        assert!(found.contains(&(severity, kind)), "{kind}: {found:?}");
        let others = found.iter().filter(|(_, other)| *other != "no-redundancy");
        assert!(others.count() <= 2, "{kind}: one fault, and what follows from it: {found:?}");
    }
}

#[test]
fn a_quota_is_reported_before_it_is_reached() {
    let filled = |share: f64| {
        let found = after(|seen| {
            let bytes = (4_294_967_296.0 * share) as i64;
            (status(seen).db_bytes, status(seen).db_used_bytes) = (bytes, bytes);
        });
        found.into_iter().find(|(_, kind)| *kind == "quota").map(|(severity, _)| severity)
    };
    assert_eq!(filled(0.5), None);
    assert_eq!(filled(0.85), Some(Severity::Warning));
    assert_eq!(filled(0.97), Some(Severity::Critical));
}

#[test]
fn a_large_milvus_wants_more_than_one_member() {
    let found = after(|seen| {
        seen.listed.truncate(1);
        seen.members.truncate(1);
        seen.members[0].local = true;
        seen.machine = (1, 1 << 30);
    });
    assert_eq!(
        found,
        [(Severity::Warning, "few-members"), (Severity::Warning, "small-machine"), (Severity::Note, "no-redundancy")]
    );
}

#[test]
fn many_small_segments_are_no_large_milvus() {
    let found = after(|seen| {
        seen.listed.truncate(1);
        seen.members.truncate(1);
        seen.milvus = seen.milvus.map(|milvus| Milvus { rows: Some(600), ..milvus });
    });
    assert_eq!(found, [(Severity::Note, "no-redundancy")]);
}

/// The finding of a kind after a change to the healthy cluster, as one text.
fn text_after(kind: &str, change: impl FnOnce(&mut Observations)) -> Option<String> {
    let mut seen = healthy();
    change(&mut seen);
    findings(&seen).into_iter().find(|one| one.kind == kind).map(|one| format!("{}. {}", one.what, one.then))
}

#[test]
fn last_tolerated_failure_is_reported() {
    let reported = |change: fn(&mut Observations)| text_after("no-redundancy", change).unwrap_or_default();
    let stopped = reported(|seen| seen.members[0].status = Err("refused".into()));
    assert!(
        stopped.contains("only 2 of its 3 voting members work") && stopped.contains("Start or repair m1"),
        "{stopped}"
    );
    assert!(stopped.contains("--endpoints=https://10.0.0.2:2379"), "{stopped}");
    assert!(reported(|seen| seen.members[2].write_trouble = Some("DISK FULL".into())).contains("Start or repair m3"));
    assert!(reported(|seen| seen.listed.truncate(2)).contains("needs all of its 2"));

    let unchecked = reported(|seen| {
        seen.members.truncate(1);
        seen.members[0].metrics = metrics("etcd_network_active_peers{Remote=\"2\"} 1\n");
    });
    assert!(unchecked.contains("only 2 of its 3") && unchecked.contains("doctor --cluster"), "{unchecked}");
}

#[test]
fn members_that_may_work_do_not_count_as_failed() {
    assert_eq!(text_after("no-redundancy", |seen| seen.members.truncate(2)), None);
    assert_eq!(text_after("no-redundancy", |seen| seen.members[1].status = Err("authentication failed".into())), None);
    let one_of_five = text_after("no-redundancy", |seen| {
        seen.listed.extend([4, 5].map(|member| Listed { member, has_started: true, ..Listed::default() }));
        seen.members[1].status = Err("refused".into());
    });
    assert_eq!(one_of_five, None);
}

#[test]
fn commands_have_the_observed_values() {
    let behind = text_after("behind", |seen| {
        seen.members[0].status.as_mut().unwrap().applied_index = 100;
        seen.client.flags = vec!["--cacert=ca.pem".into()];
    });
    let behind = behind.unwrap();
    assert!(
        behind.contains("`eyrie ctl member remove 1 --endpoints=https://10.0.0.2:2379 --cacert=ca.pem`"),
        "{behind}"
    );
    assert!(behind.contains("member add m1 --learner --peer-urls=https://10.0.0.1:2380 "), "{behind}");

    let history = text_after("no-compaction", |seen| {
        status(seen).revision = 2_000_000;
        seen.client.has_endpoints_variable = true;
    });
    assert!(history.unwrap().contains("`ETCDCTL_ENDPOINTS=https://10.0.0.1:2379 eyrie ctl compaction 1999000`"));
    let full = text_after("alarm", |seen| seen.alarms.push((1, "NOSPACE".into()))).unwrap();
    assert!(full.contains("compaction 5000 ") && full.contains("--quota-backend-bytes=8589934592"), "{full}");
}

#[test]
fn corrupt_member_is_removed_only_if_a_majority_is_intact() {
    let corrupt = |members: &'static [u64]| {
        text_after("alarm", |seen| {
            seen.members.truncate(1);
            seen.alarms = members.iter().map(|member| (*member, "CORRUPT".into())).collect();
        })
    };
    let one = corrupt(&[1]).unwrap();
    assert!(one.contains("member remove 1 ") && !one.contains("10.0.0.1:2379"), "{one}");
    assert!(!corrupt(&[1, 2, 3]).unwrap().contains("member remove"));
}

/// Lets the first `adopted` of three members run Eyrie. The program with one member has no leader.
fn adopt(seen: &mut Observations, adopted: usize) {
    for (place, member) in seen.members.iter_mut().enumerate() {
        let is_eyrie = place < adopted;
        member.metrics = metrics(if is_eyrie { "eyrie_build_info 1" } else { "etcd_server_go_version 1" });
        let status = member.status.as_mut().unwrap();
        status.version = if is_eyrie { "3.7.4" } else { "3.5.36" }.into();
        status.leader = if is_eyrie == (adopted > 1) { 2 } else { 0 };
    }
}

#[test]
fn migration_in_place_is_to_be_completed() {
    for (adopted, advice) in [(1, "Adopt m2 and m3 now"), (2, "Adopt m3 now")] {
        let mut seen = healthy();
        adopt(&mut seen, adopted);
        let all = format!("{:?}", findings(&seen));
        assert!(all.contains(advice), "{all}");
        for wrong in ["Start or repair", "start the members", "--force-new-cluster", "do not restart", "upgrade"] {
            assert!(!all.contains(wrong), "{wrong}: {all}");
        }
    }
    assert_eq!(after(|seen| adopt(seen, 3)), []);

    let nameless = text_after("migration", |seen| {
        adopt(seen, 2);
        seen.listed[2].name = "3".into();
    });
    assert!(nameless.unwrap().contains("Adopt https://10.0.0.3:2379 now"));
}

#[test]
fn migration_without_a_majority_is_critical() {
    let found = after(|seen| {
        adopt(seen, 1);
        status(seen).leader = 0;
        seen.members[2].status = Err("refused".into());
    });
    assert_eq!(found[0], (Severity::Critical, "migration"));
}

#[test]
fn two_stores_are_no_migration() {
    let both_serve = text_after("migration", |seen| {
        adopt(seen, 1);
        seen.members[0].status.as_mut().unwrap().leader = 1;
    });
    let with_rival = text_after("migration", |seen| {
        adopt(seen, 1);
        seen.members[0].status.as_mut().unwrap().has_rival = true;
    });
    assert_eq!((both_serve, with_rival), (None, None));
}

#[test]
fn new_cluster_is_proposed_only_if_no_member_has_a_leader() {
    let cut_off = text_after("no-leader", |seen| status(seen).leader = 0).unwrap();
    assert!(cut_off.contains("Other members have a leader") && !cut_off.contains("--force"), "{cut_off}");

    let alone = text_after("no-leader", |seen| {
        status(seen).leader = 0;
        seen.members = vec![seen.members[1].clone()];
    });
    let alone = alone.unwrap();
    for words in ["doctor --cluster", "may be newer", "--force-new-cluster"] {
        assert!(alone.contains(words), "{words}: {alone}");
    }
}

#[test]
fn learner_is_to_be_promoted() {
    assert_eq!(after(|seen| seen.listed[0].learner = true), [(Severity::Warning, "learner")]);
    let text = text_after("learner", |seen| seen.listed[0].learner = true).unwrap();
    assert!(text.contains("`eyrie ctl member promote 1 --endpoints=https://10.0.0.2:2379`"), "{text}");

    let fourth = after(|seen| seen.listed.push(Listed { member: 4, learner: true, ..Listed::default() }));
    assert_eq!(fourth, [(Severity::Warning, "not-started"), (Severity::Note, "learner")]);
}

#[test]
fn two_voters_need_a_third() {
    let text = text_after("even-members", |seen| seen.listed.truncate(2)).unwrap();
    assert!(text.contains("1 failure will stop the cluster") && text.ends_with("Add a third member"), "{text}");
}
