//! Compares the metrics with those of etcd. The files `etcd-*.families` have name and type of each family of a running
//! member.

use std::time::Duration;

use crate::telemetry::metrics::*;

/// Metrics of etcd that Eyrie does not have, and why.
const NOT_HERE: [(&str, &str); 16] = [
    ("go_", "no Go runtime"),
    ("promhttp_", "the Go scrape handler"),
    ("etcd_server_go_version", "no Go runtime"),
    ("etcd_grpc_proxy_", "there is no grpc-proxy; always zero in a member"),
    ("etcd_debugging_store_", "the v2 store does not exist here"),
    ("etcd_debugging_disk_backend_commit_", "phases of a bbolt commit"),
    ("etcd_debugging_snap_save_", "raft snapshots of the v2 store"),
    ("etcd_snap_", "not measured"),
    ("etcd_server_heartbeat_send_failures_total", "not measured"),
    ("etcd_server_read_indexes_failed_total", "not measured"),
    ("etcd_server_apply_duration_seconds", "commands are applied in batches"),
    ("etcd_mvcc_db_open_read_transactions", "not measured"),
    ("etcd_debugging_mvcc_total_put_size_in_bytes", "not measured"),
    ("process_virtual_memory_max_bytes", "always unlimited"),
    ("process_network_", "they count for the whole network namespace"),
    ("grpc_server_handling_seconds", "only with --metrics extensive"),
];

fn families(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    lines.map(|line| line.split_once(' ').unwrap()).map(|(name, kind)| (name.into(), kind.into())).collect()
}

fn fill(metrics: &Metrics) {
    // etcd exports labelled metrics once they have a value; a member sets these at start.
    metrics.server.set_id(0x8e9e_05c5_2164_694d);
    metrics.server.set_version("3.5.36");
    metrics.server.set_cluster_version("3.5");
    metrics.grpc.touch();
    metrics.server.set_feature("InitialCorruptCheck", "ALPHA", true);
    metrics.network.set_members(1, [1].into_iter());
    metrics.requests.completed(RequestKind::Put, true, Duration::ZERO);
    metrics.requests.range_read(true, Duration::ZERO);
}

#[test]
fn all_metrics_of_etcd_exist_with_their_types() {
    let metrics = Metrics::new(false);
    fill(&metrics);
    let here = families(&metrics.render().unwrap());
    for line in include_str!("etcd-3.5.1.families").lines().chain(include_str!("etcd-3.7.4.families").lines()) {
        let (name, kind) = line.split_once(' ').unwrap();
        if NOT_HERE.iter().any(|(prefix, _)| name.starts_with(prefix)) {
            continue;
        }
        let found = here.iter().find(|(here, _)| here == name);
        assert_eq!(found.map(|(_, kind)| kind.as_str()), Some(kind), "{name}");
    }
    let mut names: Vec<_> = here.iter().map(|(name, _)| name).collect();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), here.len(), "a family appears twice");
}

#[test]
fn metrics_of_later_releases_exist_with_their_types() {
    let metrics = Metrics::new(false);
    metrics.server.set_feature("InitialCorruptCheck", "ALPHA", true);
    metrics.server.set_alarms([(0x8e9e_05c5_2164_694d, "NOSPACE")]);
    metrics.network.set_members(1, [1, 10].into_iter());
    metrics.requests.completed(RequestKind::Put, true, Duration::from_micros(1500));
    metrics.requests.range_read(false, Duration::from_micros(150));
    metrics.watch.events_sent(10, Duration::from_millis(20));
    let text = metrics.render().unwrap();
    for line in [
        "# TYPE etcd_server_feature_enabled gauge",
        "etcd_server_feature_enabled{name=\"InitialCorruptCheck\",stage=\"ALPHA\"} 1",
        "etcd_debugging_server_alarms{alarm_type=\"NOSPACE\",server_id=\"8e9e05c52164694d\"} 1",
        "etcd_network_known_peers{Local=\"1\",Remote=\"a\"} 1",
        "# TYPE etcd_server_request_duration_seconds histogram",
        "etcd_server_request_duration_seconds_bucket{success=\"true\",type=\"Put\",le=\"0.001\"} 0",
        "etcd_server_request_duration_seconds_bucket{success=\"true\",type=\"Put\",le=\"0.002\"} 1",
        "etcd_server_request_duration_seconds_bucket{success=\"true\",type=\"Put\",le=\"8.192\"} 1",
        "etcd_server_request_duration_seconds_bucket{success=\"true\",type=\"Put\",le=\"+Inf\"} 1",
        "etcd_server_range_duration_seconds_bucket{success=\"false\",le=\"0.0002\"} 1",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds_bucket{le=\"0.016\"} 0",
        "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds_bucket{le=\"0.002\"} 1",
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds_count 0",
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds_sum 0",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    assert!(!text.contains("type=\"LeaseGrant\""), "without a value, it has no line");
}

#[test]
fn extensive_metrics_include_call_durations() {
    let text = Metrics::new(true).render().unwrap();
    let line = "grpc_server_handling_seconds_bucket{grpc_method=\"Range\",grpc_service=\"etcdserverpb.KV\",\
                grpc_type=\"unary\",le=\"0.005\"} 0";
    assert!(text.contains(line), "{text}");
}

#[test]
fn values_and_buckets_are_formatted_as_in_etcd() {
    let metrics = Metrics::new(false);
    metrics.disk.wal_fsync.observe(0.0015);
    metrics.on_scrape(|metrics| catch_up(&metrics.mvcc.puts, 7));
    fill(&metrics);
    let text = metrics.render().unwrap();
    for line in [
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"} 0",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.002\"} 1",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"} 1",
        "etcd_mvcc_put_total 7",
        "etcd_server_id{server_id=\"8e9e05c52164694d\"} 1",
        "etcd_cluster_version{cluster_version=\"3.5\"} 1",
        "etcd_server_version{server_version=\"3.5.36\"} 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
}
