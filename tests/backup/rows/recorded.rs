//! What real releases of Milvus have left when they were killed: every revision of their keys, their objects and their
//! queue. `tests/recorded/README.md` says how a recording is made.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::caller::Caller;
use eyrie_tests::files::paths_below;
use eyrie_tests::milvus::{Milvus, Storage, has_woodpecker};
use eyrie_tests::minio::{self, Minio};
use eyrie_tests::peers;
use eyrie_tests::records::append_record;
use eyrie_tests::revisions::{FIRST_COLLECTION, put_revisions};
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};
use serde_json::{Value, json};

use super::woodpecker_peer::WoodpeckerPeer;

/// Its rows are in a subfolder that repeats the path which its local storage had then.
const NESTED_RECORDING: &str = "3.0.0-local";
const RECORDING_SCRIPT: &str = "milvus_recording.py";

/// Milvus 2.6.3 writes a Bloom filter of this size for a clustered segment of 40 rows.
const HUGE_FILTER_LEN: u64 = 81_107_484;
/// The least length that takes as many bytes in a key's value.
const SMALL_FILTER_LEN: u64 = 1 << 21;

/// A store with the keys of a recording, beside its objects and its queue.
pub(super) struct Scene {
    minio: Option<Minio>,
    pub(super) machine: Machine,
}

#[test]
fn milvus_2_5_8_on_rocksmq_and_a_bucket_is_archived_and_restored() -> Result<()> {
    archive_and_restore("2.5.8-rocksmq")
}

#[test]
fn milvus_2_6_3_on_rocksmq_and_a_bucket_is_archived_and_restored() -> Result<()> {
    archive_and_restore("2.6.3-rocksmq")
}

#[test]
fn milvus_2_6_3_on_woodpecker_and_local_storage_is_archived_and_restored() -> Result<()> {
    archive_and_restore("2.6.3-local")
}

#[test]
fn milvus_3_0_0_on_rocksmq_and_a_bucket_is_archived_and_restored() -> Result<()> {
    archive_and_restore("3.0.0-rocksmq")
}

#[test]
fn milvus_3_0_0_on_woodpecker_and_local_storage_is_archived_and_restored() -> Result<()> {
    archive_and_restore(NESTED_RECORDING)
}

#[test]
fn rows_in_an_unexpected_folder_are_restored_to_that_folder() -> Result<()> {
    let scene = Scene::unpack(NESTED_RECORDING, false)?;
    scene.put_revisions("before")?;
    scene.backup("take")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;

    scene.backup("restore --data-dir new --to-bucket ./objects --empty-queue")?;
    let rows = "tmp/.tmp*/milvus/objects/insert_log";
    scene.machine.run(&format!("diff -r objects/{rows} milvus/objects/{rows}")).map(drop)
}

#[test]
fn milvus_3_0_0_with_storage_version_3_is_archived_and_restored() -> Result<()> {
    archive_and_restore("3.0.0-manifests-rocksmq")
}

#[test]
fn a_milvus_whose_manifests_have_no_keys_of_logs_is_archived_and_restored() -> Result<()> {
    archive_and_restore("master-manifests-rocksmq")
}

#[test]
fn a_milvus_after_3_0_gets_the_state_of_its_nodes_and_no_later_summary() -> Result<()> {
    let mut scene = Scene::unpack("master-nodes-rocksmq", true)?;
    for side in ["before", "from"] {
        scene.put_revisions(side)?;
        scene.backup("take")?;
    }
    let list_state = "etcdctl get --prefix --keys-only by-dev/meta/streamingnode-meta/ | grep -c vchannel";
    let state = scene.machine.run(list_state)?;

    let later = "objects/walsummary/by-dev-rootcoord-dml_0/manifest/00000000000000000009";
    scene.machine.run(&format!("mkdir -p $(dirname {later}) && echo later > {later}"))?;
    let targets = "--data-dir new --to-bucket ./objects --into-existing --to-queue rocksmq:///var/lib/rebuilt";
    let report = scene.machine.run_to_code(&format!("eyrie restore {targets}"), 3)?;
    ensure!(report.contains("UNKNOWN") && !scene.machine.path(later).exists(), "{report}");

    scene.machine.store = None;
    scene.machine.start_store("eyrie serve --data-dir new")?;
    assert_eq!(scene.machine.run(list_state)?, state);
    Ok(())
}

