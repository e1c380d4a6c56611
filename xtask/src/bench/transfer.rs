//! `cargo xtask bench transfer`: backs up and restores large and small objects on a real MinIO, beside rclone and restic.
//!
//! In each round, rclone copies the objects within the MinIO through the client. That is the work of a backup and of a
//! restore, so its time counts for both. At a distance, the archive is behind a relay and Milvus's bucket is near, and
//! rclone copies in both directions. The peer of an encrypted transfer is `rclone crypt`, which does the same through an
//! encrypting remote.

use std::fs;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::distance::Relay;
use eyrie_test_support::milvus_keys::{FLUSHED, SegmentPath, collection_key, encode_log, encode_logs, name_shard};
use eyrie_test_support::object_servers::list_minio_variables;
use eyrie_test_support::ports::free_address;
use eyrie_test_support::process::Process;
use eyrie_test_support::protobuf::Message;

use super::report::median;
use super::sides::end_with_us;
use super::usage::{self, Usage};
use super::verdict::{self, Limit, Verdict};
use super::{load, wire};
use crate::shell;

const USAGE: &str = "\
cargo xtask bench transfer [options]
  --rounds N      rounds (2)
  --large N       objects of 64 MiB; 0: none (24)
  --small N       objects of 10 kB; 0: none (10000)
  --round-trips MS,..  distances of the archive, as milliseconds of a round trip (0,50)
  --dir DIR       the data lies in its folder `transfer` (<target>/bench)
rclone and restic must be on the PATH (`micromamba create -p DIR -c conda-forge rclone restic` puts them
into DIR/bin); EYRIE_MINIO names another minio. EYRIE_BIN names another binary; without it, `cargo build --profile shipped -p eyrie`
makes it.";

const LARGE_BYTES: u64 = 64 << 20;
const SMALL_BYTES: u64 = 10_000;
const TOUCHED_BYTES_MAX: usize = 2 << 30;
/// Target for the memory of an encrypted transfer.
const ENCRYPTED_MEGABYTES_MAX: f64 = 256.0;
/// Target for the processor time of an encrypted backup, relative to that of `rclone crypt`.
const ENCRYPTED_CPU_MAX: f64 = 0.4;
const LOGS_PER_SEGMENT: u64 = 500;
/// MinIO's user and password, and the password of restic and of `rclone crypt`.
const CREDENTIAL: &str = "benchbench";
/// Time for a server to start.
const START_MAX: Duration = Duration::from_secs(120);

/// One way to back up the objects.
struct Case {
    name: &'static str,
    is_encrypted: bool,
    /// Whether both buckets have the same endpoint, so that MinIO copies the objects.
    is_inside_server: bool,
    /// The lowest ratios of the peer's time to Eyrie's, for backup and restore.
    targets: [f64; 2],
}

const LARGE: [Case; 3] = [
    Case { name: "64 MiB", is_encrypted: false, is_inside_server: false, targets: [1.1, 1.1] },
    Case { name: "64 MiB, server-side copy", is_encrypted: false, is_inside_server: true, targets: [1.4, 1.4] },
    Case { name: "64 MiB, encrypted", is_encrypted: true, is_inside_server: false, targets: [1.1, 1.1] },
];
const SMALL: [Case; 1] = [Case { name: "10 kB", is_encrypted: false, is_inside_server: false, targets: [4.0, 2.5] }];

struct Options {
    rounds: usize,
    large: u64,
    small: u64,
    round_trips_ms: Vec<u64>,
    dir: PathBuf,
}

/// The programs and the MinIO of a run.
struct Bench {
    eyrie: PathBuf,
    dir: PathBuf,
    minio: SocketAddr,
    /// The way to the archive, if it is at a distance.
    relay: Option<Relay>,
    recipient: String,
    /// [`CREDENTIAL`] in the form that rclone wants in its settings.
    crypt_password: String,
}

/// The objects of a stopped Milvus, and its metadata in a store.
struct Objects {
    count: u64,
    bytes: u64,
    store: SocketAddr,
}

/// What another program has used for the same work, for backup and restore in each round.
#[derive(Clone, Copy)]
struct Peer<'a> {
    name: &'static str,
    rounds: &'a [[Usage; 2]],
}

