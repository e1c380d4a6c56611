//! The commands of the manual's pages are run from their text, on a machine with a recorded Milvus. Only placeholders are
//! replaced. `runbooks` does the same for the runbooks, and `outputs::advice` checks the flags of all other commands.

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::moto::Moto;
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, Machine, Process, RESTORED, Runbook};

const TAKE: &str = "eyrie backup take --config eyrie.yaml";
const REPLICA: &str = "replicas: [{name: frankfurt, archive: /var/lib/replica}]";

#[test]
fn milvus_moves_from_etcd_to_eyrie_and_back() -> Result<()> {
    let mut machine = start_machine(&Program::upstream()?)?;
    let (page, store) = (Runbook::read_page("migrate.md")?, Runbook::read_page("store.md")?);
    let pairs = read_pairs(&machine)?;

    let hash = save_snapshot(&machine, &page.block("## By a snapshot")?)?;
    machine.run_expecting("etcdctl endpoint hashkv", &hash)?;
    machine.stop()?;
    machine.run(&format!("mv {DATA_DIR} old-etcd"))?;
    machine.run(&for_single_member(&page.block("Copy `milvus.db`")?))?;
    machine.start_store(&for_single_member(&page.block("Start Eyrie on all hosts")?))?;
    machine.run_expecting(&for_single_member(&page.block("Compare the hashes")?), &hash)?;
    let (_, checked) = machine.try_run(&store.block("check that it has registered")?)?;
    let expected = ["by-dev/meta/session/rootcoord", "Milvus 2.3.5 at `by-dev`", "run three members"];
    assert!(expected.iter().all(|words| checked.contains(words)), "{checked}");

    save_snapshot(&machine, &page.block("## Back to etcd")?)?;
    machine.stop()?;
    machine.run(&for_single_member(&page.block("Copy `back.db`")?))?;
    machine.start_store(&for_single_member(&page.block("Start etcd on all hosts")?))?;
    assert_eq!(read_pairs(&machine)?, pairs);
    Ok(())
}

#[test]
fn three_members_move_from_etcd_to_eyrie_and_back() -> Result<()> {
    let mut machine = start_machine(&Program::upstream()?)?;
    let page = Runbook::read_page("migrate.md")?;
    let pairs = read_pairs(&machine)?;
    let restore = |machine: &Machine, words: &str| {
        (1..=3).try_for_each(|member| machine.run(&for_member(&page.block(words)?, member)).map(drop))
    };
    let start = |machine: &Machine, command: &str, hash: &str| {
        let start_member = |member| machine.start(&format!("m{member}.log"), &for_member(command, member));
        let members = (1..=3).map(start_member).collect::<Result<Vec<_>>>()?;
        let compare = for_member(&page.block("Compare the hashes")?, 1);
        machine.poll("three members have the hash", || Ok(machine.run(&compare)?.matches(hash).count() == 3))?;
        assert_eq!(read_pairs(machine)?, pairs);
        anyhow::Ok(members)
    };

    let hash = save_snapshot(&machine, &page.block("## By a snapshot")?)?;
    machine.stop()?;
    restore(&machine, "Copy `milvus.db`")?;
    let members = start(&machine, &page.block("Start Eyrie on all hosts")?, &hash)?;

    let hash = save_snapshot(&machine, &page.block("## Back to etcd")?)?;
    drop(members);
    restore(&machine, "Copy `back.db`")?;
    let members = start(&machine, &page.block("Start etcd on all hosts")?, &hash)?;

    members.into_iter().try_for_each(Process::stop)?;
    let adopt = page.block("with all of etcd's flags")?.replace("/var/lib/etcd", "/var/lib/etcd-new");
    start(&machine, &adopt, &hash).map(drop)
}

#[test]
fn etcd_is_adopted_into_a_new_directory() -> Result<()> {
    let mut machine = start_machine(&Program::upstream()?)?;
    let pairs = read_pairs(&machine)?;

    machine.stop()?;
    machine.run(&format!("mv {DATA_DIR} /var/lib/etcd"))?;
    machine.run(&Runbook::read_page("migrate.md")?.block("To adopt a stopped single etcd")?)?;
    machine.start_store(&Runbook::read_page("store.md")?.block("and start the store")?)?;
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
    machine.wait_for_backup()?;
    machine.run(&format!("eyrie backup acknowledge --risk {}", eyrie_tests::backup::ALL_RISKS))?;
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
    machine.run(&Runbook::read_page("backup.md")?.block("## Without init")?)?;
    machine.run("eyrie backup check\neyrie backup show")?;

    let page = Runbook::read_page("maintenance.md")?;
    machine.run(&page.block("## Verify")?)?;
    let read_all = "eyrie backup verify --read-data";
    machine.run(&for_all_shards(&format!("{read_all} --shard 1/8\n{read_all} --finish-shards 8"))?)?;
    machine.run(&format!("cat >> eyrie.yaml <<END\n{}\nEND", page.block("## Retention")?))?;
    machine.run_expecting(&page.block("preview the new policy")?, "the change log for 14d")?;
    machine.run("eyrie backup expire")?;
    machine.run(&page.block("## Holds")?)?;
    machine.run_expecting("eyrie restore --at before-upgrade --data-dir new", RESTORED)?;
    machine.run(&page.block("To end the hold")?)?;

    machine.run("rm -r archive/catalog")?;
    machine.run(&page.block("## A lost catalog")?)?;
    machine.run(&format!("{TAKE}\neyrie backup check --config eyrie.yaml")).map(drop)
}

