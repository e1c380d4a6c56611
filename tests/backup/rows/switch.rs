//! A recorded Milvus 2.6.20 that switches its queue, and queues that stay silent while it writes.
//!
//! | stage | what Milvus does | unflushed rows at its end |
//! |---|---|---|
//! | 1 | on rocksmq, flushes 10 `birds` | |
//! | 2 | flushes 20 more | 30 `birds` |
//! | 3 | creates `fish` with 5 rows, and switches to Woodpecker | 40 `birds`, 7 `fish` |
//! | 4 | restarts, and switches back | 50 `birds` |

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::source_dir;
use eyrie_tests::caller::Caller;
use eyrie_tests::revisions::put_revisions;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};
use serde_json::{Value, json};

const CHECKPOINTS: [&str; 2] = ["/channel-cp/", "/consume-checkpoint"];
const FIRST_CHANNEL: &str = "by-dev/meta/streamingnode-meta/wal/by-dev-rootcoord-dml_0/consume-checkpoint";

/// A store and a volume that go through the stages. `eyrie.yaml` names rocksmq.
struct Scene {
    machine: Machine,
    /// The last recorded revision that the store has got.
    revision: u64,
}

#[test]
fn a_running_backup_follows_a_switch_and_a_restore_stays_on_the_new_queue() -> Result<()> {
    let mut scene = Scene::archived_at(2)?;
    let archived = scene.count_archived_inserts()?;
    scene.machine.start_backup()?;
    scene.advance_to(3)?;
    scene.machine.poll("the new queue is archived", || Ok(scene.count_archived_inserts()? == archived + 52))?;
    scene.machine.backup.take().context("the backup")?.stop()?;
    scene.backup("take")?;
    scene.check_rows_are_current()?;

    let rows = scene.plan("")?["rows"].take();
    ensure!(rows["queue"].as_str().is_some_and(|queue| queue.starts_with("woodpecker:///")), "{rows}");
    ensure!(list_inserts(&rows) == [40, 7], "{rows}");
    scene.backup("drill").map(drop)
}

#[test]
fn a_backup_that_was_away_for_a_switch_and_the_switch_back_has_each_write_once() -> Result<()> {
    let mut scene = Scene::archived_at(2)?;
    let archived = scene.count_archived_inserts()?;
    scene.advance_to(4)?;
    scene.backup("take")?;
    scene.check_rows_are_current()?;

    ensure!(scene.count_archived_inserts()? == archived + 102);
    let rows = scene.plan("")?["rows"].take();
    ensure!(rows["queue"].as_str().is_some_and(|queue| queue.starts_with("rocksmq:///")), "{rows}");
    ensure!(list_inserts(&rows) == [50], "{rows}");
    Ok(())
}

#[test]
fn checkpoints_that_are_older_than_the_first_message_of_the_new_queue_raise_no_alarm() -> Result<()> {
    let mut scene = Scene::archived_at(2)?;
    scene.copy_files(3, ".")?;
    scene.put_revisions(3, &["/consume-checkpoint"])?;
    scene.backup("take")?;
    scene.check_rows_are_current()
}

#[test]
fn a_first_backup_after_a_switch_reads_the_queue_of_the_checkpoints() -> Result<()> {
    for (stage, inserts) in [(3, &[40, 7][..]), (4, &[50])] {
        let scene = Scene::archived_at(stage)?;
        ensure!(list_inserts(&scene.plan("")?["rows"]) == inserts, "stage {stage}");
    }
    Ok(())
}

#[test]
fn a_point_before_the_switch_is_restored_with_the_type_of_its_new_queue() -> Result<()> {
    let mut scene = Scene::archived_at(2)?;
    let at = format!("--at {}", scene.revision);
    scene.advance_to(3)?;
    scene.backup("take")?;

    ensure!(list_inserts(&scene.plan(&at)?["rows"]) == [30]);
    scene.restore(&format!("{at} --move-queue-aside"))?;
    ensure!(scene.read_values("by-dev/config/mqtype")? == [b"woodpecker"]);
    Ok(())
}

#[test]
fn the_empty_first_id_of_woodpecker_becomes_the_start_of_rocksmq() -> Result<()> {
    let mut scene = Scene::archived_at(3)?;
    let checkpoints = "by-dev/meta/datacoord-meta/channel-cp/";
    // the ID is field 2, after the name of the channel
    let after_name = |value: &Vec<u8>| value[2 + usize::from(value[1])..].to_vec();
    ensure!(scene.read_values(checkpoints)?.iter().any(|value| after_name(value)[0] != 0x12));

    scene.restore("--to-queue rocksmq:///var/lib/other")?;
    let start = [0x12, 8, 0, 0, 0, 0, 0, 0, 0, 0];
    ensure!(scene.read_values(checkpoints)?.iter().all(|value| value.windows(start.len()).any(|field| field == start)));
    ensure!(scene.read_values("by-dev/config/mqtype")? == [b"rocksmq"]);
    Ok(())
}

