//! `eyrie undo` in a real Milvus, judged by its rows.
//!
//! The long form (`EYRIE_LONG=1`) runs 30 seeds instead of 2. `EYRIE_SEED` chooses them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::load::Rng;
use eyrie_tests::milvus::{Milvus, Storage, has_woodpecker, queue_setting};
use eyrie_tests::place::wait_until;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, Process, Runbook};
use serde_json::{Value, json};

use super::mistakes::press;

/// Seeds that run at the same time, in one Milvus.
const SEEDS_AT_ONCE: usize = 3;
/// Seeds after which Milvus is restarted, compared and replaced.
const SEEDS_PER_MILVUS: usize = 15;
/// After this time without writes, the backup records only one mark in as long a time. The largest valid setting.
const IDLE_AGE: Duration = Duration::from_secs(40);
/// Milvus 2.3.5 loses deletes during a compaction (docs/support.md), so the seeds start and await each one.
const MANUAL_COMPACTION: [&str; 2] =
    ["DATACOORD_COMPACTION_ENABLEAUTOCOMPACTION=false", "DATACOORD_COMPACTION_CHECK_INTERVAL=1"];

/// A Milvus with its store and its backup.
struct Scene {
    milvus: Milvus,
    machine: Machine,
}

#[test]
fn a_real_milvus_has_the_rows_of_a_model_after_undos_beside_writes_and_kills() -> Result<()> {
    let first = Rng::from_env().below(1_000_000);
    let count = if std::env::var_os("EYRIE_LONG").is_some() { 30 } else { 2 };
    let seeds: Vec<String> = (first..first + count).map(|seed| seed.to_string()).collect();

    for seeds in seeds.chunks(SEEDS_PER_MILVUS) {
        let mut scene = Scene::start()?;
        for seeds in seeds.chunks(SEEDS_AT_ONCE) {
            println!("{}", scene.run_seeds("run", seeds)?);
        }
        scene.milvus.kill9()?;
        scene.milvus = start_milvus(&scene.machine)?;
        scene.run_seeds("compare", seeds)?;
    }
    Ok(())
}

#[test]
fn an_undo_in_a_real_milvus_revives_no_row_outside_its_mistake_and_refuses_without_a_write() -> Result<()> {
    let mut scene = Scene::start()?;
    scene.write(json!([
        ["create", "twice", false],
        ["create", "generated", true],
        ["insert", "generated", 0, 1500, 1]
    ]))?;
    scene.write(json!([["create", "birds", false], ["insert", "birds", 0, 100, 1], ["flush", "birds"]]))?;

    keep_flushed_deletes(&scene)
        .and_then(|()| keep_small_requests(&scene))
        .and_then(|()| undo_both_runs_of_a_script(&scene))
        .and_then(|()| restore_repeated_keys_and_widen_the_period(&scene))
        .and_then(|()| give_rows_new_keys_once(&scene))
        .and_then(|()| refuse_unsafe_undos(&mut scene))
        .with_context(|| format!("Milvus's log:\n{}", scene.milvus.session_log()))
}

#[test]
fn heavy_an_operator_undoes_mistakes_in_a_real_milvus_or_learns_why_not() -> Result<()> {
    let mut scene = Scene::start()?;
    scene.write(json!([
        ["create", "birds", false],
        ["create", "generated", true],
        ["insert", "generated", 0, 9000, 1]
    ]))?;
    scene.write(json!([["insert", "birds", 5000, 6000, 1], ["flush", "birds"], ["insert", "birds", 0, 2000, 1]]))?;

    follow_the_runbook(&scene)
        .and_then(|()| press_the_button(&scene))
        .and_then(|()| undo_two_mistakes_beside_an_idle_milvus(&scene))
        .and_then(|()| continue_with_new_keys_after_a_kill(&scene))
        .and_then(|()| refuse_without_every_later_write(&mut scene))
        .with_context(|| format!("Milvus's log:\n{}", scene.milvus.session_log()))
}