#[test]
fn the_woodpecker_of_a_later_2_6_is_refused_for_an_earlier_2_6() -> Result<()> {
    let scene = Scene::unpack(NESTED_RECORDING, true)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.machine.run("etcdctl del --prefix by-dev/meta/session/ && etcdctl put by-dev/meta/session/version 2.6.26")?;
    scene.machine.run("cd milvus/objects && cp -r tmp/.tmp*/milvus/objects/* . && rm -r tmp")?;
    scene.backup("take")?;

    let restore = "eyrie restore --config eyrie.yaml --data-dir new --to-bucket ./objects --dry-run --for-milvus";
    let (is_ok, said) = scene.machine.try_run(&format!("{restore} 2.6.15"))?;
    ensure!(!is_ok, "{said}");
    assert_says!(said, "woodpecker_is_later", "2.6.15", "2.6.26");
    let (_, said) = scene.machine.try_run(&format!("{restore} 2.6.26"))?;
    ensure!(!says!(said, "woodpecker_is_later", "2.6.26", "2.6.26"), "{said}");
    Ok(())
}

#[test]
fn a_snapshot_of_milvus_and_its_long_texts_move_to_another_root() -> Result<()> {
    let mut scene = Scene::unpack("3.0.0-manifests-rocksmq", true)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;

    scene.create_bucket("other")?;
    let targets = "--to-bucket s3://other --to-bucket-root moved --to-queue rocksmq:///var/lib/rebuilt";
    let report = scene.backup(&format!("restore --data-dir new {targets}"))?;
    ensure!(!says!(report, "snapshot_is_named", "default.birds"), "{report}");

    let machine = &mut scene.machine;
    machine.run("eyrie mirror s3://other/moved copy")?;
    machine.run("for texts in copy/insert_log/*/*/lobs; do diff -r $texts milvus/bucket/files/${texts#copy}; done")?;
    machine.run("grep -rq moved/insert_log copy/snapshots && ! grep -rq files/ copy/snapshots")?;

    machine.store = None;
    machine.start_store("eyrie serve --data-dir new")?;
    let keys = "etcdctl get --prefix by-dev/meta/datacoord-meta/";
    machine.run(&format!("{keys} > keys && grep -q moved/snapshots/ keys && ! grep -q files/insert_log keys")).map(drop)
}

#[test]
fn without_the_row_log_a_dropped_channel_does_not_move_the_clock() -> Result<()> {
    let scene = Scene::unpack("2.6.3-local", false)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;

    let plan = scene.plan("")?;
    ensure!(plan["rpo"]["rows_ms"].as_u64().is_some_and(|rpo_ms| rpo_ms < 3_600_000), "{}", plan["rpo"]);
    Ok(())
}

#[test]
fn absolute_paths_of_local_storage_follow_the_objects_to_another_folder() -> Result<()> {
    let mut scene = Scene::unpack("2.6.3-local", false)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;
    scene.backup("drill")?;

    let machine = &mut scene.machine;
    machine.run("eyrie restore --archive ./archive --data-dir moved --to-bucket /var/lib/elsewhere")?;
    machine.store = None;
    machine.start_store("eyrie serve --data-dir moved")?;
    let paths =
        machine.run("etcdctl get --prefix by-dev/meta/datacoord-meta/s/ | grep -ao '/[-./_0-9a-zA-Z]*/text_log/'")?;
    ensure!(paths.lines().all(|path| path.ends_with("/elsewhere/text_log/")), "{paths}");
    Ok(())
}

