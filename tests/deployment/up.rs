//! `eyrie up`: what it prints, what it remembers, and that wrong settings of the backup do not stop the store.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase, says};
use eyrie_tests::backup::Backup;
use eyrie_tests::client::Client;
use eyrie_tests::moto::Moto;
use eyrie_tests::place::{Place, wait_until};
use regex::Regex;
use rustix::process::Signal;

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn heavy_up_prints_every_address_that_it_serves() -> Result<()> {
    let machine = Machine::new()?;
    let up = machine.up("--port 0", &[])?;

    let sockets = machine.place.command("ss").args(["-Hltn"]).output()?;
    let address = Regex::new(r"127\.0\.0\.1:\d+")?;
    let find = |text: &str| address.find_iter(text).map(|found| found.as_str().to_owned()).collect::<BTreeSet<_>>();
    let served = find(&String::from_utf8(sockets.stdout)?);
    ensure!(served.len() == 3 && served == find(&up.greeting), "it serves {served:?}:\n{}", up.greeting);
    assert_says!(up.greeting, "history_is_compacted", 1000);
    Ok(())
}

#[test]
#[ignore = "waits five minutes for the first compaction"]
fn up_compacts_automatically() -> Result<()> {
    let machine = Machine::new()?;
    let _up = machine.up("--keep-revisions 2", &[])?;
    (0..5).try_for_each(|_| machine.ctl("put key value").map(drop))?;

    let is_compacted = || {
        std::thread::sleep(Duration::from_secs(5));
        machine.ctl("get key --rev 3").is_err_and(|error| error.to_string().contains("compacted"))
    };
    ensure!(wait_until(Duration::from_secs(420), is_compacted), "revision 3 is still there");
    machine.ctl("get key --rev 4").map(drop)
}

#[test]
fn up_remembers_the_settings_of_its_bucket() -> Result<()> {
    let machine = Machine::new()?;
    let moto = Moto::start(machine.dir.path(), &machine.place, 9000)?;
    ["first", "second"].iter().try_for_each(|name| moto.bucket(name))?;
    let environment = |endpoint, secret| {
        let keys = [("AWS_ACCESS_KEY_ID", "access"), ("AWS_SECRET_ACCESS_KEY", secret)];
        [&keys[..], &[("AWS_ENDPOINT_URL", endpoint), ("AWS_REGION", "nest-1")]].concat()
    };
    machine.up("--milvus-bucket s3://first", &environment("http://127.0.0.1:1", "old-secret"))?.stop()?;
    machine.up("--milvus-bucket s3://first", &environment("http://127.0.0.1:9000", "new-secret"))?.stop()?;

    // Without the variables, for another bucket of that server, and in a directory that was moved.
    std::fs::rename(machine.path("eyrie-data"), machine.path("moved"))?;
    let up = machine.up("--data moved --milvus-bucket s3://second", &[])?;
    assert_says!(up.greeting, "bucket_and_endpoint", "s3://second", "http://127.0.0.1:9000");
    up.stop()?;
    let file = machine.path("moved/eyrie.yaml");
    let config = std::fs::read_to_string(&file)?;
    let secret = machine.path("moved/bucket-settings/secret-key");
    ensure!(config.contains(&format!("secret-key: !file {}", secret.display())), "{config}");
    ensure!(config.contains("region: nest-1") && !config.contains("new-secret"), "{config}");
    ensure!(std::fs::read_to_string(&secret)? == "new-secret", "the key was not replaced");
    ensure!(secret.metadata()?.permissions().mode() & 0o777 == 0o600, "others can read the key");

    // What was edited by hand stays.
    std::fs::write(&file, config.replace("http://127.0.0.1:9000", "http://localhost:9000"))?;
    let up =
        machine.up("--data moved --milvus-bucket s3://second", &environment("http://127.0.0.1:1", "new-secret"))?;
    assert_says!(up.greeting, "bucket_and_endpoint", "s3://second", "http://localhost:9000");
    up.stop()?;

    // The file is enough for other commands, too.
    let _up = machine.up("--data moved --no-backup", &[])?;
    machine.run("backup", "take --config moved/eyrie.yaml").map(drop)
}

#[test]
fn up_reads_the_configuration_of_milvus() -> Result<()> {
    let machine = Machine::new()?;
    let objects = machine.path("objects");
    let milvus = machine.path("milvus.yaml");
    let file = machine.path("eyrie-data/eyrie.yaml");
    std::fs::create_dir(&objects)?;
    std::fs::write(&milvus, format!("common: {{storageType: local}}\nlocalStorage: {{path: {}}}", objects.display()))?;
    machine.up("", &[])?.stop()?;

    let config = format!("{}milvus: {{config: {}, queue: null}}\n", std::fs::read_to_string(&file)?, milvus.display());
    std::fs::write(&file, &config)?;
    let up = machine.up("", &[])?;
    ensure!(up.greeting.contains(&objects.display().to_string()), "{}", up.greeting);
    ensure!(std::fs::read_to_string(&file)? == config, "the file was changed");
    up.stop()
}

#[test]
fn up_starts_the_store_when_the_settings_of_the_backup_are_wrong() -> Result<()> {
    let machine = Machine::new()?;
    let serves_without_backup = |flags: &str| {
        let up = machine.up(flags, &[])?;
        assert_says!(up.greeting, "backup_not_running");
        ensure!(!says!(up.greeting, "archive_label"), "{}", up.greeting);
        machine.ctl("put key value")?;
        up.stop()
    };
    serves_without_backup("--milvus-bucket ftp://nowhere")?;
    serves_without_backup("--milvus-bucket eyrie-data")?;

    let file = machine.path("eyrie-data/eyrie.yaml");
    std::fs::write(&file, "arkive: [")?;
    serves_without_backup("")?;
    ensure!(std::fs::read_to_string(file)? == "arkive: [", "the file was overwritten");
    Ok(())
}

/// A working directory and a network of its own.
struct Machine {
    dir: tempfile::TempDir,
    place: Place,
}

struct Up {
    process: Client,
    greeting: String,
}

impl Machine {
    fn new() -> Result<Self> {
        Ok(Self { dir: tempfile::tempdir()?, place: Place::apart()? })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, name: &str, line: &str) -> Result<std::process::Command> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut command = Backup::new(self.dir.path(), &self.place).program(name, &words)?;
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
            command.env_remove(name);
        }
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("HOME", self.dir.path()).current_dir(self.dir.path());
        Ok(command)
    }

    fn up(&self, flags: &str, environment: &[(&str, &str)]) -> Result<Up> {
        let mut command = self.command("up", flags)?;
        command.envs(environment.iter().copied());
        let mut process = Client::start(command)?;
        process.wait_for(&phrase!("end_of_greeting"), 0, TIMEOUT)?;
        let greeting = process.lines.lock().ok().context("its output")?.join("\n");
        Ok(Up { process, greeting })
    }

    fn run(&self, name: &str, line: &str) -> Result<String> {
        let out = self.command(name, line)?.output()?;
        let stdout = String::from_utf8(out.stdout)?;
        ensure!(out.status.success(), "{line}: {stdout}{}", String::from_utf8_lossy(&out.stderr));
        Ok(stdout)
    }

    fn ctl(&self, line: &str) -> Result<String> {
        self.run("ctl", line)
    }
}

impl Up {
    fn stop(mut self) -> Result<()> {
        self.process.signal(Signal::INT)?;
        ensure!(wait_until(TIMEOUT, || !self.process.is_running()), "it does not stop");
        Ok(())
    }
}
