//! Typical command lines of etcd, and the errors for invalid ones.

mod deployment;
mod page;
mod releases;

use std::time::Duration;

use eyrie_server::Config;
use eyrie_server::config::{AutoCompaction, TlsVersion, TokenKind};
use eyrie_server::log::{Format, Level, Output};

use super::flag_values::{self, FlagValues, Note, Stop};
use super::flags::{FlagSupport, Kind};
use super::{feature_gates, flags, settings, values};

/// Parses a command line, split at white space without quoting, with variables and one file.
fn read(line: &str, variables: &[(&str, &str)], file: &str) -> Result<FlagValues, Stop> {
    let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let variables: Vec<_> = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    flag_values::read(&args, &variables, |path| {
        if path.ends_with("etcd.yaml") { Ok(file.to_string()) } else { Err(std::io::ErrorKind::NotFound.into()) }
    })
}

fn config(line: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    match read(line, variables, "") {
        Ok(given) => settings::config(&given).map_err(verify_text),
        Err(stop) => Err(format!("{stop:?}")),
    }
}

fn refused(line: &str) -> String {
    config(line, &[]).expect_err(line)
}

fn file(text: &str) -> Result<Config, String> {
    read("--config-file etcd.yaml", &[], text).and_then(|given| settings::config(&given)).map_err(verify_text)
}