#[test]
fn check_fails_until_a_queue_that_cannot_be_found_is_named() -> Result<()> {
    let mut scene = Scene::archived_at(2)?;
    let archived = scene.count_archived_inserts()?;
    scene.machine.run("echo 'woodpecker: {storage: {type: future}}' > milvus.yaml")?;
    scene.advance_to(3)?;
    scene.expect_failure("set_new_queue")?;

    scene.machine.run("echo 'rocksmq: {path: /var/lib/milvus/rdb_data}' > milvus.yaml")?;
    scene.machine.run("sed -i 's|type: rocksmq|type: woodpecker|; s|rdb_data|data/wp/files/wp|' eyrie.yaml")?;
    scene.backup("take")?;
    scene.check_rows_are_current()?;
    ensure!(scene.count_archived_inserts()? == archived + 52);
    Ok(())
}

#[test]
fn checkpoints_in_another_queue_without_an_announcement_are_a_gap() -> Result<()> {
    let mut scene = Scene::archived_at(1)?;
    scene.copy_files(3, "data")?;
    scene.put_revisions(3, &[])?;
    scene.machine.try_run("eyrie backup take --config eyrie.yaml")?;

    let (is_ok, report) = scene.machine.try_run("eyrie backup check --config eyrie.yaml")?;
    ensure!(!is_ok, "{report}");
    assert_says!(report, "queue_lost_messages");
    ensure!(list_inserts(&scene.plan("")?["rows"]) == [40, 7]);
    Ok(())
}

#[test]
fn a_silent_queue_is_exposed_by_checkpoints_and_by_flushes_and_its_claims_are_withdrawn() -> Result<()> {
    for (hidden, cause) in [(&[][..], "queue_ends_before_checkpoint"), (&CHECKPOINTS, "flush_of_unseen_writes")] {
        let mut scene = Scene::archived_at(1)?;
        let claimed_ms = scene.read_claim()?;
        scene.copy_files(2, "data")?;
        scene.put_revisions(2, hidden)?;

        // the second run knows it only from the archive
        scene.expect_failure(cause)?;
        scene.expect_failure(cause)?;
        ensure!(scene.read_claim()? < claimed_ms, "{cause}");
        let plan = scene.plan("")?;
        assert_says!(plan["warnings"], cause);

        scene.copy_files(2, "rdb_data")?;
        scene.backup("take")?;
        scene.check_rows_are_current()?;
    }
    Ok(())
}

#[test]
fn an_unreadable_checkpoint_fails_the_check_and_the_messages_are_still_restored() -> Result<()> {
    // no protobuf; and the ID `?`
    for value in [r"\377", r"\012\003\012\001?"] {
        let mut scene = Scene::archived_at(1)?;
        scene.advance_to(2)?;
        scene.machine.run(&format!("printf '{value}' | etcdctl put {FIRST_CHANNEL}"))?;

        scene.expect_failure("old_queue_is_copied")?;
        ensure!(list_inserts(&scene.plan("")?["rows"]) == [30], "{value}");
    }
    Ok(())
}

impl Scene {
    fn archived_at(stage: u8) -> Result<Self> {
        let mut machine = Machine::new("/var/lib/milvus/data", "/var/lib/archive")?;
        let recording = source_dir().join("recorded/2.6.20-switch.tar.zst");
        eyrie_tests::files::unpack(&recording, &machine.path("stages"))?;

        let settings = json!({
            "localStorage": {"path": machine.path("milvus/data")},
            "woodpecker": {"storage": {"type": "local"}},
        });
        std::fs::write(machine.path("milvus.yaml"), settings.to_string())?;
        let queue = json!(machine.path("milvus/rdb_data"));
        let file = json!(machine.path("milvus.yaml"));
        machine.add_milvus_settings(&format!("queue: {{type: rocksmq, path: {queue}}}, settings: {file}"))?;
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;

        let mut scene = Self { machine, revision: 0 };
        scene.advance_to(stage)?;
        scene.backup("take")?;
        Ok(scene)
    }

    fn advance_to(&mut self, stage: u8) -> Result<()> {
        self.copy_files(stage, "data")?;
        self.copy_files(stage, "rdb_data")?;
        self.put_revisions(stage, &[])
    }

