//! Configuration tests: v1, v2, environment variables and common files.

use eyrie_milvus_client::Tls;
use eyrie_object_storage::bucket::{BucketUrl, SecretSource};
use eyrie_test_support::{assert_says, phrase};

use super::{ConfigSources, Provider, Read, read};
use crate::Result;

/// A widely copied example from a guide; no release of milvus-backup accepts some of its keys.
const GUIDE: &str = "
milvus:
  address: milvus.example
  port: 19530
  authorization: root:Milvus
minio:
  address: localhost
  port: 9000
  accessKeyID: minioadmin
  secretAccessKey: minioadmin
  bucketName: milvus-bucket
  rootPath: files
backup:
  storageType: minio
  path: /backups
  maxSegmentGroupSize: 2G
";

const SECOND: &str = "
configVersion: v2
milvus:
  user: root
  password: Milvus
  grpc: { address: proxy, port: 19531, tlsMode: mutual, caCertPath: /ca, serverName: m.example, mtlsCertPath: /c, mtlsKeyPath: /k }
  management: { endpoint: 'http://dc:9091/' }
  etcd: { endpoints: [etcd-0:2379, etcd-1:2379], rootPath: by-dev }
  storage:
    provider: s3
    address: s3.us-west-2.amazonaws.com
    port: 443
    region: us-west-2
    useSSL: true
    bucketName: mine
    auth: { type: static, accessKeyID: ak, secretAccessKey: sk, sessionToken: tk }
backup:
  storage: { provider: local, rootPath: /var/lib/milvus-backup }
  concurrency: { collections: 8 }
  pauseGC: false
transfer: { concurrency: 64 }
";

fn given(text: &str, env: &[(&str, &str)], set: &[&str]) -> Result<Read> {
    read(&ConfigSources {
        file: (!text.is_empty()).then(|| ("backup.yaml".into(), text.into())),
        env: env.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect(),
        set: set.iter().map(|s| (*s).into()).collect(),
    })
}

#[test]
fn without_anything_the_defaults_of_upstream_hold() {
    let settings = given("", &[], &[]).unwrap().settings;
    assert_eq!((settings.milvus.address.as_str(), settings.milvus.port), ("localhost", 19530));
    assert_eq!(settings.storage.config.url, BucketUrl::parse("s3://a-bucket").unwrap());
    assert_eq!(settings.storage.config.endpoint.as_deref(), Some("http://localhost:9000"));
    assert_eq!((settings.storage.root.as_str(), settings.backup.root.as_str()), ("files", "backup"));
    assert!(settings.backup.is_one_with(&settings.storage) && settings.pause_gc && settings.milvus.user.is_none());
    assert_eq!(settings.backup.for_milvus("n/binlogs/"), "backup/n/binlogs/");
}

#[test]
fn the_guides_keys_are_understood_and_the_right_ones_named() {
    let read = given(GUIDE, &[], &[]).unwrap();
    assert!(read.first_generation);
    let settings = &read.settings;
    assert_eq!(settings.milvus.user.as_deref(), Some("root"));
    assert_eq!(settings.milvus.password.as_ref().unwrap().reveal(), "Milvus");
    assert_eq!((settings.backup.root.as_str(), settings.backup.bucket_name.as_str()), ("backups", "milvus-bucket"));
    let warnings = read.warnings.join("\n");
    for right in [
        "`milvus.user` and `milvus.password`",
        "`minio.backupStorageType`",
        "`minio.backupRootPath`",
        "no longer has any effect",
    ] {
        assert!(warnings.contains(right), "{right} is not in\n{warnings}");
    }
    assert_eq!(read.warnings.len(), 4, "{warnings}");
}

#[test]
fn each_storage_trusts_its_own_ca_and_the_backup_storage_inherits_one() {
    let find = |set: &[&str]| {
        let read = given("configVersion: v2\nmilvus: {storage: {caCertPath: /milvus}}", &[], set).unwrap();
        assert_eq!(read.warnings, [""; 0]);
        [read.settings.storage, read.settings.backup].map(|side| side.config.ca_file.unwrap().display().to_string())
    };
    assert_eq!(find(&[]), ["/milvus", "/milvus"]);
    assert_eq!(find(&["backup.storage.caCertPath=/backup"]), ["/milvus", "/backup"]);
    assert_eq!(find(&["eyrie.storage.caCertPath=/both"]), ["/milvus", "/both"]);
}