fn verify_text(stop: Stop) -> String {
    match stop {
        Stop::Verify(error) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn milvus_compose_starts() {
    let variables = [
        ("ETCD_AUTO_COMPACTION_MODE", "revision"),
        ("ETCD_AUTO_COMPACTION_RETENTION", "1000"),
        ("ETCD_QUOTA_BACKEND_BYTES", "4294967296"),
        ("ETCD_SNAPSHOT_COUNT", "50000"),
        ("ETCD_ENABLE_V2", "true"),
        ("PATH", "/bin"),
    ];
    let line =
        "-advertise-client-urls=http://etcd:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /nowhere/etcd";
    let config = config(line, &variables).unwrap();
    assert_eq!(config.data_dir.to_str(), Some("/nowhere/etcd"));
    assert_eq!(config.advertise_client_urls, ["http://etcd:2379"]);
    assert_eq!(config.listen_client_urls[0].to_string(), "http://0.0.0.0:2379");
    assert_eq!(config.auto_compaction, AutoCompaction::Revision(1000));
    assert_eq!((config.quota_backend_bytes, config.snapshot_count), (4_294_967_296, 50_000));
    assert_eq!(config.initial_cluster, [("default".to_string(), "http://localhost:2380".to_string())]);
    let notes = read(line, &variables, "").unwrap().notes;
    assert_eq!(notes, [Note::NoEffect("enable-v2", "there is no v2 API; /v2 returns 404")]);
}

#[test]
fn bitnami_chart_of_one_replica_starts() {
    let variables = [
        ("ETCD_NAME", "milvus-etcd-0"),
        ("ETCD_DATA_DIR", "/nowhere/bitnami/etcd/data"),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://milvus-etcd-0.headless:2379,http://milvus-etcd:2379"),
        ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://milvus-etcd-0.headless:2380"),
        ("ETCD_LISTEN_PEER_URLS", "http://0.0.0.0:2380"),
        ("ETCD_AUTH_TOKEN", "jwt,priv-key=/opt/bitnami/etcd/certs/token/jwt-token.pem,sign-method=RS256,ttl=10m"),
        ("ETCD_HEARTBEAT_INTERVAL", "500"),
        ("ETCD_ELECTION_TIMEOUT", "2500"),
        ("ETCD_AUTO_COMPACTION_MODE", "revision"),
        ("ETCD_AUTO_COMPACTION_RETENTION", "1000"),
        ("ETCD_LOG_LEVEL", "info"),
        ("ETCD_TRUSTED_CA_FILE", ""),
        ("ETCD_PORT_2379_TCP", "tcp://10.0.0.1:2379"),
        ("ETCD_SERVICE_HOST", "10.0.0.1"),
    ];
    let config = config("", &variables).unwrap();
    assert_eq!(config.name, "milvus-etcd-0");
    assert_eq!(config.election_timeout, Duration::from_millis(2500));
    assert_eq!(
        config.initial_cluster,
        [("milvus-etcd-0".to_string(), "http://milvus-etcd-0.headless:2380".to_string())]
    );
    let notes = read("", &variables, "").unwrap().notes;
    assert!(notes.contains(&Note::UnknownVariable("ETCD_SERVICE_HOST".into())));
    assert!(notes.contains(&Note::UnknownVariable("ETCD_PORT_2379_TCP".into())));
    let TokenKind::Jwt(jwt) = config.auth.token else { panic!("a jwt") };
    assert_eq!((&jwt.method[..], jwt.ttl), ("RS256", Duration::from_secs(600)));
    assert_eq!(jwt.private_key, Some("/opt/bitnami/etcd/certs/token/jwt-token.pem".into()));
    assert_eq!(jwt.public_key, None);
}

#[test]
fn tokens_are_as_asked_or_not_at_all() {
    let auth = |line: &str| config(line, &[]).expect(line).auth;
    let plain = auth("");
    assert_eq!((plain.token, plain.bcrypt_cost, plain.simple_token_ttl.as_secs()), (TokenKind::Simple, 10, 300));
    let other = auth("--auth-token simple --bcrypt-cost 4 --auth-token-ttl 60");
    assert_eq!((other.token, other.bcrypt_cost, other.simple_token_ttl.as_secs()), (TokenKind::Simple, 4, 60));
    assert_eq!(auth("--bcrypt-cost 99").bcrypt_cost, 10);
    assert_eq!(auth("--auth-token-ttl 0").simple_token_ttl.as_secs(), 300);
    let signed = "--auth-token jwt,sign-method=RS256,priv-key=/x";
    assert_eq!(auth(&format!("{signed},pub-key=,ttl=")).token, auth(signed).token);
    for (line, why) in [
        ("--auth-token paseto", "unknown token type"),
        ("--auth-token jwt", "sign-method is missing"),
        ("--auth-token jwt,sign-method=RS256", "priv-key=FILE"),
        ("--auth-token jwt,sign-method=RS256,priv-key=/x,ttl=soon", "ttl"),
        ("--auth-token jwt,sign-method=RS256,priv-key=/x,ttl=0", "immediately"),
        ("--auth-token jwt,sign-method=RS256,private=/x", "no option private"),
        ("--auth-token jwt,RS256", "NAME=VALUE"),
    ] {
        assert!(refused(line).contains(why), "{line}: {}", refused(line));
    }
}

#[test]
fn three_replicas_are_named_by_each_of_them() {
    let three = "--data-dir /nowhere --name b --initial-advertise-peer-urls http://b:2380 --initial-cluster a=http://a:2380,b=http://b:2380,c=http://c:2380";
    let names: Vec<String> = config(three, &[]).unwrap().initial_cluster.into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["a", "b", "c"]);
    let text = refused(
        &three.replace("--initial-advertise-peer-urls http://b:2380", "--initial-advertise-peer-urls http://x:2380"),
    );
    assert!(text.contains("--initial-cluster has b=http://b:2380 but missing from"), "{text}");
    let text = refused(&three.replace("--name b", "--name d"));
    assert!(text.contains("couldn't find local name \"d\""), "{text}");
}

#[test]
fn what_asks_for_security_never_runs_without_it() {
    let pair = "--cert-file /c --key-file /k";
    for (line, words) in [
        ("--cert-file=/x", "KeyFile and CertFile must both be present[key: , cert: /x]"),
        ("--key-file=/x", "KeyFile and CertFile must both be present[key: /x, cert: ]"),
        ("--peer-cert-file=/x", "KeyFile and CertFile must both be present[key: , cert: /x]: set --peer-cert-file"),
        ("--peer-cert-allowed-cn=a", "which are not requested: add --peer-client-cert-auth"),
        ("--peer-crl-file=/x", "which are not requested: add --peer-client-cert-auth"),
        (
            "--listen-client-urls https://127.0.0.1:1 --advertise-client-urls https://127.0.0.1:1",
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:1",
        ),
        ("--listen-metrics-urls https://127.0.0.1:1", "must be provided for client url https://127.0.0.1:1"),
        (
            "--listen-peer-urls unixs:///x",
            "TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url",
        ),
        (
            "--client-cert-allowed-cn a --client-cert-allowed-hostname b",
            "AllowedCN and AllowedHostname are mutually exclusive",
        ),
        (&format!("{pair} --client-cert-allowed-hostname a"), "which are not requested: add --client-cert-auth"),
        (&format!("{pair} --client-crl-file /x"), "which are not requested: add --client-cert-auth"),
        (
            "--tls-min-version TLS1.3 --tls-max-version TLS1.2",
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            "--tls-min-version TLS1.3 --cipher-suites TLS_AES_128_GCM_SHA256",
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        ("--cipher-suites TLS_AES", "unexpected TLS cipher suite \"TLS_AES\""),
        ("--discovery-srv example.invalid", "error querying DNS SRV records for --discovery-srv example.invalid"),
        (
            "--discovery-srv x --initial-cluster default=http://localhost:2380",
            "multiple discovery or bootstrap flags are set",
        ),
        ("--discovery http://x", "not supported"),
        ("--proxy on", "not supported"),
    ] {
        let text = refused(&format!("--data-dir /nowhere {line}"));
        assert!(text.contains(words), "{line}: {text}");
    }
    for line in ["--cert-file=", "--client-cert-auth=false", "--auto-tls=0", "--proxy off", "--discovery="] {
        assert!(config(&format!("--data-dir /nowhere {line}"), &[]).is_ok(), "{line}");
    }
    let tls = file("client-transport-security:\n  cert-file: /x\n").unwrap_err();
    assert!(tls.contains("KeyFile and CertFile must both be present[key: , cert: /x]"), "{tls}");
}

#[test]
fn flags_of_tls_reach_the_member() {
    let line = "--data-dir /nowhere --cert-file /c --key-file /k --trusted-ca-file /ca --client-crl-file /crl \
                --client-cert-allowed-hostname a,b \
                --listen-client-urls https://127.0.0.1:1,http://127.0.0.1:2 --advertise-client-urls https://127.0.0.1:1 \
                --tls-min-version TLS1.2 --tls-max-version TLS1.3 \
                --cipher-suites TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 --self-signed-cert-validity 3";
    let given = config(line, &[("ETCD_CLIENT_CERT_AUTH", "true")]).unwrap();
    let path = |path: &str| Some(std::path::PathBuf::from(path));
    let clients = &given.client_tls;
    assert_eq!((&clients.cert_file, &clients.key_file), (&path("/c"), &path("/k")));
    assert_eq!((&clients.trusted_ca_file, &clients.crl_file), (&path("/ca"), &path("/crl")));
    assert!(clients.client_cert_auth && !clients.auto);
    assert_eq!(clients.allowed_hostnames, ["a", "b"]);
    assert_eq!(given.tls.cipher_suites, ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]);
    assert_eq!((given.tls.min, given.tls.max), (Some(TlsVersion::Tls12), Some(TlsVersion::Tls13)));
    assert_eq!(given.tls.self_signed_cert_validity_years, 3);
    let schemes: Vec<_> = given.listen_client_urls.iter().map(|url| url.tls).collect();
    assert_eq!(schemes, [false, true]);
    let from_file =
        file("client-transport-security: {cert-file: /c, key-file: /k, client-cert-auth: true, crl-file: /r}");
    let clients = from_file.unwrap().client_tls;
    assert_eq!((clients.cert_file, clients.crl_file), (path("/c"), path("/r")));
    assert!(clients.client_cert_auth);
}

#[test]
fn syntax_is_that_of_gos_flags() {
    let usage = |line: &str| match read(line, &[], "") {
        Err(Stop::Usage(message)) => message,
        other => panic!("{line}: {other:?}"),
    };
    let verify = |line: &str| match read(line, &[], "") {
        Err(Stop::Verify(message)) => message,
        other => panic!("{line}: {other:?}"),
    };
    assert_eq!(read("-name=a --name b", &[], "").unwrap().get("name"), Some("b"));
    assert_eq!(read("--pre-vote --name x", &[], "").unwrap().get("pre-vote"), Some("true"));
    assert_eq!(verify("--pre-vote false"), "'false' is not a valid flag");
    assert_eq!(verify("extra"), "'extra' is not a valid flag");
    assert_eq!(verify("-- --name x"), "'--name' is not a valid flag");
    assert_eq!(usage("--=x"), "bad flag syntax: --=x");
    assert_eq!(usage("---x"), "bad flag syntax: ---x");
    assert_eq!(usage("--quota-backend-bytes"), "flag needs an argument: -quota-backend-bytes");
    assert_eq!(usage("--foo=1"), "flag provided but not defined: -foo");
    assert_eq!(usage("-data-dri x"), "flag provided but not defined: -data-dri\nDid you mean --data-dir?");
    assert_eq!(usage("--enable-pprof=maybe"), "invalid boolean value \"maybe\" for -enable-pprof: parse error");
    assert_eq!(usage("--max-snapshots=abc"), "invalid value \"abc\" for flag -max-snapshots: parse error");
    assert_eq!(usage("--heartbeat-interval=-5"), "invalid value \"-5\" for flag -heartbeat-interval: parse error");
    assert_eq!(
        usage("--initial-cluster-state foo"),
        "invalid value \"foo\" for flag -initial-cluster-state: invalid value (one of new, existing)"
    );
    assert_eq!(
        usage("--listen-client-urls foo"),
        "invalid value \"foo\" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: foo"
    );
    assert_eq!(
        usage("--experimental-corrupt-check-time=5"),
        "invalid value \"5\" for flag -experimental-corrupt-check-time: parse error"
    );
    assert_eq!(read("--name x --help", &[], ""), Err(Stop::Help));
    assert_eq!(read("--version", &[], ""), Err(Stop::Version));
}

#[test]
fn other_spellings_that_etcd_starts_on_are_accepted() {
    assert_eq!(read("--log-level INFO", &[], "").unwrap().get("log-level"), Some("info"));
    assert_eq!(read("", &[("ETCD_LOG_LEVEL", "Warn")], "").unwrap().get("log-level"), Some("warn"));
    assert_eq!(read("--log-level=", &[], "").unwrap().get("log-level"), Some("info"));
    assert_eq!(read("--quota-backend-bytes=0x100", &[], "").unwrap().get("quota-backend-bytes"), Some("256"));
}

#[test]
fn variables_yield_to_nothing_and_conflict_with_flags() {
    let conflict = read("--name a", &[("ETCD_NAME", "a")], "");
    assert_eq!(conflict, Err(Stop::Conflict("ETCD_NAME".into())));
    let wrong = read("", &[("ETCD_MAX_SNAPSHOTS", "x")], "");
    assert_eq!(wrong, Err(Stop::Verify("invalid value \"x\" for ETCD_MAX_SNAPSHOTS: parse error".into())));
    assert_eq!(read("", &[("ETCD_NAME", "")], "").unwrap().get("name"), None);
}

#[test]
fn checks_between_flags_speak_as_etcd_does() {
    let own = "--data-dir /nowhere";
    for (line, text) in [
        (
            "--listen-client-urls http://1.2.3.4:1",
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        ("--listen-peer-urls http://foo.bar:2379", "expected IP in URL for binding (http://foo.bar:2379)"),
        ("--advertise-client-urls http://:2379", "unexpected empty host (http://:2379)"),
        (
            "--name yy --initial-cluster xx=http://localhost:2380",
            "couldn't find local name \"yy\" in the initial cluster configuration",
        ),
        (
            "--name yy --initial-cluster yy=http://localhost:2380,xx=http://localhost:2380",
            "initial cluster xx=http://localhost:2380,yy=http://localhost:2380 has duplicate url",
        ),
        (
            "--election-timeout 100",
            "--election-timeout[100ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        ("--election-timeout 100000", "--election-timeout[100000ms] is too long, and should be set less than 50000ms"),
        ("--heartbeat-interval 0", "--heartbeat-interval must be >0 (set to 0ms)"),
        (
            "--auto-compaction-retention 5x",
            "error parsing CompactionRetention: time: unknown unit \"x\" in duration \"5x\"",
        ),
    ] {
        assert_eq!(refused(&format!("{own} {line}")), text, "{line}");
    }
    let differ = refused(&format!("{own} --name yy --initial-cluster yy=http://127.0.0.1:5"));
    assert!(
        differ.starts_with("--initial-cluster has yy=http://127.0.0.1:5 but missing from --initial-advertise-peer-urls=http://localhost:2380"),
        "{differ}"
    );
    // etcd rejects this too: the name `default` keeps the default URL.
    let half = refused(&format!("{own} --initial-advertise-peer-urls http://127.0.0.1:23888"));
    assert!(half.starts_with("--initial-cluster has default=http://localhost:2380 but missing from"), "{half}");
    let resolved = format!(
        "{own} --name a --initial-cluster a=http://localhost:2380 --initial-advertise-peer-urls http://127.0.0.1:2380"
    );
    assert!(config(&resolved, &[]).is_ok());
}

#[test]
fn retention_is_read_as_its_mode_says() {
    let retention =
        |line: &str| config(&format!("--data-dir /nowhere {line}"), &[]).map(|config| config.auto_compaction);
    let hours = |hours: u64| Ok(AutoCompaction::Periodic(Duration::from_secs(hours * 3600)));
    assert_eq!(retention(""), Ok(AutoCompaction::Off));
    assert_eq!(retention("--auto-compaction-retention 2"), hours(2));
    assert_eq!(retention("--auto-compaction-retention 60m"), hours(1));
    assert_eq!(retention("--auto-compaction-mode revision"), Ok(AutoCompaction::Off));
    assert_eq!(
        retention("--auto-compaction-mode revision --auto-compaction-retention 5"),
        Ok(AutoCompaction::Revision(5))
    );
    assert_eq!(retention("--auto-compaction-mode revision --auto-compaction-retention 5h"), Ok(AutoCompaction::Off));
    assert!(retention("--auto-compaction-retention -1").is_err());
}

#[test]
fn a_file_replaces_flags_and_variables() {
    let text = "
name: one
data-dir: /nowhere/one
listen-client-urls: http://127.0.0.1:1,http://127.0.0.1:2
advertise-client-urls: [\"http://h:1\"]
quota-backend-bytes: 4294967296
auto-compaction-mode: revision
auto-compaction-retention: '1000'
enable-grpc-gateway: false
experimental-warning-apply-duration: 200000000
backend-batch-interval: 50ms
log-outputs: [stderr, /tmp/x.log]
cors:
client-transport-security:
  client-cert-auth: false
  cert-file: ''
";
    let variables = [("ETCD_NAME", "two"), ("ETCD_ENABLE_V2", "true")];
    let given = read("--name three --config-file=etcd.yaml", &variables, text).unwrap();
    let ignored = ["--name", "ETCD_NAME", "ETCD_ENABLE_V2"].map(str::to_owned).to_vec();
    assert_eq!(given.notes, [Note::FileOnly(ignored)]);
    let config = settings::config(&given).unwrap();
    assert_eq!((config.name.as_str(), config.listen_client_urls.len()), ("one", 2));
    assert_eq!(config.auto_compaction, AutoCompaction::Revision(1000));
    assert_eq!(config.warning_apply_duration, Duration::from_millis(200));
    assert_eq!(config.backend_batch_interval, Some(Duration::from_millis(50)));
    assert!(!config.enable_grpc_gateway);
    let log = settings::log_config(&given);
    assert_eq!(log.outputs, [Output::Stderr, Output::File("/tmp/x.log".into())]);
    assert_eq!((log.level, log.format), (Level::Info, Format::Json));
    let json = read("", &[("ETCD_CONFIG_FILE", "etcd.yaml")], r#"{"name":"j","snapshot-count":7}"#).unwrap();
    assert_eq!(settings::config(&json).unwrap().snapshot_count, 7);
}

#[test]
fn texts_of_a_file_are_what_stands_there_and_numbers_may_have_quotes() {
    let text = "
name: 00123
data-dir: /nowhere/2024.10
initial-cluster-token: 12e2
initial-cluster: 00123=http://localhost:2380
snapshot-count: '50000'
max-txn-ops: 0x80
quota-backend-bytes: 8_589_934_592
pre-vote: yes
enable-grpc-gateway: 'false'
listen-client-urls: 'http://127.0.0.1:1, http://127.0.0.1:2,'
advertise-client-urls: http://h:1
";
    let config = file(text).unwrap();
    assert_eq!((config.name.as_str(), config.data_dir.to_str()), ("00123", Some("/nowhere/2024.10")));
    assert_eq!((config.initial_cluster_token.as_str(), config.snapshot_count), ("12e2", 50_000));
    assert_eq!((config.max_txn_ops, config.quota_backend_bytes), (128, 8_589_934_592));
    assert!(!config.enable_grpc_gateway && config.listen_client_urls.len() == 2);
    assert_eq!(file("wal-dir: ~\nname: null\ndata-dir: /nowhere/x").unwrap().name, "default");
}

#[test]
fn data_never_goes_where_nobody_meant_it_to_go() {
    for (value, why) in [
        ("\"/data\"", "quotes"),
        ("'/data'", "quotes"),
        ("/data\r", "line break"),
        ("~/etcd", "not expanded"),
        ("$HOME/etcd", "not replaced"),
        ("/data/$(POD_NAME)", "not replaced"),
    ] {
        let Err(Stop::Verify(message)) = read("", &[("ETCD_DATA_DIR", value)], "") else { panic!("{value}") };
        assert!(message.contains("ETCD_DATA_DIR") && message.contains(why), "{message}");
        let Err(Stop::Usage(message)) = read(&format!("--data-dir={value}x"), &[], "") else {
            assert!(value.contains("data") && !value.contains('$'), "{value}");
            continue;
        };
        assert!(message.contains("-data-dir"), "{message}");
    }
    let Err(Stop::Verify(message)) = read("", &[("ETCD_NAME", "\"infra0\"")], "") else { panic!("a name in quotes") };
    assert!(message.contains("ETCD_NAME") && message.contains("quotes"), "{message}");
    assert!(file("data-dir: $HOME/etcd").unwrap_err().contains("key data-dir"));
    assert!(file("peer-transport-security: {cert-file: ~/x.pem}").unwrap_err().contains("not expanded"));
    assert!(read("--log-outputs=stderr,~/etcd.log", &[], "").is_err());
    assert!(read("--data-dir ./~/etcd", &[], "").is_ok(), "a folder that really has this name");
}

#[test]
fn a_leftover_ca_does_not_admit_clients_that_etcd_rejects() {
    let section = "client-transport-security: {cert-file: /c, key-file: /k, client-cert-auth: true, ca-file: /old}\n";
    assert!(read("--config-file etcd.yaml", &[], section).is_ok());
    let refused = read("--config-file etcd.yaml", &[], &format!("{section}trusted-ca-file: /old\n")).err();
    assert!(format!("{refused:?}").contains("etcd ignores the key trusted-ca-file"));
}

#[test]
fn no_key_of_a_file_takes_away_what_a_section_of_tls_requires() {
    let given = |text: &str| read("--config-file etcd.yaml", &[], text);
    let section = "client-transport-security: {client-cert-auth: true}\n";
    let leftovers = "client-cert-auth: false\n";
    for text in [[section, leftovers].concat(), [leftovers, section].concat(), section.to_uppercase()] {
        assert_eq!(given(&text).unwrap().get("client-cert-auth"), Some("true"), "{text}");
    }

    for text in [
        "client-transport-security: {auto-tls: false}\nauto-tls: true",
        "client-transport-security: {allowed-cn: a}\nclient-cert-allowed-cn: b",
        "peer-transport-security: {client-cert-auth: true}\npeer-skip-client-san-verification: true",
    ] {
        assert!(given(text).is_err(), "{text}");
    }
}

#[test]
fn a_file_needs_no_advertised_url_beside_a_listening_one() {
    assert!(file("data-dir: /nowhere\nlisten-client-urls: http://127.0.0.1:1").is_ok());
}

#[test]
fn a_wrong_file_is_named_with_what_is_wrong() {
    let refused = |text: &str| file(text).unwrap_err();
    assert_eq!(refused("data-dirr: x"), "etcd.yaml: unknown key data-dirr; did you mean data-dir?");
    assert_eq!(
        refused("peer-transport-security: {cert-fil: x}"),
        "etcd.yaml: unknown key peer-transport-security.cert-fil; did you mean cert-file?"
    );
    assert_eq!(
        refused("snapshot-count: many"),
        "etcd.yaml: invalid value \"many\" for key snapshot-count: parse error"
    );
    assert!(refused("ClientTLSInfo: {CRLFile: x}").ends_with("did you mean client-transport-security?"));
    assert!(refused("a: b: c").starts_with("etcd.yaml: "));
    assert_eq!(refused("[1]"), "etcd.yaml: the file must be a map of flag names to values");
    let gone = read("--config-file /gone", &[], "").unwrap_err();
    assert!(matches!(gone, Stop::Verify(text) if text.starts_with("open /gone: ")));
}

#[test]
fn the_table_is_sound() {
    let mut names: Vec<_> = flags::all().map(|flag| flag.name).collect();
    let count = names.len();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), count, "a flag stands twice");
    for flag in flags::all() {
        let canonical = flags::find(flag.canonical()).unwrap_or_else(|| panic!("{} leads nowhere", flag.name));
        assert!(!matches!(canonical.meaning, FlagSupport::Older(_)), "{}", flag.name);
        assert_eq!((canonical.kind, canonical.default), (flag.kind, flag.default), "{}", flag.name);
        if let FlagSupport::Gate(name) = flag.meaning {
            let gate = feature_gates::find(name).unwrap_or_else(|| panic!("{} leads nowhere", flag.name));
            assert_eq!(flag.default, gate.default().to_string(), "{name}");
        }
        let computed = flag.default.contains("${");
        let takes_empty =
            flag.default.is_empty() && matches!(flag.kind, Kind::Text | Kind::List | Kind::Urls | Kind::Duration);
        assert!(computed || takes_empty || values::check(flag.kind, flag.default).is_ok(), "{}", flag.name);
    }
}
