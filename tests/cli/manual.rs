//! The commands of the manual's pages are run from their text, on a machine with a recorded Milvus. Only placeholders are
//! replaced. `runbooks` does the same for the runbooks, and `outputs::advice` checks the flags of all other commands.

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::moto::Moto;
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, Machine, RESTORED, Runbook};

const TAKE: &str = "eyrie backup take --config eyrie.yaml";
const REPLICA: &str = "replicas: [{name: frankfurt, archive: /var/lib/replica}]";

#[test]
fn milvus_moves_from_etcd_to_eyrie_and_back() -> Result<()> {
    let mut machine = start_machine(&Program::upstream()?)?;
    let page = Runbook::read_page("milvus.md")?;
    let pairs = read_pairs(&machine)?;

    let saved = machine.run(&page.block("Save a snapshot, and note")?)?;
    machine.stop()?;
    machine.run(&format!("mv {DATA_DIR} old-etcd"))?;
    machine.run(&page.block("Restore the snapshot into a new one")?)?;
    machine.start_store(&page.block("and start the store")?)?;
    let hash = machine.run("eyrie ctl endpoint hashkv")?;
    let hash = hash.split(", ").nth(1).context("a hash")?.trim();
    assert!(saved.contains(&format!(", {hash}")), "{hash} is not in {saved}");
    let (_, checked) = machine.try_run(&page.block("check that it has registered")?)?;
    let expected = ["by-dev/meta/session/rootcoord", "Milvus 2.3.5 at `by-dev`", "run three members"];
    assert!(expected.iter().all(|words| checked.contains(words)), "{checked}");

    let back = Runbook::read_page("migrate.md")?.block("## Back to etcd")?.replace("EYRIE", "127.0.0.1");
    let (restore, _) = back.split_once("--name …").context("the placeholders")?;
    machine.run(&format!("{restore} --name default"))?;
    machine.stop()?;
    machine.start_store("etcd --data-dir /var/lib/etcd")?;
    assert_eq!(read_pairs(&machine)?, pairs);
    Ok(())
}

#[test]
fn etcd_is_migrated_by_a_snapshot_and_by_adoption() -> Result<()> {
    let mut machine = start_machine(&Program::upstream()?)?;
    let page = Runbook::read_page("migrate.md")?;
    let pairs = read_pairs(&machine)?;

    for words in ["## By a snapshot", "compare the hashes"] {
        machine.run(&page.block(words)?.replace("OLD", "127.0.0.1").replace("HOST", "localhost"))?;
    }
    machine.stop()?;
    machine.start_store("eyrie serve --name m1 --data-dir /var/lib/eyrie")?;
    assert_eq!(read_pairs(&machine)?, pairs);

    machine.stop()?;
    machine.install("systemctl", "")?;
    machine.run(&format!("rm -r /var/lib/eyrie; mv {DATA_DIR} /var/lib/etcd"))?;
    machine.run(&page.block("\n## Into a new directory")?)?;
    machine.start_store("eyrie serve --data-dir /var/lib/eyrie")?;
    assert_eq!(read_pairs(&machine)?, pairs);
    Ok(())
}

#[test]
fn heavy_store_and_backup_of_the_earlier_release_are_upgraded() -> Result<()> {
    let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
    let page = Runbook::read_page("upgrade.md")?;
    machine.replace_eyrie(peers::earlier_eyrie()?)?;
    machine.start_store_with_milvus(&Program::earlier()?)?;
    machine.run(TAKE)?;
    let pairs = read_pairs(&machine)?;

    // A single member is a warning, and not a critical finding.
    machine.run(&page.block("Check the cluster, and save")?.replace("--cluster", "--cluster || [ $? = 1 ]"))?;
    machine.stop()?;
    machine.replace_eyrie(&Program::under_test()?.serve[0])?;
    machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
    assert_eq!(read_pairs(&machine)?, pairs);

    machine.run("etcdctl put after upgrade")?;
    machine.start_backup()?;
    machine.run(&page.block("Check the result")?)?;
    machine.run(&page.block("## Archive formats")?)?;
    machine.run("etcdctl put after migration")?;
    machine.wait_for_backup()?;
    machine.run(&page.block("Check the result")?).map(drop)
}

#[test]
fn a_restore_without_configuration_warns_that_it_uses_the_server_of_the_archive() -> Result<()> {
    let mut machine = start_machine(&Program::under_test()?)?;
    let server = Moto::start(&machine.path(""), &machine.place, 19900)?;
    server.bucket("backups")?;
    machine.environment.extend(server.environment());
    machine.run(&format!("sed -i 's|^archive:.*|archive: s3://backups/milvus|' eyrie.yaml\n{TAKE}"))?;

    let restore = "eyrie restore --archive s3://backups/milvus --data-dir new --to-bucket s3://milvus-new";
    machine.run_expecting(&format!("{restore} --dry-run"), "the archive's server").map(drop)
}

#[test]
fn a_full_quota_is_resolved() -> Result<()> {
    let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
    machine.start_store("eyrie serve --data-dir /var/lib/eyrie --quota-backend-bytes 8000000")?;
    let put = "head -c 500000 /dev/urandom | etcdctl put key";
    machine.poll("the quota is full", || {
        Ok(machine.try_run(&[put; 5].join("\n"))?.1.contains("database space exceeded"))
    })?;

    let revision = machine.run_json("etcdctl get none -w json")?["header"]["revision"].to_string();
    let page = Runbook::read_page("monitoring.md")?;
    machine.run(&page.block("## When the quota is full")?.replace("REVISION", &revision))?;
    machine.run(put).map(drop)
}