/// The results so far.
#[derive(Default)]
struct Table {
    rows: String,
    verdicts: Vec<Verdict>,
}

/// `cargo xtask bench transfer`.
///
/// # Errors
/// If a side can't be run, or a restore lacks objects. Missed targets are not errors.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    for tool in ["rclone", "restic"] {
        let version = shell::output(tool, &["version"]).with_context(|| format!("{tool} is needed\n\n{USAGE}"))?;
        println!("{}.", version.lines().next().unwrap_or_default());
    }
    let eyrie = std::path::absolute(super::eyrie_binary()?)?;
    let dir = std::path::absolute(options.dir.join("transfer"))?;
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir)?;

    let recipient = super::create_key(&eyrie, &dir.join("key"))?;
    let crypt_password = shell::output("rclone", &["obscure", CREDENTIAL])?.trim().to_owned();
    let mut bench = Bench { eyrie, dir, minio: free_address()?, relay: None, recipient, crypt_password };
    let minio = bench.start_minio()?;

    let mut table = Table::default();
    for (count, bytes, cases) in [(options.large, LARGE_BYTES, &LARGE[..]), (options.small, SMALL_BYTES, &SMALL[..])] {
        if count > 0 {
            let (_store, objects) = bench.prepare(count, bytes)?;
            for &round_trip_ms in &options.round_trips_ms {
                let start_relay = || Relay::start(bench.minio, Duration::from_millis(round_trip_ms));
                bench.relay = (round_trip_ms > 0).then(start_relay).transpose()?;
                bench.measure(&objects, cases, options.rounds, round_trip_ms, &mut table)?;
            }
        }
    }
    drop(minio);
    fs::remove_dir_all(&bench.dir)?;

    println!("{}. Memory is the peak resident set.\n", super::describe_rounds(options.rounds));
    println!(
        "| objects | round trip | step | time | peer | its time | relative speed | relative CPU time | memory | targets |"
    );
    print!("|---|---|---|---|---|---|---|---|---|---|\n{}", table.rows);
    verdict::print_comments(&table.verdicts);
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let dir = shell::target_dir().join("bench");
    let mut options = Options { rounds: 2, large: 24, small: 10_000, round_trips_ms: vec![0, 50], dir };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench transfer: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--large" => options.large = value()?.parse().context("--large takes a number")?,
            "--small" => options.small = value()?.parse().context("--small takes a number")?,
            "--round-trips" => {
                let numbers = value()?.split(',').map(str::parse).collect::<Result<_, _>>();
                options.round_trips_ms = numbers.context("--round-trips takes numbers")?;
            }
            "--dir" => options.dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench transfer: unknown argument {other}\n\n{USAGE}"),
        }
    }
    ensure!(options.rounds > 0, "bench transfer: at least 1 round");
    Ok(Some(options))
}

impl Bench {
    fn start_minio(&self) -> Result<Process> {
        let mut command = self.command(eyrie_test_support::peers::minio()?);
        command.args(["server", "minio", "--certs-dir", "certs", "--address", &self.minio.to_string()]);
        command.envs(list_minio_variables(CREDENTIAL, CREDENTIAL));
        let server = start_server(&mut command, &self.dir.join("minio.log"))?;
        retry(|| self.run("rclone", "mkdir minio:bench").map(drop))?;
        Ok(server)
    }