fn keep_flushed_deletes(scene: &Scene) -> Result<()> {
    // A flush awaits the checkpoint, so the undo finds these deletes only in binlogs.
    scene.write(json!([["delete", "birds", 0, 10], ["upsert", "birds", 10, 20, 2], ["flush", "birds"]]))?;
    scene.machine.wait_for_backup()?;
    let times =
        scene.write(json!([["time"], ["upsert", "birds", 0, 5, 666], ["delete_keys", "birds", 5, 30], ["time"]]))?;

    scene.machine.run(&format!("eyrie undo --collection birds --from {} --to {} --yes", times[0], times[1]))?;

    let rows = scene.read("birds")?;
    assert_eq!(rows["ranges"], json!([[0, 5, 666], [10, 20, 2], [20, 100, 1]]));
    assert_eq!(rows["count"], 95);
    Ok(())
}

fn keep_small_requests(scene: &Scene) -> Result<()> {
    let times = scene.write(json!([["time"], ["delete", "birds", 40, 50], ["delete", "birds", 50, 59], ["time"]]))?;
    let period = format!("--from {} --to {}", times[0], times[1]);

    scene.machine.run(&format!("eyrie undo --collection birds {period} --min-rows 10 --yes"))?;

    assert_eq!(scene.read("birds")?["ranges"], json!([[0, 5, 666], [10, 20, 2], [20, 50, 1], [59, 100, 1]]));
    Ok(())
}

fn undo_both_runs_of_a_script(scene: &Scene) -> Result<()> {
    let delete = json!(["delete_keys", "birds", 30, 40]);
    let times = scene.write(json!([["time"], delete, ["time"], delete, ["time"]]))?;
    let undo = |from: &str, to: &str| format!("eyrie undo --collection birds --from {from} --to {to} --yes");

    scene.machine.run(&undo(&times[1], &times[2]))?;
    scene.machine.run(&undo(&times[0], &times[1]))?;
    let (is_done, refusal) = scene.machine.try_run(&undo(&times[1], "now"))?;

    ensure!(!is_done, "{refusal}");
    assert_says!(refusal, "mistake_could_return");
    assert_eq!(scene.read("birds")?["ranges"][2], json!([20, 50, 1]));
    Ok(())
}

fn give_rows_new_keys_once(scene: &Scene) -> Result<()> {
    let machine = &scene.machine;
    let old_keys = scene.call(json!([["flush", "generated"], ["read", "generated"]]))?["keys"].take();
    let times = scene.write(json!([["time"], ["delete", "generated", 100, 1500], ["time"]]))?;
    let undo = format!("eyrie undo --collection generated --from {} --to {} --yes", times[0], times[1]);

    let (is_done, refusal) = machine.try_run(&undo)?;
    ensure!(!is_done && refusal.contains("--new-keys"), "{refusal}");
    machine.run(&format!("{undo} --new-keys new-keys.csv"))?;
    // without the map, the rows are recognized by their values
    assert_says!(machine.run(&undo)?, "nothing_changed");

    let rows = scene.read("generated")?;
    assert_eq!((&rows["ranges"], &rows["count"]), (&json!([[0, 1500, 1]]), &json!(1500)));
    let pairs: BTreeSet<String> =
        (100..1500).map(|number| format!("{},{}", old_keys[number], rows["keys"][number])).collect();
    let map = std::fs::read_to_string(machine.path("new-keys.csv"))?;
    ensure!(map.lines().skip(1).map(str::to_owned).collect::<BTreeSet<_>>() == pairs, "the map is wrong");
    Ok(())
}

fn refuse_unsafe_undos(scene: &mut Scene) -> Result<()> {
    let times = scene.write(json!([["time"], ["delete", "birds", 59, 100], ["time"]]))?;
    let undo = format!("eyrie undo --collection birds --from {} --to {}", times[0], times[1]);
    let refuse = |scene: &Scene, flags: &str, cause: &str| -> Result<()> {
        let (is_done, refusal) = scene.machine.try_run(&format!("echo n | {undo} {flags}"))?;
        ensure!(!is_done, "expected `{cause}`: {refusal}");
        assert_says!(refusal, cause);
        Ok(())
    };

    assert_says!(scene.machine.run(&format!("{undo} --dry-run --yes"))?, "nothing_changed");
    refuse(scene, "", "not_confirmed")?;
    refuse(scene, "--of-undo --yes", "journal_is_missing")?;

    scene.write(json!([["import", "birds", scene.machine.path("milvus/objects/import.json"), 60, 70, 4]]))?;
    refuse(scene, "--yes", "import_is_in_the_way")?;

    scene.machine.backup.take().context("the agent")?.stop()?;
    scene.machine.run("sed -i 's/queue: {[^}]*}, //' eyrie.yaml; eyrie backup take")?;
    refuse(scene, "--yes", "queue_was_turned_off")?;

    assert_eq!(scene.call(json!([["count", "birds", 1]]))?["counts"], json!([30]));
    Ok(())
}