#[test]
fn an_archive_is_made_verified_held_expired_and_rebuilt() -> Result<()> {
    let machine = start_machine(&Program::under_test()?)?;
    // One does not end, and one needs a running Milvus.
    let by_hand = Runbook::read_page("backup.md")?.block("## By hand")?;
    let can_run = |line: &&str| !line.contains("backup tail") && !line.contains("--flush");
    machine.run(&by_hand.lines().filter(can_run).collect::<Vec<_>>().join("\n"))?;

    let page = Runbook::read_page("maintenance.md")?;
    machine.run(&page.block("## Verify")?)?;
    machine.run(&for_all_shards(&page.block("### In shards")?)?)?;
    machine.run(&page.block("## Retention")?)?;
    machine.run_expecting(&page.block("## Holds")?, RESTORED)?;

    machine.run("rm -r archive/catalog")?;
    machine.run(&page.block("## A lost catalog")?)?;
    machine.run(&format!("{TAKE}\neyrie backup check --config eyrie.yaml")).map(drop)
}

#[test]
fn a_point_in_time_is_restored_in_shards_and_drilled() -> Result<()> {
    let machine = start_machine(&Program::under_test()?)?;
    machine.run(&for_all_shards("eyrie backup take --shard 1/8\neyrie backup take")?)?;
    let revision = machine.run_json("etcdctl get none -w json")?["header"]["revision"].to_string();

    let restore = Runbook::read_page("restore.md")?.block("## Restore in shards")?.replace("4711", &revision);
    machine.run("rm -r objects; mkdir objects")?;
    machine.run_expecting(&for_all_shards(&restore)?, RESTORED)?;
    machine.run("eyrie backup drill --command 'etcdctl get --prefix by-dev/meta | grep -q collection'")?;
    machine.run_expecting(&format!("eyrie backup ls insert_log/ --at {revision}"), "insert_log/").map(drop)
}

#[test]
fn a_replica_is_made_used_and_repairs_the_archive() -> Result<()> {
    let machine = start_machine(&Program::under_test()?)?;
    let recipient = create_key(&machine, "backup.key")?;
    machine.run(&format!("echo 'recipients: [{recipient}]\n{REPLICA}' >> eyrie.yaml\n{TAKE}"))?;

    let page = Runbook::read_page("replicas.md")?;
    machine.run(&page.block("# Replicas")?.replace("s3://other-region/milvus", "/var/lib/other"))?;
    machine.run_expecting(&page.block("## Using a replica")?, RESTORED)?;

    machine.run("rm archive/full/*.age archive/full/*/*.age 2>/dev/null || true")?;
    let verify = "eyrie backup verify --config eyrie.yaml";
    ensure!(!machine.try_run(verify)?.0, "no file was removed");
    let repair = page.block("\n## Repair")?.replace("OTHER-ADDRESS", "./other").replace("ADDRESS", "./archive");
    machine.run(&repair)?;
    machine.run(verify).map(drop)
}

#[test]
fn keys_are_rotated_added_and_removed() -> Result<()> {
    let machine = start_machine(&Program::under_test()?)?;
    let [old, new, third] = ["old.key", "new.key", "third.key"].map(|file| create_key(&machine, file));
    let (old, new, third) = (old?, new?, third?);
    machine.run(&format!("echo 'recipients: [{old}]' >> eyrie.yaml\n{TAKE}"))?;

    let block = Runbook::read_page("keys.md")?.block("# Keys")?;
    let [list, rotate, add, remove] = block.lines().collect::<Vec<_>>()[..] else { anyhow::bail!("{block}") };
    machine.run_expecting(list, &old)?;
    machine.run(&rotate.replace("age1old...", &old).replace("age1new...", &new))?;
    machine.run(&format!("sed -i 's/{old}/{new}/' eyrie.yaml"))?;
    machine.run(&add.replace("age1new...", &third).replace("present.key", "new.key"))?;
    machine.run(&format!("sed -i 's/{new}/{new}, {third}/' eyrie.yaml"))?;
    machine.run(&remove.replace("age1old...", &new))?;
    machine.run("eyrie backup drill --config eyrie.yaml --identity third.key").map(drop)
}

/// A machine whose store has the recorded Milvus, and no backup yet.
fn start_machine(program: &Program) -> Result<Machine> {
    let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
    machine.start_store_with_milvus(program)?;
    Ok(machine)
}

/// All keys of Milvus and their values, in hexadecimal.
fn read_pairs(machine: &Machine) -> Result<String> {
    let pairs = machine.run("etcdctl get by-dev/ --prefix --hex")?;
    ensure!(!pairs.is_empty(), "the store has no keys of Milvus");
    Ok(pairs)
}

/// Creates a key pair, and returns its public key.
fn create_key(machine: &Machine, file: &str) -> Result<String> {
    let output = machine.run(&format!("eyrie backup keygen {file}"))?;
    Ok(output.lines().next().context("a public key")?.to_owned())
}

/// Repeats the first line of a block, which is for shard 1 of 8, for the other shards.
fn for_all_shards(block: &str) -> Result<String> {
    let (first, rest) = block.split_once('\n').context("a last step")?;
    ensure!(first.contains("--shard 1/8"), "{first}");
    let shards = (1..=8).map(|shard| first.replace("--shard 1/8", &format!("--shard {shard}/8")) + "\n");
    Ok(shards.collect::<String>() + rest)
}