#[test]
fn one_set_may_have_several_keys_and_a_value_may_have_commas() {
    let list = "milvus.password=a,b=c,MILVUS_USER=me,milvus.etcd.endpoints=a:1,b:2,restore.persistence.enabled=true";
    let settings = given("configVersion: v2", &[], &[list]).unwrap().settings;
    assert_eq!((settings.milvus.user.unwrap().as_str(), settings.milvus.password.unwrap().reveal()), ("me", "a,b=c"));
    assert_eq!(settings.etcd.endpoints, ["a:1", "b:2"]);
}

#[test]
fn of_the_persistence_of_restores_only_its_place_and_its_encryption_are_ignored() {
    let file = "configVersion: v2\nrestore: {persistence: {enabled: true, storage: {rootPath: /s, provider: local}}}";
    let warnings = given(file, &[], &["restore.persistence.encryption.key=canary"]).unwrap().warnings;
    assert!(
        warnings.len() == 1 && warnings[0].ends_with(": restore.persistence.storage, restore.persistence.encryption"),
        "{warnings:?}"
    );
}

#[test]
fn the_provider_of_the_backup_storage_has_a_second_name_in_version_1() {
    let read = given("storage: {backupStorageType: local}", &[], &[]).unwrap();
    assert_eq!(read.settings.backup.provider, Provider::Local);
}

#[test]
fn every_key_changes_the_settings_or_is_named_as_ignored() {
    let crossed = given("minio: {crossStorage: true}", &[], &[]).unwrap();
    assert!(!crossed.settings.server_side_copy && crossed.given["transfer.mode"] == "streaming");

    let readers = [include_str!("settings.rs"), include_str!("storage.rs")].concat();
    for key in super::keys::KEYS {
        let in_section = key.name.trim_start_matches("milvus.storage.").trim_start_matches("backup.storage.");
        let is_read = [key.name, in_section].iter().any(|name| readers.contains(&format!("\"{name}\"")));
        let read = given("configVersion: v2", &[], &[&format!("{}=7", key.name)]);
        let is_named = read.is_ok_and(|read| read.warnings.iter().any(|warning| warning.contains(key.name)));
        assert_ne!(is_read, is_named, "{}", key.name);
    }
}

#[test]
fn the_second_generation_is_read_whole() {
    let read = given(SECOND, &[], &[]).unwrap();
    assert!(!read.first_generation && read.warnings.is_empty(), "{:?}", read.warnings);
    let settings = read.settings;
    assert_eq!(settings.milvus.tls, Tls::Mutual);
    assert_eq!(settings.milvus.identity, Some(("/c".into(), "/k".into())));
    assert_eq!(settings.milvus.server_name.as_deref(), Some("m.example"));
    assert_eq!(
        (settings.milvus.rest.as_str(), settings.milvus.management.as_str()),
        ("https://proxy:19531", "http://dc:9091")
    );
    assert_eq!(settings.storage.config.endpoint, None, "the cloud's own address follows from the region");
    assert_eq!(settings.storage.config.region.as_deref(), Some("us-west-2"));
    assert_eq!(settings.backup.provider, Provider::Local);
    assert_eq!(settings.backup.config.url, BucketUrl::File("/var/lib/milvus-backup".into()));
    assert!(!settings.pause_gc && !settings.backup.is_one_with(&settings.storage));
    assert_eq!((settings.concurrency.backup_collections, settings.concurrency.copies), (8, 64));
}

#[test]
fn set_goes_before_the_environment_and_that_before_the_file() {
    let env = [("MILVUS_ADDRESS", "of-env"), ("MINIO_BUCKET_NAME", "of-env")];
    let settings = given(GUIDE, &env, &["milvus.address=of-set"]).unwrap().settings;
    assert_eq!((settings.milvus.address.as_str(), settings.storage.bucket_name.as_str()), ("of-set", "of-env"));
    let settings = given(SECOND, &env, &["MILVUS_ADDRESS=as-variable"]).unwrap().settings;
    assert_eq!(settings.milvus.address, "as-variable", "--set takes names of variables too");
    assert_eq!(settings.storage.bucket_name, "mine", "the second generation reads secrets alone from the environment");
    let read = given(GUIDE, &[("MILVUS_PORT", "tcp://10.0.0.1:19530")], &[]).unwrap();
    assert_eq!(read.settings.milvus.port, 19530);
    assert!(read.warnings.iter().any(|w| w.contains("Kubernetes")), "{:?}", read.warnings);
}