fn follow_the_runbook(scene: &Scene) -> Result<()> {
    let machine = &scene.machine;
    let page = Runbook::read("rows-deleted.md")?;
    let times = scene.write(json!([
        ["pause"],
        ["time"],
        ["delete", "birds", 0, 1276],
        ["upsert", "birds", 1500, 1540, 666],
        ["time"],
        ["pause"],
        ["upsert", "birds", 0, 15, 2],
        ["pause"],
        ["insert", "birds", 2000, 2100, 2],
    ]))?;
    machine.poll("the writes are archived", || {
        Ok(says!(machine.run(&page.block("Find the period")?)?, "rows_inserted", 100))
    })?;
    let (_, history) = machine.try_run(&page.block("Find the period")?)?;
    assert_says!(history, "undo_is_advised", 1276, "birds", "eyrie undo");
    page.check_sample("Find the period", &history, machine)?;

    let with_times = |after| {
        Ok::<_, anyhow::Error>(page.block(after)?.replace("10:42:07", &times[0]).replace("10:42:09", &times[1]))
    };
    let plan = machine.run_json(&format!("{} --dry-run -v -w json", with_times("Undo it")?))?["plan"].take();
    assert_eq!(plan["keys"]["written_later"], json!(Vec::from_iter(0..15)));
    assert_eq!(plan["segments_read"], 0, "the flushed segment has other keys: {}", plan["segments"]);
    let (is_done, refusal) = machine.try_run(&format!("echo n | {}", with_times("Undo it")?))?;
    ensure!(!is_done, "{refusal}");
    assert_says!(refusal, "not_confirmed");
    assert_eq!(scene.read("birds")?["count"], 1839);

    let transcript = machine.run(&format!("echo y | {} 2>&1 | grep -v '^[a-z]'", with_times("Undo it")?))?;
    let undone = json!([[0, 15, 2], [15, 2000, 1], [2000, 2100, 2], [5000, 6000, 1]]);
    assert_eq!(scene.read("birds")?["ranges"], undone);
    page.check_sample("Undo it", &transcript, machine)?;
    assert_says!(transcript, "rows_of_period", "1,276", 40);
    assert_says!(transcript, "small_requests_can_be_skipped", "--min-rows 1276");
    assert_says!(transcript, "values_are_back", "1,301");
    assert_says!(transcript, "rows_written_later", 15);
    ensure!(transcript.trim_end().ends_with("--of-undo"), "{transcript}");

    assert_says!(machine.run(&with_times("Undo it")?)?, "nothing_changed");
    let history = machine.run(&page.block("Find the period")?)?;
    assert_says!(history, "rows_upserted", "1,301");
    ensure!(!says!(history, "upserts_of_undo", 13), "{history}");
    assert_says!(history, "during_undo");
    Ok(())
}

fn press_the_button(scene: &Scene) -> Result<()> {
    scene.write(json!([["pause"], ["delete", "birds", 5000, 5250], ["pause"], ["upsert", "birds", 5000, 5010, 3]]))?;
    scene.machine.poll("the write is archived", || {
        Ok(says!(scene.machine.run("eyrie history --kind rows -v")?, "exactly_rows_upserted", 10))
    })?;
    press(&scene.machine, "undo")?;

    let rows = scene.read("birds")?;
    assert_eq!(rows["ranges"], json!([[0, 15, 2], [15, 2000, 1], [2000, 2100, 2], [5000, 5010, 3], [5010, 6000, 1]]));
    assert_eq!(rows["count"], 3100);
    Ok(())
}

fn restore_repeated_keys_and_widen_the_period(scene: &Scene) -> Result<()> {
    let times = scene.write(json!([
        ["insert", "twice", 0, 5, 1],
        ["insert", "twice", 0, 5, 2],
        ["time"],
        ["upsert", "twice", 0, 5, 3],
        ["time"],
        ["delete", "twice", 0, 5],
        ["time"],
    ]))?;

    // Milvus 2.3 does not return all keys from a segment that repeats some, but counts their rows
    for (from, counts) in [(&times[1], [0, 0, 5]), (&times[0], [5, 5, 0])] {
        scene.machine.run(&format!("eyrie undo --collection twice --from {from} --to {} --yes", times[2]))?;
        assert_eq!(scene.call(json!([["count", "twice", 1, 2, 3]]))?["counts"], json!(counts));
    }
    Ok(())
}