#[test]
fn objects_from_s3_are_found_although_the_configuration_names_local_storage() -> Result<()> {
    let scene = Scene::unpack("2.6.3-rocksmq", false)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;

    scene.machine.run("sed -i 's|s3://a-bucket|/var/lib/local|' eyrie.yaml")?;
    scene.backup("restore --data-dir new")?;
    scene
        .machine
        .run("cd local && for kept in insert_log/*/*/*; do diff -r $kept ../milvus/bucket/files/$kept || exit; done")
        .map(drop)
}

#[test]
fn keeping_woodpecker_for_a_bucket_without_its_files_is_warned_of() -> Result<()> {
    let scene = Scene::unpack("2.6.3-local", false)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;

    let report = scene.machine.run_to_code("eyrie restore --data-dir new --to-bucket ./elsewhere --keep-queue", 4)?;
    assert_says!(report, "copy_woodpecker_folder", "wp/");
    Ok(())
}

#[test]
fn an_archive_of_an_earlier_release_that_did_not_know_one_key_is_complete() -> Result<()> {
    let scene = Scene::unpack("2.6.3-rocksmq", false)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;
    let report_unknown = |key: &str| {
        let cause = format!("the metadata is not understood, so objects may be missing: unknown key `{key}`");
        let hole = json!({"from": 1, "to": null, "cause": cause, "objects": [], "count": 1});
        append_record(&scene.machine.path("archive"), json!({ "hole_found": hole }))
    };
    report_unknown("by-dev/meta/idTimestamp")?;

    let restore = "restore -v --data-dir restored --to-bucket ./objects";
    assert_says!(scene.backup(restore)?, "objects_are_intact");
    scene.backup("take")?;
    ensure!(!scene.backup("list")?.contains("idTimestamp"));

    report_unknown("by-dev/meta/other")?;
    ensure!(scene.backup("list").is_err_and(|error| error.to_string().contains("meta/other")));
    Ok(())
}

#[test]
#[ignore = "it needs EYRIE_MILVUS_HOME, and writes to the folder that EYRIE_RECORDINGS names"]
fn record_with_milvus_home() -> Result<()> {
    let folder = std::env::var("EYRIE_RECORDINGS").context("set EYRIE_RECORDINGS to a folder")?;
    record_one(RECORDING_SCRIPT, &format!("{folder}/rocksmq.tar.zst"), Storage::At(minio::PORT, "a-bucket"), &[])?;
    if !has_woodpecker() || peers::has_storage_version_3() {
        return Ok(());
    }
    record_one(RECORDING_SCRIPT, &format!("{folder}/local.tar.zst"), Storage::Folder, &["MQ_TYPE=woodpecker"])
}

#[test]
#[ignore = "it needs EYRIE_MILVUS_HOME, and writes to the folder that EYRIE_RECORDINGS names"]
fn record_imports_with_milvus_home() -> Result<()> {
    let folder = std::env::var("EYRIE_RECORDINGS").context("set EYRIE_RECORDINGS to a folder")?;
    let file = format!("{folder}/imports-rocksmq.tar.zst");
    let storage = Storage::At(minio::PORT, "a-bucket");
    // Otherwise Milvus 3.0.7 and later use the earlier kind of imports in their first 90 seconds.
    record_one("milvus_imports_recording.py", &file, storage, &["DATACOORD_IMPORT_ENABLEIMPORTV3=true"])
}

#[test]
fn the_imports_and_the_snapshot_of_milvus_3_0_8_are_understood_and_moved() -> Result<()> {
    let scene = Scene::unpack("3.0.8-imports-rocksmq", true)?;
    for side in ["before", "from"] {
        scene.put_revisions(side)?;
        scene.backup("take")?;
    }
    ensure!(!scene.backup("ls")?.contains("import_v3"));

    scene.create_bucket("moved")?;
    let report = scene.backup("restore --data-dir new --to-bucket s3://moved --to-bucket-root other --empty-queue")?;
    ensure!(report.contains("Restored and verified") && !report.contains("understand"), "{report}");
    scene.machine.run("eyrie mirror s3://moved moved && find moved/other/snapshots -name '*.avro' | grep .").map(drop)
}