    /// Writes incompressible objects into a folder and into MinIO, and their segments into a new store.
    fn prepare(&self, count: u64, bytes: u64) -> Result<(Process, Objects)> {
        let store = free_address()?;
        let peer = free_address()?;
        let mut command = self.command(&self.eyrie);
        command.args([
            "serve",
            "--data-dir",
            &format!("store-{bytes}"),
            "--listen-peer-urls",
            &format!("http://{peer}"),
        ]);
        command.args(["--listen-client-urls", &format!("http://{store}")]);
        command.args(["--advertise-client-urls", &format!("http://{store}")]);
        let server = start_server(&mut command, &self.dir.join("store.log"))?;

        let put = |key: &str, value: &[u8]| {
            let mut request = Vec::new();
            wire::put(&mut request, format!("by-dev/meta/{key}").as_bytes(), value);
            load::ask(store, wire::PUT, &request, Duration::from_secs(30)).map(drop)
        };
        retry(|| put("session/version", b"2.6.22"))?;
        let schema = Message::default().bytes(1, "birds");
        put(&collection_key(1), &Message::default().number(1, 1).bytes(2, schema).number(15, 1).0)?;

        let random = fs::File::open("/dev/urandom")?;
        for segment in 1..=count.div_ceil(LOGS_PER_SEGMENT) {
            let path = SegmentPath { collection: 1, partition: 2, segment };
            let folder = self.dir.join(format!("source-{bytes}/files/{}", path.logs_folder(100)));
            fs::create_dir_all(&folder)?;
            let logs = (segment - 1) * LOGS_PER_SEGMENT + 1..=count.min(segment * LOGS_PER_SEGMENT);
            for log in logs.clone() {
                std::io::copy(&mut (&random).take(bytes), &mut fs::File::create(folder.join(log.to_string()))?)?;
            }
            put(&path.logs_key(100), &encode_logs(100, logs.map(encode_log)))?;
            put(&path.info_key(), &path.encode_info(&name_shard(1), 10, FLUSHED).0)?;
        }
        self.run("rclone", &format!("copy --transfers 16 source-{bytes} minio:bench/source-{bytes}"))?;
        Ok((server, Objects { count, bytes, store }))
    }

    /// Adds the results at one distance to the table.
    fn measure(
        &self,
        objects: &Objects,
        cases: &[Case],
        rounds: usize,
        round_trip_ms: u64,
        table: &mut Table,
    ) -> Result<()> {
        let is_near = self.relay.is_none();
        let cases: Vec<&Case> = cases.iter().filter(|case| is_near || !case.is_inside_server).collect();
        let mut rclone = Vec::new();
        let mut restic = Vec::new();
        let mut eyrie = vec![Vec::new(); cases.len()];
        let mut crypt = Vec::new();
        let has_encrypted = cases.iter().any(|case| case.is_encrypted);
        for round in 1..=rounds {
            let name = format!("{}-{round_trip_ms}-{round}", objects.bytes);
            rclone.push(self.run_rclone(objects, &format!("rclone-{name}"))?);
            for (number, (case, results)) in cases.iter().zip(&mut eyrie).enumerate() {
                results.push(self.run_eyrie(objects, case, &format!("eyrie-{name}-{number}"))?);
            }
            if has_encrypted {
                crypt.push(self.run_rclone_crypt(objects, &format!("crypt-{name}"))?);
            }
            if is_near && has_encrypted {
                restic.push(self.run_restic(objects, &format!("restic-{name}"))?);
            }
            eprintln!("{} objects, {round_trip_ms} ms: round {round} of {rounds}", objects.count);
        }

        let rclone = Peer { name: "rclone copy", rounds: &rclone };
        let crypt = Peer { name: "rclone crypt", rounds: &crypt };
        for (case, results) in cases.iter().zip(&eyrie) {
            let name = format!("{} × {}", objects.count, case.name);
            let peer = if case.is_encrypted { crypt } else { rclone };
            table.add(&name, round_trip_ms, peer, results, Some(*case).filter(|case| is_near || case.is_encrypted));
        }
        if !restic.is_empty() {
            table.add("restic instead of Eyrie", round_trip_ms, crypt, &restic, None);
        }
        Ok(())
    }

    /// The way to the archive, and the way back.
    fn run_rclone(&self, objects: &Objects, name: &str) -> Result<[Usage; 2]> {
        let copy = |from: &str, to: &str| self.copy_with_rclone(objects, from, to);
        let archive = format!("far:bench/{name}/archive");
        let there = copy(&format!("minio:bench/source-{}", objects.bytes), &archive)?;
        let back = if self.relay.is_some() { copy(&archive, &format!("minio:bench/{name}/restored"))? } else { there };
        self.free(objects, name)?;
        Ok([there, back])
    }

    fn run_rclone_crypt(&self, objects: &Objects, name: &str) -> Result<[Usage; 2]> {
        let archive = format!("crypt:{name}/archive");
        let take = self.copy_with_rclone(objects, &format!("minio:bench/source-{}", objects.bytes), &archive)?;
        let restore = self.copy_with_rclone(objects, &archive, &format!("minio:bench/{name}/restored"))?;
        self.free(objects, name)?;
        Ok([take, restore])
    }

