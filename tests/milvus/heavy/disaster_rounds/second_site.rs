//! An agent keeps a replica on a second MinIO. The key is rotated, and the first site is erased with the old key.

use anyhow::{Context, Result, ensure};
use eyrie_tests::minio::{self, Minio};
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};
use regex::Regex;

use super::{BUCKET, Deployment, Write};

const SECOND_PORT: u16 = 9100;

#[test]
#[ignore = "takes minutes, and needs MinIO"]
fn rows_return_from_the_replica_with_a_rotated_key() -> Result<()> {
    let mut deployment = Deployment::start_without_backup()?;
    let machine = &mut deployment.machine;
    std::fs::create_dir(machine.path("second-site"))?;
    let second = Minio::start_on(&machine.path("second-site"), &machine.place, SECOND_PORT)?;
    second.create_bucket("replica")?;
    let replica = format!("{{url: 's3://replica/milvus', endpoint: '{}'}}", second.endpoint());
    let first_site =
        format!("archive: 's3://backups/milvus'\nreplicas: [{{name: far, every: 1s, archive: {replica}}}]");
    let old = make_key(machine, "old.key")?;
    let new = make_key(machine, "new.key")?;

    restart_agent(machine, &first_site, &old)?;
    deployment.create("birds", 2)?;
    deployment.write(&[Write::Insert("birds", 0..2400), Write::Flush("birds")])?;
    deployment.machine.wait_for_backup()?;

    // the steps of docs/keys.md beside a running agent
    let rotate = format!("eyrie backup keys rotate --config eyrie.yaml --from {old} --to {new} --identity old.key");
    deployment.machine.try_run(&rotate)?;
    restart_agent(&mut deployment.machine, &first_site, &new)?;
    deployment.machine.run(&rotate)?;
    deployment.write_and_flush()?;
    deployment.stop_milvus_and_wait_for_backup()?;
    wait_for_replica(&deployment.machine)?;
    ensure!(second.etags("replica")?.keys().any(|name| name.contains("/packs/")), "no pack was copied");

    let mut deployment = erase_first_site(deployment)?;
    configure(&deployment.machine, &format!("archive: {replica}"), &new)?;
    let (is_restored, output) = deployment.machine.try_run("eyrie restore --config eyrie.yaml --data-dir other")?;
    ensure!(!is_restored, "restored without a key:\n{output}");
    deployment.machine.follow_all_lost("--identity new.key")?;
    deployment.start_milvus(&[])?;
    deployment.compare()?;

    deployment.write_and_flush()?;
    deployment.stop_milvus_and_wait_for_backup()?;
    deployment.machine.run("eyrie backup verify --config eyrie.yaml --read-data")?;
    deployment.machine.run("eyrie backup drill --config eyrie.yaml --identity new.key").map(drop)
}

/// Returns the public key.
fn make_key(machine: &Machine, file: &str) -> Result<String> {
    let output = machine.run(&format!("eyrie backup keygen {file}"))?;
    Ok(Regex::new("age1[a-z0-9]{58}")?.find(&output).context("a public key")?.as_str().to_owned())
}

fn configure(machine: &Machine, archives: &str, recipient: &str) -> Result<()> {
    let state = machine.path("eyrie");
    let config = format!(
        "source: {{endpoints: ['http://{ENDPOINT}']}}\nmilvus: {{bucket: 's3://{BUCKET}', pack-from: 3}}\n{archives}\n\
         recipients: [{recipient}]\nstate: {}\n",
        state.display()
    );
    Ok(std::fs::write(machine.path("eyrie.yaml"), config)?)
}

fn restart_agent(machine: &mut Machine, archives: &str, recipient: &str) -> Result<()> {
    if let Some(agent) = machine.backup.take() {
        agent.stop()?;
    }
    configure(machine, archives, recipient)?;
    machine.backup = Some(machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
    machine.wait_for_backup()
}

fn wait_for_replica(machine: &Machine) -> Result<()> {
    let newest = |flags: &str| {
        let list = machine.run_json(&format!("eyrie backup list --config eyrie.yaml -w json {flags}"))?;
        list["protection"]["restorable"]["revision"].as_i64().with_context(|| list.to_string())
    };
    let revision = newest("")?;
    machine.poll("the replica has the last flush", || Ok(newest("--replica far")? >= revision))
}

/// Leaves nothing but the replica and the new key, and starts an empty MinIO for Milvus.
fn erase_first_site(deployment: Deployment) -> Result<Deployment> {
    let Deployment { minio, mut machine, rows, batches, .. } = deployment;
    machine.backup = None;
    machine.store = None;
    drop(minio);
    machine.run(&format!("rm -r {DATA_DIR} /var/lib/eyrie /var/lib/milvus/rocksmq* minio old.key"))?;

    let minio = Minio::start_on(&machine.path(""), &machine.place, minio::PORT)?;
    Ok(Deployment { milvus: None, minio, machine, rows, batches })
}
