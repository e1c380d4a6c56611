//! Tests with real pods and containers. The scripts in `tests/pods` do the work; its README describes them.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::peers;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::bounded;

const START_LIMIT: Duration = Duration::from_secs(600);
const SCRIPT_LIMIT: Duration = Duration::from_secs(3600);

#[test]
fn a_milvus_in_pods_is_protected_and_recovered() -> Result<()> {
    run_in_cluster("round_trip.py")
}

#[test]
fn the_main_commands_reach_a_milvus_in_pods_from_outside() -> Result<()> {
    run_in_cluster("commands.py")
}

#[test]
fn a_milvus_in_compose_is_protected_and_recovered() -> Result<()> {
    run_beside_compose("round_trip_compose.py")
}

#[test]
#[ignore = "takes many minutes"]
fn init_protects_a_milvus_in_pods() -> Result<()> {
    run_in_cluster("init.py")
}

#[test]
#[ignore = "takes many minutes"]
fn the_store_scales_and_replaces_volumes_without_a_lost_write() -> Result<()> {
    run_in_cluster("membership.py")
}

#[test]
#[ignore = "takes many minutes"]
fn init_protects_a_milvus_in_compose() -> Result<()> {
    run_beside_compose("compose.py")
}

#[test]
#[ignore = "takes many minutes"]
fn recover_restores_a_milvus_on_etcd_in_pods() -> Result<()> {
    run_in_cluster("recover.py")
}

#[test]
#[ignore = "takes many minutes"]
fn recover_restores_a_milvus_on_eyrie_in_pods() -> Result<()> {
    run_in_cluster("recover_eyrie.py")
}

#[test]
#[ignore = "takes many minutes"]
fn recover_restores_into_a_new_namespace() -> Result<()> {
    run_in_cluster("recover_beside.py")
}

#[test]
#[ignore = "takes many minutes"]
fn recover_restores_a_milvus_in_compose() -> Result<()> {
    run_beside_compose("recover_compose.py")
}

#[test]
#[ignore = "takes many minutes"]
fn recover_takes_nothing_unreachable_for_lost_in_pods() -> Result<()> {
    run_in_cluster("unreachable_kubernetes.py")
}

#[test]
#[ignore = "takes many minutes"]
fn recover_takes_nothing_unreachable_for_lost_in_compose() -> Result<()> {
    run_beside_compose("unreachable_compose.py")
}

fn run_in_cluster(script: &str) -> Result<()> {
    let state = tempfile::tempdir()?;
    let mut node = Process::from(cluster(state.path())?.arg("run").arg(&Program::under_test()?.serve[0]).spawn()?);
    let is_ready = || state.path().join("ready").exists();
    wait_until(START_LIMIT, || is_ready() || !matches!(node.try_wait(), Ok(None)));
    if !is_ready() {
        anyhow::bail!("the cluster does not start; its files are kept in {}", state.keep().display());
    }

    run_script(cluster(state.path())?.arg("exec"), script)
}

fn run_beside_compose(script: &str) -> Result<()> {
    let state = tempfile::tempdir()?;
    let mut command = cluster(state.path())?;
    run_script(command.arg("compose").arg(&Program::under_test()?.serve[0]), script)
}

fn run_script(command: &mut Command, script: &str) -> Result<()> {
    let output = bounded(command.args(["python3", "-B"]).arg(source_dir().join("pods").join(script)), SCRIPT_LIMIT)?;
    ensure!(output.status.success(), "{script}: {}", output.status);
    Ok(())
}

fn cluster(state: &Path) -> Result<Command> {
    peers::old_etcd()?;
    peers::milvus()?;
    let programs = peers::pods()?;

    let mut command = Command::new(source_dir().join("pods/cluster"));
    command.env("PODS_STATE", state).env("PODS_PEERS", programs.parent().context("the folder of the peers")?);
    command.env("PODS_MINIO", peers::minio()?).env("EYRIE_HELM", peers::helm()?).stdin(Stdio::null());
    Ok(command)
}
