//! Members of an earlier release and new ones in one cluster, and the way back.
//!
//! `EYRIE_EARLIER` names the program of the earlier release:
//! `EYRIE_EARLIER=/path/to/eyrie cargo nextest run -p eyrie-tests rolling_upgrade:: --run-ignored only`

use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::verdict::Verdict;

/// A new member needs a second for the cluster version, once it is connected.
const PATIENCE: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs the program of an earlier release in EYRIE_EARLIER"]
fn a_cluster_is_upgraded_and_taken_back_one_member_at_a_time() -> Verdict {
    Ok(upgraded()?)
}

fn upgraded() -> Result<()> {
    let earlier = std::env::var_os("EYRIE_EARLIER").context("EYRIE_EARLIER names no program")?;
    let call = |word: &str| vec![earlier.clone(), OsString::from(word)];
    let earlier = Program { name: "eyrie", serve: call("serve"), ctl: call("ctl"), utl: call("utl") };
    let new = Program::under_test()?;
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&earlier, dir.path(), 3, &[])?;
    let mut writes = 0;
    let mut restarted = |cluster: &mut Cluster, member: usize, program: &Program| -> Result<()> {
        let store = &mut cluster.members[member];
        store.setup.program = program.clone();
        store.stop()?;
        *store = store.setup.start()?;
        // Each member writes, and all have it.
        for at in 0..3 {
            writes += 1;
            cluster.etcdctl_ok(at, &["put", "writes", &writes.to_string()])?;
            for other in 0..3 {
                let read = cluster.etcdctl_ok(other, &["get", "writes", "--print-value-only"])?;
                ensure!(read.trim() == writes.to_string(), "member {other} has {read} instead of {writes}");
            }
        }
        Ok(())
    };
    let agreed = |cluster: &Cluster, version: &str| -> Result<()> {
        let version = format!("\"etcdcluster\":\"{version}\"");
        for member in &cluster.members {
            let page = || member.setup.place.get(&format!("http://{}/version", member.endpoint())).unwrap_or_default();
            ensure!(wait_until(PATIENCE, || page().contains(&version)), "{} instead of {version}", page());
        }
        Ok(())
    };

    restarted(&mut cluster, 0, &new)?;
    restarted(&mut cluster, 1, &new)?;
    agreed(&cluster, "3.5.0")?;
    restarted(&mut cluster, 1, &earlier)?;
    restarted(&mut cluster, 1, &new)?;
    agreed(&cluster, "3.5.0")?;
    restarted(&mut cluster, 2, &new)?;
    agreed(&cluster, "3.7.0")?;

    // The earlier release also reads everything that was written since.
    for member in 0..3 {
        restarted(&mut cluster, member, &earlier)?;
    }
    agreed(&cluster, "3.5.0")
}