#[test]
fn what_cannot_be_right_says_where_it_stands() {
    let why = |text: &str, set: &[&str]| given(text, &[], set).unwrap_err().to_string();
    assert_says!(why("milvus: { port: many }", &[]), "setting_in_file", "milvus.port", "backup.yaml");
    assert!(why("", &["milvus.prot=1"]).contains("--set milvus.prot"));
    assert!(why("", &["nothing"]).contains("KEY=VALUE"));
    assert!(why("minio: { storageType: floppy }", &[]).contains("floppy"));
    assert_says!(why("configVersion: v3", &[]), "known_versions", "v1", "v2");
    assert!(why("milvus: [", &[]).contains("backup.yaml"));
    assert_says!(why("backup: { parallelism: { copydata: 0 } }", &[]), "minimum", 1);
    let read = given("minio: { bucketname: b, buketName: c, region: d }", &[], &[]).unwrap();
    assert_eq!(read.settings.storage.bucket_name, "b", "names of keys don't depend on case");
    assert!(read.warnings[0].contains("buketName"), "{:?}", read.warnings);
}

#[test]
fn texts_are_what_stands_there_and_numbers_may_have_quotes() {
    let text = "minio: { port: \"9001\", useSSL: \"true\", accessKeyID: 00123, secretAccessKey: 7677e04, bucketName: 2024.10, \
                rootPath: 12e2, backupBucketName: 0x1F }\nmilvus: { user: yes, password: 1_0 }";
    let read = given(text, &[], &[]).unwrap();
    assert!(read.warnings.is_empty(), "{:?}", read.warnings);
    let settings = read.settings;
    assert_eq!(settings.storage.config.endpoint.as_deref(), Some("https://localhost:9001"));
    let secret = |source: &Option<SecretSource>| source.as_ref().unwrap().resolve().unwrap().reveal().to_owned();
    assert_eq!(secret(&settings.storage.config.access_key), "00123");
    assert_eq!(secret(&settings.storage.config.secret_key), "7677e04");
    assert_eq!((settings.storage.bucket_name.as_str(), settings.storage.root.as_str()), ("2024.10", "12e2"));
    assert_eq!(settings.backup.bucket_name, "0x1F");
    assert_eq!(settings.milvus.user.as_deref(), Some("yes"));
    assert_eq!(settings.milvus.password.unwrap().reveal(), "1_0");
}

#[test]
fn null_is_nothing_but_a_name_or_password_where_only_that_can_be_meant() {
    let nothing = given("milvus: { user: null, password: ~ }\nminio: { region: null, token: ~ }", &[], &[]).unwrap();
    assert!(nothing.settings.milvus.user.is_none() && nothing.settings.storage.config.region.is_none());
    assert!(nothing.warnings.is_empty(), "{:?}", nothing.warnings);
    let text = given("milvus: { user: root, password: null }\nminio: { bucketName: null }", &[], &[]).unwrap();
    assert_eq!(text.settings.milvus.password.unwrap().reveal(), "null");
    assert_eq!(text.settings.storage.bucket_name, "null");
    assert_eq!(text.warnings.len(), 2, "{:?}", text.warnings);
}

