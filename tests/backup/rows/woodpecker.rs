//! Woodpecker's own Go module writes the log that is archived, and reads the one that a restore has written.

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_test_support::assert_says;
use eyrie_tests::clock::now_ms;
use eyrie_tests::minio::Minio;
use eyrie_tests::runbook::{DATA_DIR, Machine, list_advice};
use eyrie_tests::small_milvus::{self, Message};
use serde_json::{Value, json};

use super::woodpecker_peer::WoodpeckerPeer;

const CHANNEL: &str = "by-dev-rootcoord-dml_0";
const RESTORE: &str = "eyrie restore --config eyrie.yaml --data-dir /var/lib/eyrie-store/data";
/// Milvus's types of messages.
const TICK: &str = "1";
const INSERT: &str = "2";
const BEGIN: &str = "900";
const COMMIT: &str = "901";

/// A store with the keys of one collection, and its queue.
struct Scene {
    minio: Option<Minio>,
    machine: Machine,
    release: &'static str,
    last_time: u64,
}

#[test]
fn heavy_the_log_of_v0_1_6_in_a_bucket_is_archived_and_rebuilt() -> Result<()> {
    write_lose_and_restore("v0.1.6", false)
}

#[test]
fn heavy_the_log_of_v0_1_6_on_a_volume_is_archived_and_rebuilt() -> Result<()> {
    write_lose_and_restore("v0.1.6", true)
}

#[test]
fn heavy_the_log_of_v0_1_29_in_a_bucket_is_archived_and_rebuilt() -> Result<()> {
    write_lose_and_restore("v0.1.29", false)
}

#[test]
fn heavy_the_log_of_v0_1_29_on_a_volume_is_archived_and_rebuilt() -> Result<()> {
    write_lose_and_restore("v0.1.29", true)
}

#[test]
fn heavy_a_log_on_a_volume_is_moved_aside_only_when_its_writer_has_ended() -> Result<()> {
    let (mut scene, mut peer) = Scene::start("v0.1.6", true)?;
    let written = scene.append_inserts(&mut peer, 4)?;
    scene.machine.run("eyrie backup take --config eyrie.yaml")?;
    scene.machine.store = None;
    scene.machine.run(&format!("rm -r {DATA_DIR}"))?;

    let (is_restored, refusal) = scene.machine.try_run(RESTORE)?;
    ensure!(!is_restored, "{refusal}");
    assert_says!(refusal, "queue_is_in_use");

    drop(peer);
    scene.machine.run_expecting(RESTORE, "wp.before-restore-")?;
    scene.start_and_compare(&written, 2).map(drop)
}

#[test]
fn heavy_a_replica_has_the_log_and_members_that_are_restored_one_by_one_get_the_same_keys() -> Result<()> {
    let (mut scene, mut peer) = Scene::start("v0.1.6", false)?;
    let written = scene.append_inserts(&mut peer, 4)?;
    scene.machine.run("eyrie backup take --config eyrie.yaml; eyrie backup copy --config eyrie.yaml --to ./replica")?;
    drop(peer);
    scene.lose_everything()?;

    let digest = || -> Result<Value> {
        let plan = scene.machine.run(&format!("{RESTORE} --dry-run -w json 2>/dev/null"))?;
        Ok(serde_json::from_str::<Value>(plan.lines().last().context("a plan")?)?["plan"]["becomes"].take())
    };
    let first = digest()?;
    ensure!(first.is_object() && digest()? == first, "{first}");

    scene.machine.run(&format!("rm -r archive; {RESTORE} --archive ./replica"))?;
    scene.start_and_compare(&written, 2).map(drop)
}

#[test]
fn heavy_a_restore_of_objects_notices_that_the_log_was_lost_with_the_bucket() -> Result<()> {
    const OBJECTS: &str = "eyrie restore --config eyrie.yaml --objects-only --into-existing";
    let (mut scene, mut peer) = Scene::start("v0.1.6", false)?;
    let written = scene.append_inserts(&mut peer, 4)?;
    scene.machine.run("eyrie backup take --config eyrie.yaml")?;
    drop(peer);
    assert_says!(scene.machine.run(OBJECTS)?, "start_milvus");

    scene.minio.iter().try_for_each(|minio| minio.delete_bucket("a-bucket"))?;
    let report = scene.machine.run(OBJECTS)?;
    assert_says!(report, "keep_milvus_stopped");
    let advice =
        list_advice(&report).find(|part| part.contains("--metadata-only")).context("no command is proposed")?;

    scene.machine.store = None;
    scene.machine.run(&format!("rm -r {DATA_DIR}; {}", advice.replace("NEW", DATA_DIR)))?;
    scene.start_and_compare(&written, 2).map(drop)
}