fn undo_two_mistakes_beside_an_idle_milvus(scene: &Scene) -> Result<()> {
    let steps = json!([["time"], ["upsert", "birds", 20, 40, 666], ["time"], ["delete", "birds", 30, 50], ["time"]]);
    let rows = scene.read("birds")?;
    let times = scene.write(steps)?;
    let undo = |first: usize, flag| {
        let period = format!("--from {} --to {}", times[first], times[first + 1]);
        scene.machine.run(&format!("eyrie undo --collection birds {period} {flag}"))
    };

    // each plan needs a new mark of the row log
    std::thread::sleep(IDLE_AGE);
    let began = Instant::now();
    for _ in 0..3 {
        undo(1, "--dry-run")?;
    }
    ensure!(began.elapsed() < 2 * IDLE_AGE, "the plans have waited for the marks of an idle backup");

    undo(1, "--yes")?;
    undo(0, "--yes")?;
    assert_eq!(scene.read("birds")?["ranges"], rows["ranges"]);
    Ok(())
}

/// An insert with generated keys cannot be repeated harmlessly.
fn continue_with_new_keys_after_a_kill(scene: &Scene) -> Result<()> {
    let machine = &scene.machine;
    let old_keys = scene.read("generated")?["keys"].take();
    let steps = json!([["flush", "generated"], ["time"], ["delete", "generated", 100, 9000], ["time"]]);
    let times = scene.write(steps)?;
    let undo = format!("eyrie undo --collection generated --from {} --to {} --yes", times[0], times[1]);
    let (is_done, refusal) = machine.try_run(&undo)?;
    ensure!(!is_done && refusal.contains("--new-keys new-keys.csv"), "{refusal}");
    assert_eq!(scene.read("generated")?["count"], 100);

    let undo = format!("{undo} --new-keys new-keys.csv");
    let map = machine.path("new-keys.csv");
    let first = machine.start("undo.log", &undo)?;
    let has_pairs = || std::fs::read_to_string(&map).is_ok_and(|text| text.lines().count() > 1);
    ensure!(wait_until(Duration::from_secs(90), has_pairs), "{}", first.output());
    drop(first);
    // as if the responses had been lost
    std::fs::remove_file(&map)?;
    let report = machine.run(&undo)?;
    assert_says!(report, "values_are_back", "8,900");

    let rows = scene.read("generated")?;
    assert_eq!((&rows["ranges"], &rows["count"]), (&json!([[0, 9000, 1]]), &json!(9000)));
    let pairs: BTreeSet<String> =
        (100..9000).map(|number| format!("{},{}", old_keys[number], rows["keys"][number])).collect();
    ensure!(
        std::fs::read_to_string(&map)?.lines().skip(1).map(str::to_owned).collect::<BTreeSet<_>>() == pairs,
        "the map is wrong"
    );
    assert_says!(machine.run(&undo)?, "nothing_changed");

    let reversal = report.lines().find(|line| line.contains("--of-undo")).context("a command")?;
    // With another state directory, the journal comes from the archive.
    machine.run("sed '/^state/s/eyrie$/other/' eyrie.yaml > other.yaml")?;
    machine.run(&format!("{reversal} --config other.yaml --yes"))?;
    assert_eq!(scene.read("generated")?["count"], 100);
    machine.run(&undo)?;
    assert_eq!(scene.read("generated")?["count"], 9000);
    Ok(())
}