#[test]
fn each_cloud_is_asked_for_its_own_identity_or_none() {
    let storage = |text: &str| given(text, &[], &[]).map(|read| read.settings.storage);
    for text in [
        "minio: { storageType: gcp, useIAM: true, address: storage.googleapis.com, port: 443, useSSL: true, bucketName: b }",
        "minio: { cloudProvider: gcp, useIAM: 'true', bucketName: b, gcpCredentialJSON: /path/to/key }",
        "configVersion: v2\nmilvus: { storage: { provider: gcp, bucketName: b, auth: { type: iam } } }",
        "configVersion: v2\nmilvus: { storage: { provider: gcpnative, bucketName: b, auth: { type: default } } }",
    ] {
        let storage = storage(text).unwrap();
        assert_eq!(storage.config.url, BucketUrl::parse("gs://b").unwrap(), "{text}");
        assert_eq!((&storage.config.endpoint, &storage.config.secret_key), (&None, &None), "{text}");
    }
    for provider in ["ali", "aliyun", "tc", "hwc"] {
        let why = storage(&format!("minio: {{ storageType: {provider}, useIAM: true }}")).unwrap_err().to_string();
        assert_says!(why, "setting_in_file", "minio.useIAM", "backup.yaml");
        assert_says!(why, "use_keys", "secretAccessKey");
        let keys = storage(&format!(
            "minio: {{ storageType: {provider}, useIAM: false, accessKeyID: a, secretAccessKey: b }}"
        ));
        assert!(keys.unwrap().config.access_key.is_some());
    }
    let by_variable = given("minio: { storageType: hwc }", &[("MINIO_USE_IAM", "true")], &[]).unwrap_err();
    assert!(by_variable.what().starts_with(&phrase!("variable_is_named", "MINIO_USE_IAM")), "{by_variable}");
    let azure = storage("minio: { storageType: azure, useIAM: true, accessKeyID: account }").unwrap();
    assert!(azure.config.access_key.is_some() && azure.config.secret_key.is_none());
    let own = "minio: { storageType: aws, useIAM: true, backupStorageType: ali, backupAccessKeyID: a, backupSecretAccessKey: b }";
    assert!(given(own, &[], &[]).unwrap().settings.backup.config.access_key.is_some());
    let emulator = "minio: { storageType: gcpnative, address: 127.0.0.1, port: 4443, bucketName: b }";
    assert_eq!(storage(emulator).unwrap().config.endpoint.as_deref(), Some("http://127.0.0.1:4443"));
}

#[test]
fn values_that_would_lead_elsewhere_are_refused() {
    let why = |text: &str, env: &[(&str, &str)]| given(text, env, &[]).unwrap_err().to_string();
    assert_says!(why("", &[("MINIO_BUCKET_NAME", "\"mine\"")]), "value_has_quotes", "MINIO_BUCKET_NAME");
    assert_says!(why("", &[("MILVUS_ADDRESS", "host\r")]), "value_has_line_break");
    assert_says!(why("minio: { storageType: local, rootPath: ~/milvus }", &[]), "path_is_not_expanded");
    assert_says!(why("eyrie: { identity: $HOME/key }", &[]), "setting_in_file", "eyrie.identity", "backup.yaml");
    assert_says!(why("minio: { useSSL: maybe }", &[]), "not_a_boolean");
    let settings = given("milvus: { address: '::1' }\nminio: { address: 'fd00::1' }", &[], &[]).unwrap().settings;
    assert_eq!(settings.milvus.rest, "http://[::1]:19530");
    assert_eq!(settings.storage.config.endpoint.as_deref(), Some("http://[fd00::1]:9000"));
}

#[test]
fn our_own_section_is_read_in_both_generations() {
    let key = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let own = format!("eyrie: {{ rateLimitMiB: 20, requestsPerSecond: 50, recipients: [{key}], identity: /k }}");
    for first in [GUIDE, SECOND] {
        let plain = given(first, &[], &[]).unwrap();
        assert_eq!((plain.settings.bytes_per_sec, plain.settings.recipients.len()), (None, 0));
        let read = given(&format!("{first}\n{own}"), &[], &[]).unwrap();
        assert_eq!(read.warnings, plain.warnings);
        assert_eq!((read.settings.bytes_per_sec, read.settings.requests_per_sec), (Some(20 << 20), Some(50)));
        assert_eq!(read.settings.recipients().unwrap().texts(), [key]);
        assert!(read.settings.identity.is_some());
    }
    let why = |set: &str| given("", &[], &[set]).unwrap_err().to_string();
    assert_says!(why("eyrie.rateLimitMiB=0"), "omit_the_key");
    assert!(why("eyrie.recipients=age1nobody").contains("age1nobody"));
    let secret = why("eyrie.recipients=AGE-SECRET-KEY-1CANARY");
    assert!(!secret.contains("CANARY"), "{secret}");
    assert_says!(secret, "private_key_is_refused");
}