#[test]
fn heavy_the_row_log_ends_before_its_queue_was_deleted() -> Result<()> {
    let (mut scene, _peer) = Scene::start("v0.1.29", false)?;
    scene.start_backup()?;

    // To the backup, a write whose block is deleted before it is read looks like no write. The older blocks follow later.
    let written_ms = now_ms()?;
    scene.wait_until_protected()?;
    let minio = scene.minio.as_ref().context("a MinIO")?;
    for block in minio.etags("a-bucket")?.keys().filter(|key| key.ends_with(".blk")) {
        minio.request("DELETE", &format!("a-bucket/{block}"), &[])?;
    }

    let read_state = || -> Result<Value> {
        let (_, check) = scene.machine.try_run("eyrie backup check --config eyrie.yaml -w json 2>/dev/null")?;
        Ok(serde_json::from_str::<Value>(&check)?["row_log"].take())
    };
    scene.machine.poll("the loss is noticed", || Ok(read_state()?["gap"].is_object()))?;
    let state = read_state()?;
    ensure!(state["until_ms"].as_u64().is_some_and(|until_ms| until_ms <= written_ms), "{written_ms}: {state}");
    Ok(())
}

#[test]
fn heavy_a_woodpecker_service_whose_servers_do_not_respond_is_not_taken_for_protected() -> Result<()> {
    let (scene, _peer) = Scene::start("v0.1.29", false)?;
    // nothing listens there in the machine's own network
    let quorum = Message::default().number(2, 2).number(4, 2).bytes(5, "127.0.0.1:18080").bytes(5, "127.0.0.1:18081");
    scene.put(&format!("woodpecker/logs/{CHANNEL}/segments/0"), &Message::default().bytes(9, quorum.0).0)?;

    scene.machine.try_run("eyrie backup take --config eyrie.yaml")?;
    let check = scene.machine.run_json("eyrie backup check --config eyrie.yaml -w json")?;
    let cause = check["row_log"]["gap"]["cause"].as_str().unwrap_or_default();
    ensure!(check["row_log"]["until_ms"].is_null(), "{check}");
    assert_says!(cause, "server_is_named", "127.0.0.1:1808");
    Ok(())
}

#[test]
fn heavy_the_sealed_log_for_milvus_3_is_read_by_woodpecker() -> Result<()> {
    let (mut scene, mut peer) = Scene::start("v0.1.29", false)?;
    scene.put("by-dev/meta/session/version", b"3.0.0")?;
    let written = scene.append_inserts(&mut peer, 4)?;
    scene.machine.run("eyrie backup take --config eyrie.yaml")?;
    drop(peer);

    scene.lose_everything()?;
    scene.machine.run(RESTORE)?;
    scene.start_and_compare(&written, 2).map(drop)
}

fn write_lose_and_restore(release: &'static str, is_local: bool) -> Result<()> {
    let (mut scene, mut peer) = Scene::start(release, is_local)?;
    scene.start_backup()?;
    let mut written = scene.append_inserts(&mut peer, 7)?;

    // a crash leaves a transaction without its commit, and a segment without its footer
    for kind in [BEGIN, INSERT] {
        peer.append(&scene.message(kind, Some(1))?)?;
    }
    drop(peer);
    let mut peer = scene.start_peer()?;
    for kind in [BEGIN, INSERT, INSERT, COMMIT] {
        let message = scene.message(kind, Some(2))?;
        peer.append(&message)?;
        written.push(message);
    }
    written.extend(scene.append_inserts(&mut peer, 4)?);

    // the first tick, and the one with which a restore ends the log
    for ticks in [2, 3] {
        scene.wait_until_protected()?;
        drop(peer);
        scene.lose_everything()?;
        assert_says!(scene.machine.run(RESTORE)?, "queue_is_rebuilt");

        peer = scene.start_and_compare(&written, ticks)?;
        scene.start_backup()?;
        written.extend(scene.append_inserts(&mut peer, 4)?);
    }
    Ok(())
}