fn refuse_without_every_later_write(scene: &mut Scene) -> Result<()> {
    let times = scene.write(json!([["pause"], ["time"], ["delete", "birds", 100, 200], ["time"]]))?;
    let undo = format!("eyrie undo --collection birds --from {} --to {} --yes", times[0], times[1]);
    let refuse = |scene: &Scene, cause: &str| {
        let (is_done, refusal) = scene.machine.try_run(&undo)?;
        ensure!(!is_done, "{refusal}");
        assert_says!(refusal, cause);
        assert_says!(refusal, "nothing_changed");
        Ok(refusal)
    };
    scene.machine.poll("the delete is archived", || {
        Ok(says!(scene.machine.run("eyrie history --kind rows -v")?, "exactly_rows_deleted", 100))
    })?;

    // both happen while the question waits for its answer
    let ask = |scene: &Scene, name: &str| {
        let command = format!("until [ -e {name} ]; do sleep 0.1; done; sleep 3; echo y");
        let process = scene.machine.start("asked.log", &format!("({command}) | {}", undo.replace(" --yes", "")))?;
        scene.machine.poll("the plan is shown", || Ok(says!(process.output(), "question")))?;
        Ok::<_, anyhow::Error>(process)
    };
    let answer = |scene: &Scene, mut process: Process, name: &str, cause: &str| -> Result<()> {
        std::fs::write(scene.machine.path(name), "")?;
        scene.machine.poll("the undo has ended", || Ok(!process.is_running()))?;
        let output = process.output();
        assert_says!(output, cause);
        assert_says!(output, "nothing_changed");
        Ok(())
    };
    let asked = ask(scene, "stopped")?;
    scene.machine.backup.take().context("the agent")?.stop()?;
    answer(scene, asked, "stopped", "start_the_backup")?;
    scene.machine.backup = Some(scene.machine.start("backup.log", "eyrie agent")?);

    let asked = ask(scene, "imported")?;
    scene.write(json!([["import", "birds", scene.machine.path("milvus/objects/import.json"), 100, 110, 4]]))?;
    answer(scene, asked, "imported", "import_is_in_the_way")?;
    refuse(scene, "import_is_in_the_way")?;
    scene.machine.backup.take().context("the agent")?.stop()?;

    scene.machine.run("cp eyrie.yaml with-queue.yaml; sed -i 's/queue: {[^}]*}, //' eyrie.yaml; eyrie backup take")?;
    let refusal = refuse(scene, "queue_was_turned_off")?;
    let advice = refusal.split('`').find(|text| text.starts_with("eyrie restore")).context("a command")?;
    scene.machine.run(advice)?;

    // the imported rows have another price, and Milvus may not serve them yet
    for (collection, count) in [("birds", 2875), ("birds_before", 2975)] {
        assert_eq!(scene.call(json!([["count", collection, 1]]))?["counts"], json!([count]));
    }
    Ok(())
}

impl Scene {
    fn start() -> Result<Self> {
        let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
        let queue = queue_setting(&machine.path("milvus"));
        machine.add_milvus_settings(&format!("address: '127.0.0.1:19530', queue: {{{queue}}}"))?;
        // the idle age is at most a quarter of the lag limit
        machine.run(&format!("echo 'tail: {{idle-age-ms: {}}}' >> eyrie.yaml", IDLE_AGE.as_millis()))?;
        machine.run(&format!("echo 'agent: {{healthy-lag-secs: {}}}' >> eyrie.yaml", 4 * IDLE_AGE.as_secs()))?;
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        let milvus = start_milvus(&machine)?;

        machine.backup = Some(machine.start("backup.log", "eyrie agent")?);
        machine.poll("the backup is current", || Ok(machine.try_run("eyrie backup check")?.0))?;
        Ok(Self { milvus, machine })
    }

    fn run_seeds(&self, verb: &str, seeds: &[String]) -> Result<String> {
        let folder = self.machine.path("").display().to_string();
        let words: Vec<&str> = [verb, &folder].into_iter().chain(seeds.iter().map(String::as_str)).collect();
        self.milvus.python("milvus_undo.py", &words)
    }

    /// Returns the times that the steps have noted.
    fn write(&self, steps: Value) -> Result<Vec<String>> {
        Ok(serde_json::from_value(self.call(steps)?["times"].take())?)
    }

    fn read(&self, collection: &str) -> Result<Value> {
        self.call(json!([["read", collection]]))
    }

    fn call(&self, steps: Value) -> Result<Value> {
        self.milvus.run_steps(&steps)
    }
}

fn start_milvus(machine: &Machine) -> Result<Milvus> {
    let settings: &[&str] = if has_woodpecker() { &[] } else { &MANUAL_COMPACTION };
    Milvus::start_tuned(&machine.path("milvus"), &machine.place, ENDPOINT, Storage::Folder, settings)
}
