//! What the end of Eyrie's log shows: whether a later segment is lost, and what was committed.

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::cluster::Cluster;
use eyrie_tests::files::unpack;
use eyrie_tests::load::Rng;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::Setup;

use super::cases::damaged;
use super::damage::{Fault, Image, Part};
use super::model::Model;
use super::{RescueRun, TIMEOUT};

/// The first segment has 4 MiB, so the second of these values begins the next while the first is mostly empty.
const VALUE_LENS: [usize; 2] = [1 << 20, 3 << 20];
const LARGE_REQUESTS: [&str; 1] = ["--max-request-bytes=4000000"];

#[test]
fn lost_segment_that_a_large_write_has_begun_is_noticed() -> Result<()> {
    let (mut image, model) = store_with_two_segments()?;
    let intact = RescueRun::of(std::slice::from_ref(&image), "-w json")?;
    ensure!(intact.check_claims(&model, 0)? == model.keys && !intact.stdout.contains("segment"), "{}", intact.stdout);

    let last = image.names(Part::Log).pop().context("a segment")?;
    image.0.remove(&last);
    let run = RescueRun::of(&[image], "-w json")?;
    run.check_claims(&model, 0)?;
    ensure!(run.code == Some(3) && run.stdout.contains("the segment after it is missing"), "{}", run.stdout);
    Ok(())
}

#[test]
fn log_of_version_0_1_is_never_called_complete() -> Result<()> {
    let dir = tempfile::tempdir()?;
    unpack(&source_dir().join("released/2/files.tar.zst"), dir.path())?;
    let image = damaged(&Image::read(&dir.path().join("released/store"))?, Part::Database, Fault::Empty);

    let run = RescueRun::of(&[image], "-w json")?;
    ensure!(run.code == Some(4) && run.stdout.contains("nothing shows whether a later"), "{}", run.stdout);
    ensure!(run.start()?.etcdctl_ok(&["get", "lasting", "--print-value-only"])?.trim() == "2");
    Ok(())
}

#[test]
fn one_log_of_a_cluster_has_the_last_write_after_a_stop_or_a_pause() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let flags = ["--heartbeat-interval=200", "--election-timeout=2000"];
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &flags)?;
    let leader = cluster.leader()?;
    let stopped = (leader + 1) % 3;
    let running = (leader + 2) % 3;
    let mut model = Model::new();
    model.write(&cluster.members[leader].caller()?, &mut Rng::new(1), 20)?;
    model.put(&cluster.members[leader].caller()?, "last".into(), "at the end".into(), 0)?;
    cluster.agree(&[0, 1, 2])?;
    cluster.members[stopped].stop()?;

    let rescue_log_of = |member: usize| {
        let image = Image::read(&cluster.members[member].setup.data)?;
        RescueRun::of(&[damaged(&image, Part::Database, Fault::Empty)], "-w json")
    };
    let run = rescue_log_of(stopped)?;
    ensure!(run.check_claims(&model, 0)? == model.keys, "{}", run.stdout);

    let has_all = || {
        rescue_log_of(running)
            .and_then(|run| run.report())
            .is_ok_and(|report| report["exactRevision"] == model.revision)
    };
    ensure!(wait_until(TIMEOUT, has_all), "an idle member does not store its commit index");
    Ok(())
}

/// Such a store without its tables.
fn store_with_two_segments() -> Result<(Image, Model)> {
    let dir = tempfile::tempdir()?;
    let setup = Setup::new(&Program::under_test()?, dir.path())?.flags(&LARGE_REQUESTS);
    let model = write_two_segments(&setup)?;
    let image = damaged(&Image::read(&setup.data)?, Part::Database, Fault::Empty);
    ensure!(image.names(Part::Log).len() == 2, "{:?}", image.names(Part::Log));
    Ok((image, model))
}

fn write_two_segments(setup: &Setup) -> Result<Model> {
    let mut store = setup.start()?;
    let mut model = Model::new();
    for len in VALUE_LENS {
        model.put(&store.caller()?, format!("{len} bytes"), vec![1; len], 0)?;
    }
    store.kill9()?;
    Ok(model)
}
