//! Flags, feature gates and configuration keys of the releases 3.5 to 3.7.

use std::time::Duration;

use super::{config, file, read};
use crate::serve::flag_values::{Note, Stop};
use crate::serve::{feature_gates, settings};

#[test]
fn kubeadms_command_lines_start() {
    let pki = "/etc/kubernetes/pki/etcd";
    let line = format!(
        "--advertise-client-urls=https://10.0.0.1:2379 --cert-file={pki}/server.crt --client-cert-auth=true \
         --data-dir=/nowhere/etcd --initial-advertise-peer-urls=https://10.0.0.1:2380 \
         --initial-cluster=node=https://10.0.0.1:2380 --key-file={pki}/server.key \
         --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 --listen-metrics-urls=http://127.0.0.1:2381 \
         --listen-peer-urls=https://10.0.0.1:2380 --name=node --peer-cert-file={pki}/peer.crt \
         --peer-client-cert-auth=true --peer-key-file={pki}/peer.key --peer-trusted-ca-file={pki}/ca.crt \
         --snapshot-count=10000 --trusted-ca-file={pki}/ca.crt"
    );
    for release in [
        "--experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s",
        "--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s",
    ] {
        let line = format!("{line} {release}");
        assert_eq!(read(&line, &[], "").unwrap().notes, [], "{release}");
        let config = config(&line, &[]).unwrap();
        assert!(config.initial_corrupt_check, "{release}");
        assert_eq!(config.watch_progress_notify_interval, Duration::from_secs(5));
    }
}

#[test]
fn older_names_mean_the_same_as_new_ones() {
    let learners = |line: &str| config(&format!("--data-dir /nowhere {line}"), &[]).map(|config| config.max_learners);
    for line in ["--experimental-max-learners 3", "--max-learners 3", "--max-learners 3 --experimental-max-learners 3"]
    {
        assert_eq!(learners(line), Ok(3), "{line}");
    }
    assert_eq!(config("--data-dir /nowhere", &[("ETCD_EXPERIMENTAL_MAX_LEARNERS", "3")]).unwrap().max_learners, 3);
    assert!(read("--corrupt-check-time 60s --experimental-corrupt-check-time 1m", &[], "").is_ok());
    assert_eq!([learners("--max-learners 0").unwrap(), learners("--max-learners 20").unwrap()], [0, 16]);

    let both = read("--max-learners 3 --experimental-max-learners 2", &[], "").unwrap_err();
    let why = "cannot specify both flags: --max-learners=3 and --experimental-max-learners=2 at the same time, please just \
               use --max-learners";
    assert_eq!(both, Stop::Verify(why.into()));
}

#[test]
fn features_have_gates_and_older_flags() {
    let checks = |line: &str| config(&format!("--data-dir /nowhere {line}"), &[]).map(|c| c.initial_corrupt_check);
    for (line, expected) in [
        ("", false),
        ("--feature-gates=AllAlpha=true", true),
        ("--feature-gates=AllAlpha=true,InitialCorruptCheck=false", false),
        ("--feature-gates=AllAlpha=true --experimental-initial-corrupt-check=false", false),
        ("--feature-gates=InitialCorruptCheck=true --feature-gates=AllBeta=false", true),
        ("--feature-gates=InitialCorruptCheck=true --experimental-initial-corrupt-check", true),
    ] {
        assert_eq!(checks(line), Ok(expected), "{line}");
    }
    assert_eq!(
        checks("--feature-gates=InitialCorruptCheck=true --experimental-initial-corrupt-check=false").unwrap_err(),
        "cannot specify both flags: --experimental-initial-corrupt-check=false and --feature-gates=InitialCorruptCheck=true \
         at the same time, please just use --feature-gates=InitialCorruptCheck=true"
    );
    let all: Vec<String> =
        feature_gates::GATES.iter().map(|gate| format!("{}={}", gate.name, !gate.default())).collect();
    let notes = read(&format!("--feature-gates={}", all.join(",")), &[], "").unwrap().notes;
    assert_eq!(notes.len(), all.len() - 1, "one line for each gate without effect: {notes:?}");
    let why = "invalid value \"X=true\" for flag -feature-gates: unrecognized feature gate: X";
    assert_eq!(read("--feature-gates=X=true", &[], ""), Err(Stop::Usage(why.into())));
    let variable = read("", &[("ETCD_FEATURE_GATES", "X=true")], "").unwrap_err();
    assert!(matches!(variable, Stop::Verify(why) if why.ends_with("unrecognized feature gate: X")));
    assert!(file("feature-gates: X=true").unwrap_err().ends_with("unrecognized feature gate: X"));
}

#[test]
fn keys_of_other_releases_are_ignored_but_misspelt_ones_refused() {
    let text = "
data-dir: /nowhere/x
log-package-levels: etcdserver=DEBUG
grpc-additional-server-options: []
experimental-snapshot-catch-up-entries: 5000
socket-options: {reuse-port: false, reuse-address: true, keep-alive: true}
discovery-config: {endpoints: [], secure: {cert: '', server-name: x}, auth: {username: ''}}
";
    let given = read("--config-file etcd.yaml", &[], text).unwrap();
    let unknown = [
        "log-package-levels",
        "grpc-additional-server-options",
        "socket-options.keep-alive",
        "discovery-config.secure.server-name",
    ];
    let mut notes: Vec<Note> = unknown.map(|key| Note::UnknownKey(key.into())).into();
    notes.push(Note::NoEffect("socket-reuse-address", "always set"));
    assert_eq!(given.notes, notes);
    assert!(settings::config(&given).is_ok());
    for (key, meant) in [
        ("data_dir", "data-dir"),
        ("dataDir", "data-dir"),
        ("listen-client-url", "listen-client-urls"),
        ("discovery-config: {auth: {user-name: x}}", "username"),
    ] {
        let text = if key.contains(':') { key.to_owned() } else { format!("{key}: x") };
        let why = file(&text).unwrap_err();
        assert!(why.ends_with(&format!("; did you mean {meant}?")), "{key}: {why}");
    }
    let discovery = file("discovery-config: {token: t, endpoints: ['http://x:2379']}").unwrap_err();
    assert!(discovery.contains("is not supported: the discovery service is not supported"), "{discovery}");
    assert_eq!(file("discovery-config: {auth: x}").unwrap_err(), "etcd.yaml: discovery-config.auth must be a map");
}