pub(super) fn record_one(script: &str, file: &str, storage: Storage, variables: &[&str]) -> Result<()> {
    let mut machine = Machine::new("unused", "unused")?;
    let minio = Minio::start(&machine.path(""), &machine.place)?;
    machine.environment = minio.environment();
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    // The size of a segment decides that of the Bloom filter of a clustered one.
    let variables = [variables, &["DATACOORD_SEGMENT_MAXSIZE=16"]].concat();
    let milvus = Milvus::start_tuned(&machine.path("milvus"), &machine.place, ENDPOINT, storage, &variables)?;
    if storage != Storage::Folder {
        let rows = Value::from_iter((100..120).map(|key| json!({"id": key, "vector": [key, 1]})));
        machine.run(&format!("mkdir in && echo '{rows}' > in/rows.json && eyrie mirror in s3://a-bucket/in"))?;
    }
    milvus.python(script, &[])?;
    drop(milvus);

    machine.run("timeout 3 etcdctl watch --prefix '' --rev 1 -w json > milvus/revisions.jsonl || test $? = 124")?;
    let parts = if storage == Storage::Folder {
        "--exclude objects/cache objects"
    } else {
        machine.run("eyrie mirror s3://a-bucket milvus/bucket")?;
        "--exclude 'LOG*' --exclude 'OPTIONS*' bucket rocksmq rocksmq_meta_kv"
    };
    machine.run(&format!("tar -C milvus -c revisions.jsonl {parts} | zstd -19 -f -o '{file}'")).map(drop)
}

fn archive_and_restore(name: &str) -> Result<()> {
    let scene = Scene::unpack_and_change(name, true, |_| Ok(()))?;
    scene.put_revisions("before")?;
    scene.backup("take")?;
    scene.put_revisions("from")?;
    let taken = scene.backup("take")?;
    let is_nested = name == NESTED_RECORDING;
    ensure!(taken.matches(&phrase!("warning_prefix")).count() == usize::from(is_nested), "{taken}");
    scene.backup("check --max-row-age 1m")?;

    let history = scene.backup("history -v")?;
    assert_says!(history, "rows_flushed", 40, "clustered");
    assert_says!(history, "rows_compacted", 40, "clustered");
    assert_says!(history, "privilege_group", "reading");
    ensure!(history.lines().all(|line| !says!(line, "rows_dropped") || line.contains("`brief`")), "{history}");

    // ten inserts, five upserts and three deletes
    let plan = scene.plan("--move-queue-aside")?;
    let writes = |name| json!({"collection": name, "inserts": 15, "deletes": 8});
    ensure!(plan["rows"]["collections"] == json!([writes("default.birds"), writes("default.texts")]), "{plan}");
    let warnings = plan["warnings"].as_array().context("warnings")?.iter().filter_map(Value::as_str);
    // Only rows and deletes are searched for in other folders, so a nested text index may be missing.
    let warnings: Vec<&str> = warnings.filter(|text| !(is_nested && says!(text, "milvus_rebuilds_them"))).collect();
    let count = usize::from(is_nested || name.starts_with("2.6"));
    ensure!(warnings.len() == count, "{warnings:?}");
    for warning in warnings {
        if is_nested {
            assert_says!(warning, "indexes_are_left_out", "default.texts");
        } else {
            assert_says!(warning, "replayed_rows_at_risk");
        }
    }

    let exported = scene.backup("export --to exported --name all")?;
    ensure!(!says!(exported, "only_the_writes"), "{exported}");
    assert_says!(exported, "from_row_log");
    scene.backup("drill").map(drop)
}

