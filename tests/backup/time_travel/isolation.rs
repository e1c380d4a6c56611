//! The past is served neither to production nor to other users.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use eyrie_tests::recorded_milvus;

use super::world::World;

/// Reads one key through the gateway of the store in the variable `EYRIE_ENDPOINT`.
const READ: &str = r#"curl -sf -m 30 $EYRIE_ENDPOINT/v3/kv/range -d '{"key":"AA==","range_end":"AA==","limit":1}'"#;
const AS_STRANGER: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";

fn archive() -> Result<World> {
    let world = World::new("milvus: {bucket: {dir}/objects}")?;
    recorded_milvus::write(&world.store, &world.path("objects"))?;
    world.run("take")?;
    Ok(world)
}

#[test]
fn open_takes_free_ports_and_never_the_address_of_the_source() -> Result<()> {
    let mut world = archive()?;
    let mut all = [world.start("open")?, world.start("open")?];
    for opened in &mut all {
        let event = opened.event("opened")?.to_string();
        ensure!(!event.contains(":2379\"") && !event.contains(":9000\""), "{event}");
    }

    world.store.kill9()?;
    for address in ["127.0.0.1:3379", "0.0.0.0:3379 --allow-other-users"] {
        world.refuses(&format!("open --listen-etcd {address}"), "live Milvus would use the past")?;
    }
    world.refuses("open --listen-etcd 0.0.0.0:0", "--allow-other-users")
}

#[test]
fn heavy_another_user_reads_nothing_from_open_or_a_drill() -> Result<()> {
    let world = archive()?;
    for (flag, is_shared) in [("", false), ("--allow-other-users", true)] {
        let mut opened = world.start(&format!("open {flag}"))?;
        let endpoint = opened.event("opened")?["etcd"].as_str().context("an address")?.to_owned();
        let can_read = |user: &str| {
            let mut shell: Command = world.place.command("sh");
            shell.args(["-c", &format!("{user} {READ}")]).env("EYRIE_ENDPOINT", &endpoint);
            shell.output().map(|output| output.status.success())
        };
        assert_eq!((can_read("")?, can_read(AS_STRANGER)?), (true, is_shared));
    }

    let output = world.command("drill")?.args(["--command", &format!("{READ} && ! {AS_STRANGER} {READ}")]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}
