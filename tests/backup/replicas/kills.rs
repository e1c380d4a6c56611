//! The agent is killed while it copies to a replica.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use eyrie_tests::load::Rng;
use eyrie_tests::small_milvus::{FLUSHED, SmallMilvus, log_name};
use serde_json::Value;

use super::{Agent, TIMEOUT, configure_agent, restore};

/// The folders to which a round writes before its records.
const FOLDERS: [&str; 4] = ["tail/0001", "packs", "objects/insert_log/1/2", "index"];
/// Interrupted rounds of one archive. Each restore takes longer than the one before.
const KILLS_PER_ARCHIVE: usize = 50;
/// Too large for a pack.
const LARGE_LEN: usize = 513 << 10;

#[test]
fn killed_at_random_instants_the_replica_verifies_and_restores_what_it_lists() -> Result<()> {
    let goal = if std::env::var_os("EYRIE_LONG").is_some() { 200 } else { 4 };
    let mut rng = Rng::from_env();
    let mut kills = Kills::default();
    while kills.in_round < goal {
        let mut site = Site::start()?;
        let enough = goal.min(kills.in_round + KILLS_PER_ARCHIVE);
        while kills.in_round < enough || kills.with_uncommitted_pack == 0 {
            site.kill_during_a_round(&mut rng, &mut kills)?;
            site.check_replica(&mut rng)?;
            ensure!(kills.all < 60 + 4 * goal, "the kills miss the rounds or the packs: {kills:?}");
        }
    }
    println!("{kills:?}");
    Ok(())
}

#[derive(Debug, Default)]
struct Kills {
    all: usize,
    /// Those after the first file of a round, and before its last record.
    in_round: usize,
    /// Those of them that came after a pack was begun.
    with_uncommitted_pack: usize,
    /// Those of them that came after the first record.
    between_records: usize,
}

struct Site {
    milvus: SmallMilvus,
    /// The revision of each segment, from segment 1 on.
    flushed_at: Vec<i64>,
    /// The longest delay of a kill. It adapts to the length of a round on this machine.
    window_micros: u64,
}

impl Site {
    fn start() -> Result<Self> {
        let milvus = SmallMilvus::start()?;
        configure_agent(&milvus, "")?;
        let config = fs::read_to_string(milvus.path("eyrie.yaml"))?.replace("milvus: { ", "milvus: { pack-from: 1, ");
        fs::write(milvus.path("eyrie.yaml"), config)?;

        let mut site = Self { milvus, flushed_at: Vec::new(), window_micros: 4000 };
        site.flush(false)?;
        site.milvus.backup_ok("take")?;
        site.milvus.backup_ok("copy")?;
        Ok(site)
    }

    fn flush(&mut self, has_large_object: bool) -> Result<()> {
        let segment = self.flushed_at.len() as u64 + 1;
        let rows = format!("rows of {segment}\n");
        self.milvus.write_object(&log_name(segment, 1000), &rows)?;
        let padding = " ".repeat(if has_large_object { LARGE_LEN } else { 1 });
        self.milvus.write_object(&log_name(segment, 1001), rows + &padding)?;
        self.milvus.put_segment(segment, FLUSHED)?;
        self.flushed_at.push(self.milvus.store.revision()?);
        Ok(())
    }

    /// Kills a random time after a round has begun to write to a random folder; the first time, that of the packs.
    fn kill_during_a_round(&mut self, rng: &mut Rng, kills: &mut Kills) -> Result<()> {
        let folder = FOLDERS[if kills.with_uncommitted_pack == 0 { 1 } else { rng.below(4) as usize }];
        for number in 0..=rng.below(3) {
            self.flush(number == 0 && folder.starts_with("objects/"))?;
        }
        let replica = self.milvus.path("replica");
        let before = modified(&replica.join(folder));

        let agent = Agent::start(&self.milvus)?;
        let began = Instant::now();
        while modified(&replica.join(folder)) == before {
            ensure!(began.elapsed() < TIMEOUT, "{folder}: {}", fs::read_to_string(self.milvus.path("agent.log"))?);
            std::thread::sleep(Duration::from_micros(500));
        }
        std::thread::sleep(Duration::from_micros(rng.below(self.window_micros)));
        drop(agent);

        let (committed, has_later_record) = find_last_commit(&replica)?;
        let is_uncommitted = |folder: &str| modified(&replica.join(folder)) > Some(committed);
        let is_in_round = has_later_record || FOLDERS.into_iter().any(is_uncommitted);
        kills.all += 1;
        kills.in_round += usize::from(is_in_round);
        kills.with_uncommitted_pack += usize::from(is_uncommitted("packs"));
        kills.between_records += usize::from(has_later_record);
        // about one round in four is completed
        self.window_micros = 100 + if is_in_round { self.window_micros * 5 / 4 } else { self.window_micros / 2 };
        Ok(())
    }

    fn check_replica(&self, rng: &mut Rng) -> Result<()> {
        self.milvus.backup_ok("verify --read-data --replica near")?;
        let listed: Value = serde_json::from_str(&self.milvus.backup("list -w json --replica near")?.stdout)?;
        let newest = listed["protection"]["restorable"]["revision"].as_i64().context("a restorable revision")?;

        let oldest = self.flushed_at[0];
        for revision in [newest, oldest + rng.below((newest - oldest + 1) as u64) as i64] {
            let segments: Vec<u64> = (1..=self.flushed_at.partition_point(|at| *at <= revision) as u64).collect();
            restore(&self.milvus, &format!("--replica near --at {revision}"), &segments)?;
        }
        Ok(())
    }
}

/// When the last round was committed, and whether a record of another round follows.
fn find_last_commit(replica: &Path) -> Result<(SystemTime, bool)> {
    let mut has_later_record = false;
    for number in (1..=fs::read_dir(replica.join("catalog"))?.count()).rev() {
        let path = replica.join(format!("catalog/{number:012}.json"));
        // temporary files were counted too
        let Ok(file) = fs::read(&path) else { continue };
        let copied = &serde_json::from_slice::<Value>(&file)?["record"]["what"]["copied"];
        if copied["commit"].is_object() {
            return Ok((fs::metadata(path)?.modified()?, has_later_record));
        }
        has_later_record |= copied["item"].is_object();
    }
    anyhow::bail!("the replica has no complete round")
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}