#[test]
fn only_a_release_that_can_skip_a_flush_gets_that_warning() -> Result<()> {
    for (version, is_affected) in [("2.6.13", true), ("2.6.14", false)] {
        let scene = Scene::unpack("2.6.3-rocksmq", true)?;
        scene.put_revisions("before")?;
        scene.put_revisions("from")?;
        scene.machine.run("etcdctl del --prefix by-dev/meta/session/")?;
        scene.machine.run(&format!("etcdctl put by-dev/meta/session/version {version}"))?;
        scene.backup("take")?;

        let report = scene.backup("restore --metadata-only --data-dir new --to-queue rocksmq:///var/lib/rebuilt")?;
        ensure!(says!(report, "replayed_rows_at_risk") == is_affected, "{version}: {report}");
    }
    Ok(())
}

#[test]
fn heavy_rocksmq_becomes_a_woodpecker_that_its_own_module_reads_at_the_printed_settings() -> Result<()> {
    let mut scene = Scene::unpack("2.6.3-rocksmq", true)?;
    scene.put_revisions("before")?;
    scene.put_revisions("from")?;
    scene.backup("take")?;
    let restore = |name: &str, folder: &str| {
        scene.backup(&format!("restore --metadata-only --data-dir {name} --to-queue woodpecker:///var/lib/{folder}"))
    };

    let report = restore("unused", "elsewhere")?;
    assert_says!(report, "move_or_mount_first");
    let report = restore("new", "milvus/wp/files/wp")?;
    let root = format!("woodpecker.storage.rootPath: {}", scene.machine.path("milvus/wp").display());
    let words = ["woodpecker.storage.type: local", &root];
    assert_says!(report, "new_queue_is_named", r#"{"type":"woodpecker""#);
    ensure!(words.iter().all(|words| report.contains(words)) && !says!(report, "move_first"), "{report}");

    scene.machine.store = None;
    scene.machine.start_store("eyrie serve --data-dir new")?;
    let read_counter = || scene.machine.run("etcdctl get woodpecker/logidgen --print-value-only");
    let last_id: u64 = read_counter()?.trim().parse()?;
    let messages = WoodpeckerPeer::start(&scene.machine, "v0.1.6", true, "by-dev-rootcoord-dml_0")?.read(3)?;
    ensure!(messages.len() == 3, "{messages:?}");

    // a new log does not get the folder of a rebuilt one
    WoodpeckerPeer::start(&scene.machine, "v0.1.6", true, "by-dev-rootcoord-dml_15")?;
    ensure!(read_counter()?.trim().parse::<u64>()? == last_id + 1 && last_id > 1);
    Ok(())
}

impl Scene {
    pub(super) fn unpack(name: &str, has_queue: bool) -> Result<Self> {
        Self::unpack_and_change(name, has_queue, shrink_huge_filter)
    }

    /// `change` gets the folder with the recording, before anything is started.
    fn unpack_and_change(name: &str, has_queue: bool, change: fn(&Path) -> Result<()>) -> Result<Self> {
        let is_local = name.ends_with("local");
        let bucket = if is_local { "/var/lib/milvus/objects" } else { "s3://a-bucket" };
        let mut machine = Machine::new(bucket, "/var/lib/archive")?;
        let recording = source_dir().join("recorded").join(format!("{name}.tar.zst"));
        eyrie_tests::files::unpack(&recording, &machine.path("milvus"))?;
        change(&machine.path("milvus"))?;
        if has_queue {
            name_queue(&machine.path("eyrie.yaml"), &machine.path("milvus"), is_local)?;
        }

        let minio = (!is_local).then(|| Minio::start(&machine.path(""), &machine.place)).transpose()?;
        if let Some(minio) = &minio {
            machine.environment = minio.environment();
            minio.create_bucket("a-bucket")?;
            machine.run("eyrie mirror milvus/bucket s3://a-bucket")?;
        }
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        Ok(Self { minio, machine })
    }

    pub(super) fn create_bucket(&self, name: &str) -> Result<()> {
        self.minio.as_ref().context("the recording has local storage")?.create_bucket(name).map(drop)
    }

    /// `side` is `before` or `from` the creation of the first collection.
    pub(super) fn put_revisions(&self, side: &str) -> Result<()> {
        self.put_revisions_around(side, FIRST_COLLECTION)
    }

    /// The same for the first key with this text.
    pub(super) fn put_revisions_around(&self, side: &str, text: &str) -> Result<()> {
        let lines = std::fs::read_to_string(self.machine.path("milvus/revisions.jsonl"))?;
        put_revisions(&Caller::at(&self.machine.place, ENDPOINT)?, &lines, side, text)
    }

    pub(super) fn backup(&self, line: &str) -> Result<String> {
        self.machine.run(&format!("eyrie backup {line} --config eyrie.yaml"))
    }

    pub(super) fn plan(&self, flags: &str) -> Result<Value> {
        let output = self.backup(&format!("restore --data-dir new --into-existing --dry-run -w json {flags}"))?;
        let plan = output.lines().find(|line| line.contains("\"plan\"")).with_context(|| output.clone())?;
        Ok(serde_json::from_str::<Value>(plan)?["plan"].take())
    }
}

/// Copying and hashing that file would be most of the work of every test. The smaller filter lets every key pass.
fn shrink_huge_filter(recording: &Path) -> Result<()> {
    let is_huge = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() == HUGE_FILTER_LEN);
    let Some(path) = paths_below(recording)?.into_iter().find(is_huge) else { return Ok(()) };

    let filter = json!({"k": 12, "b": [STANDARD.encode([0xff; 64])]});
    let fields = format!(r#""fieldID":100,"max":0,"min":0,"bfType":4,"bf":{filter},"pkType":5,"maxPk":39,"minPk":0"#);
    let padding = " ".repeat(SMALL_FILTER_LEN as usize - fields.len() - "{}".len());
    std::fs::write(path, format!("{{{fields}{padding}}}"))?;

    let [huge, small] = [HUGE_FILTER_LEN, SMALL_FILTER_LEN].map(|len| {
        let mut encoded = Vec::new();
        prost::encoding::encode_varint(len, &mut encoded);
        encoded
    });
    change_values(recording, |_, mut value| {
        while let Some(at) = value.windows(huge.len()).position(|bytes| bytes == huge) {
            value[at..at + huge.len()].copy_from_slice(&small);
        }
        Ok(value)
    })
}

/// Replaces each value in the revisions of an unpacked recording. `change` gets the key and the value.
pub(super) fn change_values(recording: &Path, mut change: impl FnMut(&str, Vec<u8>) -> Result<Vec<u8>>) -> Result<()> {
    let file = recording.join("revisions.jsonl");
    let mut changed = String::new();
    for line in std::fs::read_to_string(&file)?.lines() {
        let mut response: Value = serde_json::from_str(line)?;
        for event in response["Events"].as_array_mut().context("events")? {
            let [Some(key), Some(value)] = ["key", "value"].map(|part| event["kv"][part].as_str()) else { continue };
            let value = change(&String::from_utf8(STANDARD.decode(key)?)?, STANDARD.decode(value)?)?;
            event["kv"]["value"] = STANDARD.encode(value).into();
        }
        changed += &format!("{response}\n");
    }
    Ok(std::fs::write(file, changed)?)
}

fn name_queue(config: &Path, volume: &Path, is_local: bool) -> Result<()> {
    let (kind, folder) = if is_local { ("woodpecker", "objects/wp/files/wp") } else { ("rocksmq", "rocksmq") };
    let setting = format!("milvus: {{queue: {{type: {kind}, path: {}}}, ", volume.join(folder).display());
    Ok(std::fs::write(config, std::fs::read_to_string(config)?.replace("milvus: {", &setting))?)
}