impl Scene {
    /// The collection's checkpoint is at a tick, the second message of the log.
    fn start(release: &'static str, is_local: bool) -> Result<(Self, WoodpeckerPeer)> {
        let bucket = if is_local { "/var/lib/milvus/objects" } else { "s3://a-bucket" };
        let mut machine = Machine::new(bucket, "/var/lib/archive")?;
        let path =
            if is_local { format!(", path: {}", machine.path("milvus/wp/files/wp").display()) } else { String::new() };
        let config = std::fs::read_to_string(machine.path("eyrie.yaml"))?;
        let config = config.replace("milvus: {", &format!("milvus: {{queue: {{type: woodpecker{path}}}, "));
        std::fs::write(machine.path("eyrie.yaml"), config)?;
        std::fs::create_dir(machine.path("milvus/objects"))?;

        let minio = (!is_local).then(|| Minio::start(&machine.path(""), &machine.place)).transpose()?;
        machine.environment = minio.iter().flat_map(Minio::environment).collect();
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        let mut scene = Self { minio, machine, release, last_time: 0 };

        let mut peer = scene.start_peer()?;
        peer.append(&scene.message(TICK, None)?)?;
        let (segment, entry) = peer.append(&scene.message(TICK, None)?)?;
        let id = Message::default().number(1, segment).number(2, entry);
        let keys = [
            small_milvus::collection(1, "birds"),
            ("root-coord/partitions/1/2".into(), Message::default().number(1, 2).number(4, 1).0),
            (format!("streamingcoord-meta/pchannel/{CHANNEL}"), Message::default().number(3, 3).0),
            (
                format!("datacoord-meta/channel-cp/{CHANNEL}_1v0"),
                Message::default().bytes(2, id.0).number(4, scene.last_time).0,
            ),
        ];
        keys.iter().try_for_each(|(key, value)| scene.put(&format!("by-dev/meta/{key}"), value))?;
        Ok((scene, peer))
    }

    fn put(&self, key: &str, value: &[u8]) -> Result<()> {
        std::fs::write(self.machine.path("value"), value)?;
        self.machine.run(&format!("etcdctl put {key} < value")).map(drop)
    }

    fn start_peer(&self) -> Result<WoodpeckerPeer> {
        WoodpeckerPeer::start(&self.machine, self.release, self.minio.is_none(), CHANNEL)
    }

    fn start_backup(&mut self) -> Result<()> {
        self.machine.backup = Some(self.machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
        self.wait_until_protected()
    }

    fn wait_until_protected(&self) -> Result<()> {
        let since_ms = now_ms()?;
        self.machine.poll("the row log is current", || {
            let check = self.machine.run_json("eyrie backup check --config eyrie.yaml -w json")?;
            Ok(check["row_log"]["until_ms"].as_u64() > Some(since_ms))
        })
    }

    /// The next message of this type. An insert has one row, for the segment 3 of the partition 2.
    fn message(&mut self, kind: &str, transaction: Option<u64>) -> Result<Value> {
        self.last_time = (now_ms()? << 18).max(self.last_time + 1);
        let partition = Message::default().number(1, 2).number(2, 1).bytes(4, Message::default().number(1, 3).0);
        let header = Message::default().number(1, 1).bytes(2, partition.0);

        let mut properties =
            json!({"_v": "1", "_t": kind, "_tt": base_36(self.last_time), "_lcs": "", "_h": STANDARD.encode(header.0)});
        if let Some(id) = transaction {
            properties["_tx"] = STANDARD.encode(Message::default().number(1, id).number(2, 10_000).0).into();
        }
        Ok(
            json!({"properties": properties, "payload": STANDARD.encode(Message::default().number(3, self.last_time).0)}),
        )
    }

    fn append_inserts(&mut self, peer: &mut WoodpeckerPeer, count: usize) -> Result<Vec<Value>> {
        let append = |_| {
            let message = self.message(INSERT, None)?;
            peer.append(&message).map(|_| message)
        };
        (0..count).map(append).collect()
    }

    fn lose_everything(&mut self) -> Result<()> {
        (self.machine.backup, self.machine.store) = (None, None);
        self.minio.iter().try_for_each(|minio| minio.delete_bucket("a-bucket"))?;
        self.machine.run(&format!("rm -rf {DATA_DIR} /var/lib/eyrie /var/lib/milvus/*")).map(drop)
    }

    /// Starts the restored store, and Woodpecker on it. Its log must have these messages, between so many ticks.
    fn start_and_compare(&mut self, written: &[Value], ticks: usize) -> Result<WoodpeckerPeer> {
        self.machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        let mut peer = self.start_peer()?;
        let read = peer.read(written.len() + ticks)?;

        // Milvus continues at this ID after a crash, so it must be one of the new log
        let first = Message::default().number(1, read[0]["segment"].as_u64().context("a segment")?);
        let mut expected = written.to_vec();
        for properties in expected.iter_mut().filter_map(|message| message["properties"].as_object_mut()) {
            properties.remove("_lcs");
            properties.insert("_lc".into(), STANDARD.encode(&first.0).into());
        }

        let writes = read.iter().filter(|message| message["properties"]["_t"] != TICK);
        let writes: Vec<Value> =
            writes.map(|message| json!({"properties": message["properties"], "payload": message["payload"]})).collect();
        ensure!(writes == expected, "{writes:#?}\nis not\n{expected:#?}");
        Ok(peer)
    }
}

fn base_36(number: u64) -> String {
    let digit = char::from_digit((number % 36) as u32, 36).unwrap_or('0');
    if number < 36 { digit.into() } else { format!("{}{digit}", base_36(number / 36)) }
}