    fn copy_with_rclone(&self, objects: &Objects, from: &str, to: &str) -> Result<Usage> {
        self.time(objects, "rclone", &format!("copy --transfers 16 --checkers 16 --disable copy {from} {to}"))
    }

    fn archive_address(&self) -> SocketAddr {
        self.relay.as_ref().map_or(self.minio, |relay| relay.address)
    }

    fn run_eyrie(&self, objects: &Objects, case: &Case, name: &str) -> Result<[Usage; 2]> {
        // under another name, the archive's server counts as another one
        let archive_host = if case.is_inside_server { "127.0.0.1" } else { "localhost" };
        let config = format!(
            "source: {{endpoints: ['http://{}']}}\n\
             milvus: {{bucket: {{url: 's3://bench/source-{}', endpoint: 'http://{}'}}, root-path: files}}\n\
             archive: {{url: 's3://bench/{name}/archive', endpoint: 'http://{archive_host}:{}'}}\n\
             state: '{}'\nrecipients: [{}]\n",
            objects.store,
            objects.bytes,
            self.minio,
            self.archive_address().port(),
            self.dir.join("state").display(),
            if case.is_encrypted { self.recipient.as_str() } else { "" },
        );
        fs::write(self.dir.join("eyrie.yaml"), config)?;

        let take = self.time(objects, &self.eyrie, "backup take --config eyrie.yaml")?;
        let target = format!("--data-dir {name} --to-bucket s3://bench/{name}/restored");
        let restore =
            self.time(objects, &self.eyrie, &format!("backup restore --config eyrie.yaml --identity key {target}"))?;

        let mut size = self.command("rclone");
        let size = size.args(["size", "--json", &format!("minio:bench/{name}/restored/files/insert_log")]).output()?;
        let size: serde_json::Value = serde_json::from_slice(&size.stdout)?;
        ensure!(size["count"] == objects.count && size["bytes"] == objects.count * objects.bytes, "restored: {size}");
        self.free(objects, name)?;
        Ok([take, restore])
    }

    fn run_restic(&self, objects: &Objects, name: &str) -> Result<[Usage; 2]> {
        let flags = format!("--no-cache -o s3.connections=16 --repo s3:http://{}/bench/{name}", self.minio);
        self.run("restic", &format!("{flags} init"))?;
        let take = self.time(objects, "restic", &format!("{flags} backup source-{}", objects.bytes))?;
        let restore = self.time(objects, "restic", &format!("{flags} restore latest --target {name}"))?;

        fs::remove_dir_all(self.dir.join(name))?;
        self.free(objects, name)?;
        Ok([take, restore])
    }

    /// Deletes copies of large objects. Small ones take little space and much time.
    fn free(&self, objects: &Objects, prefix: &str) -> Result<()> {
        if objects.bytes == LARGE_BYTES {
            self.run("rclone", &format!("delete minio:bench/{prefix}"))?;
            // MinIO empties its trash only every five minutes, in which a run would fill the disk.
            for entry in fs::read_dir(self.dir.join("minio/.minio.sys/tmp/.trash")).into_iter().flatten().flatten() {
                let _ = fs::remove_dir_all(entry.path());
            }
            rustix::fs::sync();
        }
        Ok(())
    }

    /// Times a copy of the objects. A virtual machine may have to fetch memory from its host, which would slow down
    /// whichever side is the first to fill the page cache. So that memory is touched before.
    fn time(&self, objects: &Objects, program: impl AsRef<Path>, words: &str) -> Result<Usage> {
        let len = usize::try_from(objects.count * objects.bytes)?.min(TOUCHED_BYTES_MAX);
        let mut touch = self.command("dd");
        touch.args(["if=/dev/zero", "of=/dev/null", "count=1", "iflag=fullblock", &format!("bs={}", len + len / 2)]);
        ensure!(touch.output()?.status.success(), "dd has failed");
        self.run(program, words)
    }

    fn run(&self, program: impl AsRef<Path>, words: &str) -> Result<Usage> {
        usage::of(self.command(program).args(words.split(' ')), &self.dir.join("command.log"))
    }