    /// Files grow in place, as under a running Milvus.
    fn copy_files(&self, stage: u8, folder: &str) -> Result<()> {
        let copy = "mkdir -p \"../../milvus/${0%/*}\" && dd status=none conv=notrunc if=\"$0\" of=\"../../milvus/$0\"";
        self.machine.run(&format!("cd stages/{stage} && find {folder} -type f -exec sh -c '{copy}' {{}} ';'")).map(drop)
    }

    /// Leaves out the keys that contain one of `hidden`.
    fn put_revisions(&mut self, stage: u8, hidden: &[&str]) -> Result<()> {
        let known = self.revision;
        let mut events = Vec::new();
        for line in std::fs::read_to_string(self.machine.path(&format!("stages/{stage}/revisions.jsonl")))?.lines() {
            for event in serde_json::from_str::<Value>(line)?["Events"].as_array().context("events")? {
                let key = String::from_utf8(decode(&event["kv"]["key"])?)?;
                self.revision = event["kv"]["mod_revision"].as_u64().context("a revision")?;
                if self.revision > known && hidden.iter().all(|part| !key.contains(part)) {
                    events.push(event.clone());
                }
            }
        }

        put_revisions(&Caller::at(&self.machine.place, ENDPOINT)?, &json!({"Events": events}).to_string(), "from", "")
    }

    fn backup(&self, line: &str) -> Result<String> {
        self.machine.run(&format!("eyrie backup {line} --config eyrie.yaml"))
    }

    fn check_rows_are_current(&self) -> Result<()> {
        self.backup("check --max-row-age 1m")?;
        Ok(())
    }

    /// `cause` names a snapshot.
    fn expect_failure(&self, cause: &str) -> Result<()> {
        for command in ["take", "check"] {
            let (is_ok, report) = self.machine.try_run(&format!("eyrie backup {command} --config eyrie.yaml"))?;
            ensure!(!is_ok, "{command}: {report}");
            assert_says!(report, cause);
        }
        Ok(())
    }

    /// The time up to which the archive claims to have all writes.
    fn read_claim(&self) -> Result<u64> {
        let verdict = self.machine.run_json("eyrie backup check --config eyrie.yaml -w json || true")?;
        verdict["row_log"]["until_ms"].as_u64().with_context(|| verdict.to_string())
    }

    /// Sums up the counts in the heads of the row log's files. `history` hides those from before the first snapshot.
    fn count_archived_inserts(&self) -> Result<u64> {
        let mut counts = std::collections::BTreeSet::new();
        for name in self.machine.run("find archive -name '*.rows'")?.lines() {
            let file = std::fs::read(self.machine.path(name))?;
            let len = u32::from_le_bytes(file[12..16].try_into()?);
            counts.extend(file[16..].chunks(48).take(len as usize).map(<[u8]>::to_vec));
        }
        counts.iter().map(|count| Ok(u64::from_le_bytes(count[24..32].try_into()?))).sum()
    }

    /// Plans a restore after the loss of Milvus's volume, so that nothing is rescued from its queues.
    fn plan(&self, flags: &str) -> Result<Value> {
        self.machine.run("mv milvus lost")?;
        let output = self.backup(&format!("restore --data-dir new --dry-run -w json {flags}"))?;
        self.machine.run("rm -rf milvus; mv lost milvus")?;

        let plan = output.lines().find(|line| line.contains("\"plan\"")).with_context(|| output.clone())?;
        Ok(serde_json::from_str::<Value>(plan)?["plan"].take())
    }

    fn restore(&mut self, flags: &str) -> Result<()> {
        self.machine.lose_store()?;
        self.backup(&format!("restore --metadata-only --data-dir new {flags}"))?;
        self.machine.start_store("eyrie serve --data-dir new")
    }

    fn read_values(&self, prefix: &str) -> Result<Vec<Vec<u8>>> {
        let found = self.machine.run_json(&format!("etcdctl get --prefix {prefix} -w json"))?;
        found["kvs"].as_array().context("no such key")?.iter().map(|pair| decode(&pair["value"])).collect()
    }
}

/// The replayed inserts of each collection that has any.
fn list_inserts(rows: &Value) -> Vec<u64> {
    let collections = rows["collections"].as_array().into_iter().flatten();
    collections.filter_map(|collection| collection["inserts"].as_u64()).filter(|count| *count > 0).collect()
}

fn decode(text: &Value) -> Result<Vec<u8>> {
    Ok(STANDARD.decode(text.as_str().context("a text")?)?)
}