#[test]
fn secrets_do_not_show() {
    let settings = given(GUIDE, &[("MINIO_SECRET_KEY", "canary-1")], &["milvus.password=canary-2"]).unwrap().settings;
    let shown = format!("{settings:?}");
    assert!(!shown.contains("canary"), "{shown}");
}

/// Any value in a file or `--set` is accepted or rejected with an error, without a panic.
#[test]
fn odd_values_and_cut_files_are_answered() {
    const ODD: [&str; 20] = [
        "",
        " ",
        "-1",
        "0",
        "1e99",
        "99999999999999999999",
        "true",
        "null",
        "[]",
        "{}",
        "[1, 2]",
        "{a: b}",
        "!file x",
        "ü",
        "..",
        "/",
        "a/../../b",
        "http://[::",
        "x\0y",
        "'",
    ];
    for key in super::keys::KEYS {
        for odd in ODD {
            let _ = given("", &[], &[&format!("{}={odd}", key.name)]);
            let mut yaml = format!("configVersion: v2\n{}: {odd}\n", key.name);
            let _ = given(&yaml, &[], &[]);
            yaml = key.name.split('.').rev().fold(odd.to_owned(), |inner, part| format!("{{ {part}: {inner} }}"));
            let _ = given(&yaml, &[], &[]);
        }
    }
    for text in [GUIDE, SECOND] {
        for end in (0..=text.len()).filter(|end| text.is_char_boundary(*end)) {
            let _ = given(&text[..end], &[], &[]);
        }
        for place in 0..text.len() {
            let mut bytes = text.as_bytes().to_vec();
            bytes[place] ^= 1 << (place % 7);
            if let Ok(text) = String::from_utf8(bytes) {
                let _ = given(&text, &[], &[]);
            }
        }
    }
    let long = "x".repeat(1 << 20);
    let _ = given(&format!("backup: {{ storage: {{ rootPath: {long} }} }}"), &[], &[]);
    let deep = "[".repeat(100_000);
    assert!(given(&deep, &[], &[]).is_err());
    let deep = "a: {".repeat(10_000);
    assert!(given(&deep, &[], &[]).is_err());
}

/// Local storage with these keys, and backups in this directory. The meaning of the keys is that of milvus-backup's
/// `configs/backup-local-milvus.yaml` (commit f81df44, after 0.5.16).
fn local(storage: &str, backups: &str) -> super::Settings {
    let text = format!(
        "configVersion: v2\nmilvus: {{ storage: {{ provider: local, {storage} }} }}\n\
         backup: {{ storage: {{ rootPath: {backups} }} }}"
    );
    given(&text, &[], &[]).unwrap().settings
}

#[test]
fn files_are_at_root_path_and_milvus_is_given_local_path() {
    let settings = local("rootPath: /srv/volume, localPath: /var/lib/milvus/", "/srv/volume/backups");

    assert_eq!(settings.storage.config.url, BucketUrl::File("/srv/volume".into()));
    assert_eq!(settings.storage.for_milvus("temp/"), "/var/lib/milvus/temp/");
    assert!(settings.backup.is_one_with(&settings.storage));
    assert_eq!(settings.backup.for_milvus("n/"), "/var/lib/milvus/backups/n/");
}

#[test]
fn backups_outside_of_the_volume_are_not_imported_in_place() {
    for backups in ["/backups", "/srv/volume2", "/srv/volume/../backups"] {
        let settings = local("rootPath: /srv/volume, localPath: /var/lib/milvus", backups);
        assert!(!settings.backup.is_one_with(&settings.storage), "{backups}");
    }
}

#[test]
fn one_path_serves_both_this_host_and_milvus() {
    for storage in ["rootPath: /data", "localPath: /data", "rootPath: /data, localPath: /data/"] {
        let settings = local(storage, "/backups");
        assert_eq!(settings.storage.config.url, BucketUrl::File("/data".into()), "{storage}");
        assert!(settings.backup.is_one_with(&settings.storage), "{storage}");
        assert_eq!(settings.backup.for_milvus("n/"), "/backups/n/");
    }
}