    /// A command that knows this MinIO, and nothing of the user's settings.
    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.dir).env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("HOME", &self.dir).env("RESTIC_PASSWORD", CREDENTIAL).env("EYRIE_ALLOW_UNENCRYPTED", "true");
        command.envs([("AWS_ACCESS_KEY_ID", CREDENTIAL), ("AWS_SECRET_ACCESS_KEY", CREDENTIAL)]);
        command.envs([("AWS_REGION", "us-east-1"), ("AWS_EC2_METADATA_DISABLED", "true")]);

        for (remote, address) in [("MINIO", self.minio), ("FAR", self.archive_address())] {
            let endpoint = format!("http://{address}");
            for (name, value) in [("TYPE", "s3"), ("PROVIDER", "Minio"), ("ENV_AUTH", "true"), ("ENDPOINT", &endpoint)]
            {
                command.env(format!("RCLONE_CONFIG_{remote}_{name}"), value);
            }
        }

        // names stay in clear, as in an archive
        command.envs([("RCLONE_CONFIG_CRYPT_TYPE", "crypt"), ("RCLONE_CONFIG_CRYPT_REMOTE", "far:bench")]);
        command.env("RCLONE_CONFIG_CRYPT_FILENAME_ENCRYPTION", "off");
        command.env("RCLONE_CONFIG_CRYPT_PASSWORD", &self.crypt_password);
        command
    }
}

impl Table {
    /// Adds the rows for backup and restore. They have targets if there is a `case`.
    fn add(&mut self, name: &str, round_trip_ms: u64, peer: Peer<'_>, rounds: &[[Usage; 2]], case: Option<&Case>) {
        for (step, verb) in ["backup", "restore"].into_iter().enumerate() {
            let median_of = |rounds: &[[Usage; 2]], figure: fn(&Usage) -> f64| {
                median(&rounds.iter().map(|round| figure(&round[step])).collect::<Vec<_>>())
            };
            let seconds = median_of(rounds, |usage| usage.seconds);
            let peer_seconds = median_of(peer.rounds, |usage| usage.seconds);
            let speed = peer_seconds / seconds;
            let cpu = median_of(rounds, |usage| usage.cpu_seconds) / median_of(peer.rounds, |usage| usage.cpu_seconds);
            let megabytes = rounds.iter().map(|round| round[step].memory).fold(0.0, f64::max) / 1e6;

            let mut verdicts = Vec::new();
            if let Some(case) = case {
                let label = |figure: &str| format!("{verb}, {name}, {round_trip_ms} ms: {figure}");
                let limit = Limit::AtLeast(case.targets[step]);
                verdicts.push(Verdict::relative(&label("speed"), peer.name, speed, limit));
                if case.is_encrypted && verb == "backup" && round_trip_ms == 0 {
                    verdicts.push(Verdict::relative(
                        &label("CPU time"),
                        peer.name,
                        cpu,
                        Limit::AtMost(ENCRYPTED_CPU_MAX),
                    ));
                }
                if case.is_encrypted {
                    let limit = Limit::AtMost(ENCRYPTED_MEGABYTES_MAX);
                    verdicts.push(Verdict::absolute(&label("memory"), megabytes, "MB", limit));
                }
            }

            let describe = |verdict: &Verdict| format!("{}: {}", verdict.describe_target(), verdict.describe_result());
            let targets = verdicts.iter().map(describe).collect::<Vec<_>>().join("; ");
            let figures = format!(
                "{seconds:.2} s | `{}` | {peer_seconds:.2} s | {speed:.2} × | {cpu:.2} | {megabytes:.0} MB",
                peer.name
            );
            self.rows += &format!("| {name} | {round_trip_ms} ms | {verb} | {figures} | {targets} |\n");
            self.verdicts.extend(verdicts);
        }
    }
}

fn start_server(command: &mut Command, log: &Path) -> Result<Process> {
    end_with_us(command);
    Ok(Process::spawn_with_log(command, log)?)
}

/// Repeats a request until its server has started.
fn retry(request: impl Fn() -> Result<()>) -> Result<()> {
    let began = Instant::now();
    loop {
        match request() {
            Err(_) if began.elapsed() < START_MAX => std::thread::sleep(Duration::from_millis(100)),
            done => return done,
        }
    }
}
