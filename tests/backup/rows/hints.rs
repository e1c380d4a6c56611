//! What the keys of a recorded Milvus 2.6.20 say about its files is a hint, and its indexes can be built again.

use anyhow::{Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::backup::run_concurrently;
use eyrie_tests::load::Rng;
use eyrie_tests::small_milvus::Message;
use prost::Message as _;

use super::broadcasts::{INDEXED_ID, RECORDING};
use super::recorded::{Scene, change_values};

/// Field numbers of counts and sizes: of a log, of a segment, and of an index build.
const HINTS_OF_LOG: [u32; 3] = [1, 5, 7];
const HINTS_OF_SEGMENT: [u32; 2] = [5, 7];
const HINTS_OF_BUILD: [u32; 3] = [4, 14, 19];

/// The logs of one field, still encoded.
#[derive(prost::Message)]
struct FieldLogs {
    #[prost(int64, tag = "1")]
    field: i64,
    #[prost(bytes = "vec", repeated, tag = "2")]
    logs: Vec<Vec<u8>>,
}

#[test]
fn flushed_deletes_and_indexes_in_the_working_directory_are_no_damage() -> Result<()> {
    let scene = Scene::unpack(RECORDING, true)?;
    scene.put_revisions_around("before", "before_changes")?;
    let report = expect_complete(&scene)?;
    assert_says!(report, "indexes_are_missing", "default.indexed");
    assert_says!(report, "milvus_rebuilds");
    scene.backup("export --collection indexed --to ./exports --name one")?;

    ensure!(!read_restored_keys(scene)?.contains("milvus_packed"));
    Ok(())
}

#[test]
fn any_sizes_and_counts_leave_the_backup_complete() -> Result<()> {
    let mut rng = Rng::from_env();
    for _ in 0..if std::env::var_os("EYRIE_LONG").is_some() { 30 } else { 2 } {
        let scene = Scene::unpack(RECORDING, false)?;
        change_values(&scene.machine.path("milvus"), |key, value| change_value(key, value, &mut rng))?;
        scene.put_revisions_around("before", "before_changes")?;
        expect_complete(&scene)?;

        // the second time, and without Milvus's files
        scene.put_revisions_around("from", "before_changes")?;
        scene.backup("take")?;
        scene.machine.run("cd milvus/objects && rm -r delta_log stats_log insert_log")?;
        scene.backup("take")?;
        assert_says!(scene.backup("heal")?, "healed");
    }
    Ok(())
}

#[test]
fn with_an_unknown_field_of_segments_every_file_is_restored_but_nothing_is_called_complete() -> Result<()> {
    let scene = Scene::unpack(RECORDING, false)?;
    change_values(&scene.machine.path("milvus"), |key, value| {
        Ok(if key.contains("/s/") { Message(value).bytes(901, "of a later release").0 } else { value })
    })?;
    scene.put_revisions_around("before", "before_changes")?;
    scene.backup("take")?;

    let (is_fine, check) = scene.machine.try_run("eyrie backup heal --dry-run --config eyrie.yaml")?;
    ensure!(!is_fine && check.contains("field 901"), "{check}");
    let restore = "eyrie backup restore --data-dir new --to-bucket ./objects --empty-queue --config eyrie.yaml";
    let (is_fine, report) = scene.machine.try_run(restore)?;
    ensure!(!is_fine && report.contains("UNKNOWN"), "{report}");
    scene
        .machine
        .run(&format!("diff -r objects/insert_log/{INDEXED_ID} milvus/objects/insert_log/{INDEXED_ID}"))
        .map(drop)
}

#[test]
fn a_log_that_is_cut_off_is_found_whatever_size_is_stated() -> Result<()> {
    run_concurrently(["delta_log", "insert_log", "stats_log"], |folder| {
        let scene = Scene::unpack(RECORDING, false)?;
        scene.put_revisions_around("before", "before_changes")?;
        scene.machine.run(&format!("find milvus/objects/{folder} -type f -exec truncate -s -9 {{}} +"))?;

        scene.machine.try_run("eyrie backup take --shard 1/1 --config eyrie.yaml")?;
        let restore = "restore --data-dir new --metadata-only";
        for command in ["take", "take", "heal --dry-run", restore] {
            let (is_fine, said) = scene.machine.try_run(&format!("eyrie backup {command} --config eyrie.yaml"))?;
            ensure!(!is_fine && said.contains(folder), "{command}: {said}");
        }
        Ok(())
    })
}

#[test]
fn a_log_of_zeros_with_the_stated_size_is_missing_until_it_is_put_back() -> Result<()> {
    let scene = Scene::unpack(RECORDING, false)?;
    scene.put_revisions_around("before", "before_changes")?;
    scene.machine.run("cp -r milvus/objects/stats_log intact")?;
    scene.machine.run("find milvus/objects/stats_log -type f -exec shred --exact --iterations=0 --zero {} +")?;

    for command in ["take", "take", "heal --dry-run", "restore --data-dir new --metadata-only"] {
        let (is_fine, said) = scene.machine.try_run(&format!("eyrie backup {command} --config eyrie.yaml"))?;
        ensure!(!is_fine && said.contains("stats_log"), "{command}: {said}");
    }

    scene.machine.run("cp -rT intact milvus/objects/stats_log")?;
    expect_complete(&scene)?;
    scene.machine.run(&format!("diff -r intact/{INDEXED_ID} all/stats_log/{INDEXED_ID}")).map(drop)
}

#[test]
fn an_index_that_is_cut_off_is_not_restored() -> Result<()> {
    for is_cut in [false, true] {
        let scene = Scene::unpack(RECORDING, false)?;
        scene.put_revisions_around("before", "before_changes")?;
        if is_cut {
            scene.machine.run("find milvus/objects/index_files -type f -exec truncate -s -9 {} +")?;
        }

        expect_complete(&scene)?;
        ensure!(scene.machine.path("objects/index_files").exists() != is_cut);
    }
    Ok(())
}

#[test]
fn an_index_that_the_archive_has_lost_is_built_again() -> Result<()> {
    let scene = Scene::unpack(RECORDING, false)?;
    scene.put_revisions_around("before", "before_changes")?;
    scene.machine.add_milvus_settings("pack-from: 0")?;
    scene.backup("take")?;
    scene.machine.run("rm -r archive/objects/index_files milvus/objects/index_files")?;

    let restore = "restore --data-dir new --to-bucket ./objects";
    let (is_restored, refusal) = scene.machine.try_run(&format!("eyrie backup {restore} --config eyrie.yaml"))?;
    ensure!(!is_restored, "{refusal}");
    assert_says!(refusal, "no_row_is_lost");
    let mut report = String::new();
    for command in eyrie_tests::runbook::list_advice(&refusal).filter(|advice| advice.starts_with("eyrie ")) {
        report = scene.machine.try_run(command)?.1;
    }
    assert_says!(report, "restored_and_verified");
    assert_says!(report, "milvus_rebuilds");
    Ok(())
}

/// Takes a backup. Restores Milvus to `objects`, and also its replaced segments to `all`. Returns the first report.
fn expect_complete(scene: &Scene) -> Result<String> {
    scene.backup("take")?;
    assert_says!(scene.backup("heal --dry-run")?, "nothing_to_heal");
    scene.backup("restore --data-dir checked --metadata-only --empty-queue --dry-run")?;

    let report = scene.backup("restore --data-dir new --to-bucket ./objects --empty-queue")?;
    scene.backup("restore --objects-only --to-bucket ./all")?;
    for folder in [format!("insert_log/{INDEXED_ID}"), format!("delta_log/{INDEXED_ID}/-1")] {
        scene.machine.run(&format!("diff -r all/{folder} milvus/objects/{folder}"))?;
    }
    scene.machine.run(&format!(
        "cd objects && for kept in insert_log/{INDEXED_ID}/*/*; do diff -r $kept ../all/$kept || exit; done"
    ))?;
    Ok(report)
}

/// The keys of the segments in use and of all index builds, after a restore.
fn read_restored_keys(mut scene: Scene) -> Result<String> {
    let read = "for folder in segment-index datacoord-meta/s; do etcdctl get --prefix by-dev/meta/$folder/; done | tr -cd '[:print:]'";
    ensure!(scene.machine.run(read)?.contains("milvus_packed"), "the recording has no packed index");

    scene.machine.store = None;
    scene.machine.start_store("eyrie serve --data-dir new")?;
    scene.machine.run(read)
}

fn change_value(key: &str, value: Vec<u8>, rng: &mut Rng) -> Result<Vec<u8>> {
    let is_in = |folders: &[&str]| folders.iter().any(|folder| key.contains(&format!("/{folder}/")));
    Ok(if is_in(&["binlog", "deltalog", "statslog", "bm25log"]) {
        let FieldLogs { field, logs } = FieldLogs::decode(&value[..])?;
        let logs = logs.into_iter().map(|log| change_fields(log, &HINTS_OF_LOG, rng)).collect();
        FieldLogs { field, logs }.encode_to_vec()
    } else if is_in(&["s"]) {
        change_fields(value, &HINTS_OF_SEGMENT, rng)
    } else if is_in(&["segment-index"]) {
        change_fields(value, &HINTS_OF_BUILD, rng)
    } else {
        value
    })
}

/// Of a repeated number, the last one counts.
fn change_fields(value: Vec<u8>, numbers: &[u32], rng: &mut Rng) -> Vec<u8> {
    let mut message = Message(value);
    for field in numbers {
        message = match rng.below(5) {
            0 => message,
            1 => message.number(*field, 0),
            2 => message.number(*field, u64::MAX),
            3 => message.number(*field, rng.below(1 << 30) << 10),
            _ => message.number(*field, rng.below(5000)),
        };
    }
    message.0
}