#[test]
fn a_point_in_time_is_restored_in_shards_and_drilled() -> Result<()> {
    let machine = start_machine(&Program::under_test()?)?;
    machine.run(&for_all_shards(&Runbook::read_page("backup.md")?.block("## A very large first backup")?)?)?;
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
    let recipient = create_key(&machine, "eyrie-backup.key")?;
    machine.run(&format!("echo 'recipients: [{recipient}]\nretention: {{}}\n{REPLICA}' >> eyrie.yaml\n{TAKE}"))?;

    let page = Runbook::read_page("replicas.md")?;
    machine.run(&page.block("## Without an agent")?)?;
    machine.run("eyrie backup copy --to /var/lib/other")?;
    // `status` needs an agent.
    let check = "eyrie backup check --replica frankfurt --max-age 15m";
    machine.run(&page.block("## Check the replica")?.replace("eyrie status", check))?;
    machine.run_expecting("eyrie restore --replica frankfurt --at latest --data-dir new", RESTORED)?;

    machine.run("rm archive/full/*.age archive/full/*/*.age 2>/dev/null || true")?;
    let verify = "eyrie backup verify";
    ensure!(!machine.try_run(verify)?.0, "no file was removed");
    let repair = Runbook::read_page("maintenance.md")?.block("## Repair")?;
    for flags in ["", "--replica frankfurt", "--archive ./archive --from ./other"] {
        machine.run(&format!("{repair} {flags}"))?;
    }
    machine.run(verify).map(drop)
}

#[test]
fn keys_are_rotated_added_and_removed() -> Result<()> {
    let machine = start_machine(&Program::under_test()?)?;
    let page = Runbook::read_page("keys.md")?;
    let old = create_key(&machine, "eyrie-backup.key")?;
    machine.run(&format!("mkdir -p eyrie-backup/secrets\necho 'recipients: [{old}]' >> eyrie.yaml\n{TAKE}"))?;

    let new = machine.run(&page.block("Create a key pair")?)?.lines().next().context("a public key")?.to_owned();
    let rotate = page.block("Start the rotation")?.replace("OLD", &old).replace("NEW", &new);
    machine.run(&rotate)?;
    machine.run(&format!("sed -i 's/{old}/{new}/' eyrie.yaml"))?;
    machine.run(&page.block("Replace your key file")?)?;
    machine.run_expecting(&rotate, "removed: cannot read new files")?;
    machine.run(&page.block("Test a restore with only the new key")?)?;

    let third = create_key(&machine, "third.key")?;
    let block = page.block("## Add or remove a key")?.replace("OLD", &new).replace("NEW", &third);
    let [add, remove, list] = block.lines().collect::<Vec<_>>()[..] else { anyhow::bail!("{block}") };
    machine.run(add)?;
    machine.run(&format!("sed -i 's/{new}/{new}, {third}/' eyrie.yaml"))?;
    machine.run(remove)?;
    machine.run_expecting(list, &third)?;
    machine.run("eyrie backup drill --identity third.key").map(drop)
}

/// A machine whose store has the recorded Milvus, and no backup yet.
fn start_machine(program: &Program) -> Result<Machine> {
    let mut machine = Machine::new("/var/lib/objects", "/var/lib/archive")?;
    machine.start_store_with_milvus(program)?;
    Ok(machine)
}

/// Runs a block that saves a snapshot and prints its hash. Returns the hash as `endpoint hashkv` prints it.
fn save_snapshot(machine: &Machine, block: &str) -> Result<String> {
    let output = machine.run(&block.replace("OLD", "127.0.0.1").replace("10.0.0.", "127.0.0."))?;
    let mut first_fields = output.lines().filter_map(|line| line.split(", ").next());
    let hash = first_fields.find(|field| field.parse::<u32>().is_ok()).with_context(|| format!("no hash: {output}"))?;
    Ok(format!(", {hash}"))
}

/// Adapts a command for the first of three members to a store that has only this member.
fn for_single_member(command: &str) -> String {
    command.replace(",m2=http://10.0.0.2:2380,m3=http://10.0.0.3:2380", "").replace("10.0.0.", "127.0.0.")
}

/// Adapts a command for the first of three members to any of them. Each has its own loopback address and directory.
fn for_member(command: &str, member: usize) -> String {
    command
        .replace("--name m1", &format!("--name m{member}"))
        .replace("-urls http://10.0.0.1", &format!("-urls http://10.0.0.{member}"))
        .replace("--data-dir /var/lib/", &format!("--data-dir /var/lib/m{member}-"))
        .replace("10.0.0.", "127.0.0.")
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
