//! Real etcd clusters of each release get a random past, are adopted under writes, and go back to etcd.
//!
//! One seed of each release runs by default, and a hundred with `EYRIE_LONG=1`. `EYRIE_SEED` is the first one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::load::Rng;
use eyrie_tests::peers::ETCD_RELEASES;
use eyrie_tests::ports;
use eyrie_tests::store::{Setup, Store, bounded};
use serde_json::Value;

use crate::store::etcd_format::restore;
use crate::store::writer::Writer;

const LIMIT: Duration = Duration::from_secs(90);
const PASSWORD: &str = "secret";
const FLAGS: [&str; 4] =
    ["--bcrypt-cost=4", "--strict-reconfig-check=false", "--heartbeat-interval=50", "--election-timeout=500"];
const AT_ONCE: u64 = 4;

/// ID, peer URLs, and whether it is a learner.
type MemberList = BTreeSet<(u64, String, bool)>;

#[test]
fn an_etcd_with_any_past_is_adopted_and_can_go_back() -> Result<()> {
    let count = if std::env::var_os("EYRIE_LONG").is_some() { 100 } else { AT_ONCE };
    let first = std::env::var("EYRIE_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(0);
    let next = AtomicU64::new(first);
    let run_seeds = || {
        let seeds =
            std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|seed| *seed < first + count);
        seeds.filter_map(|seed| Some(format!("EYRIE_SEED={seed}: {:#}", run(seed).err()?))).collect::<Vec<_>>()
    };

    let failures: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..AT_ONCE).map(|_| scope.spawn(run_seeds)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
    });
    ensure!(failures.is_empty(), "{} of {count} seeds have failed:\n{}", failures.len(), failures.join("\n\n"));
    Ok(())
}

fn run(seed: u64) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let release = ETCD_RELEASES.get(seed as usize % 4);
    let etcd = release.map_or_else(Program::old_upstream, |release| Program::etcd(release))?;
    let mut world = World::start(etcd, dir.path(), Rng::new(seed))?;

    let outcome = world.live().and_then(|()| world.adopt()).and_then(|()| world.go_back());
    let logs: String =
        world.members.iter().map(|member| format!("\n--- {}\n{}", member.setup.name, member.log_tail(4))).collect();
    let story = format!("seed {seed}, etcd {}: {}", release.unwrap_or(&"3.5.1"), world.story.join(", "));
    println!("{story}: {}", if outcome.is_ok() { "passed" } else { "FAILED" });
    outcome.with_context(|| story + &logs)
}

struct World {
    etcd: Program,
    dir: PathBuf,
    rng: Rng,
    flags: Vec<&'static str>,
    /// The first one is a voter.
    members: Vec<Store>,
    /// The names of the learners.
    learners: BTreeSet<String>,
    has_login: bool,
    story: Vec<String>,
}

impl World {
    fn start(etcd: Program, dir: &Path, mut rng: Rng) -> Result<Self> {
        let mut flags = FLAGS.to_vec();
        flags.extend((rng.below(2) == 0).then_some("--snapshot-count=7"));
        let count = 1 + 2 * rng.below(2) as usize;
        let members = Cluster::start(&etcd, &dir.join("first"), count, &flags)?.members;
        let story = vec![format!("{count} members, {:?}", &flags[FLAGS.len()..])];
        Ok(Self { etcd, dir: dir.to_owned(), rng, flags, members, learners: BTreeSet::new(), has_login: false, story })
    }

    fn live(&mut self) -> Result<()> {
        for step in 0..3 + self.rng.below(4) {
            self.ctl(&["put", &format!("past/{step}"), "value"])?;
            let at = self.rng.below(self.members.len() as u64) as usize;
            match self.rng.below(9) {
                0 | 1 if self.members.len() < 4 && self.learners.is_empty() => self.grow(step),
                2 if at > 0 => self.remove(at),
                3 => self.move_member(at),
                4 => self.force_new_cluster(),
                5 => self.restore_cluster(step),
                6 if !self.has_login => self.enable_login(),
                7 => self.kill(at),
                _ => self.attach_lease(step),
            }?;
        }
        Ok(())
    }

    fn grow(&mut self, step: u64) -> Result<()> {
        let mut setup = Cluster::setups(&self.etcd, &self.dir.join(format!("grown-{step}")), 1, &self.flags)?.remove(0);
        setup.name = format!("n{step}");
        self.story.push(format!("{} joins as a learner", setup.name));
        self.change_members(&["add", &setup.name, "--learner", "--peer-urls", &setup.peer_url], |list| {
            list.iter().any(|(_, url, _)| *url == setup.peer_url)
        })?;
        setup.initial_cluster = format!("{},{}={}", self.list_urls(), setup.name, setup.peer_url);
        self.members.push(setup.clone().flags(&["--initial-cluster-state=existing"]).spawn()?);

        if self.rng.below(4) == 0 {
            self.learners.insert(setup.name);
            return self.members[self.members.len() - 1].wait_for_log("ready to serve client requests", LIMIT);
        }
        self.story.push("and is promoted".into());
        let id = self.find_id(&setup)?;
        self.change_members(&["promote", &id], |list| list.iter().all(|(.., is_learner)| !is_learner))
    }

    fn remove(&mut self, at: usize) -> Result<()> {
        let setup = self.members[at].setup.clone();
        self.story.push(format!("{} is removed", setup.name));
        self.change_members(&["remove", &self.find_id(&setup)?], |list| {
            list.iter().all(|(_, url, _)| *url != setup.peer_url)
        })?;
        self.learners.remove(&self.members.remove(at).setup.name);
        Ok(())
    }

    fn move_member(&mut self, at: usize) -> Result<()> {
        let mut setup = self.members[at].setup.clone();
        self.story.push(format!("{} gets another peer URL", setup.name));
        let id = self.find_id(&setup)?;
        let old_url = setup.peer_url.clone();
        setup.peer_port = ports::free()?;
        setup.peer_url = format!("http://127.0.0.1:{}", setup.peer_port);

        // it listens on both, so that the change reaches it
        let both = format!("--listen-peer-urls={old_url},{}", setup.peer_url);
        self.members[at].stop()?;
        self.members[at] = setup.clone().flags(&[&both]).spawn()?;
        self.change_members(&["update", &id, "--peer-urls", &setup.peer_url], |list| {
            list.iter().any(|(_, url, _)| *url == setup.peer_url)
        })
    }

    fn force_new_cluster(&mut self) -> Result<()> {
        self.story.push("--force-new-cluster".into());
        self.members.iter_mut().try_for_each(|member| member.stop().map(drop))?;
        self.members.truncate(1);
        self.learners.clear();

        let setup = self.members[0].setup.clone();
        self.members[0] = setup.clone().flags(&["--force-new-cluster"]).start()?;
        self.members[0].setup = setup;
        Ok(())
    }

    fn restore_cluster(&mut self, step: u64) -> Result<()> {
        let count = 1 + 2 * self.rng.below(2) as usize;
        self.story.push(format!("a restore to {count} members"));
        let snapshot = self.save()?;
        let setups = Cluster::setups(&self.etcd, &self.dir.join(format!("restored-{step}")), count, &self.flags)?;
        setups.iter().try_for_each(|setup| setup.restore(Path::new(&snapshot)))?;
        self.learners.clear();
        self.members = setups.iter().map(Setup::spawn).collect::<Result<_>>()?;
        Ok(())
    }

    fn enable_login(&mut self) -> Result<()> {
        self.story.push("a login".into());
        for words in [
            &["user", "add", &format!("root:{PASSWORD}")][..],
            &["user", "grant-role", "root", "root"],
            &["auth", "enable"],
        ] {
            // An attempt without an answer may have had its effect.
            let is_done = |said: String| said.contains("already exists") || said.contains("user name is empty");
            retry(LIMIT, || match self.ctl_at(0, words) {
                Err(error) if !is_done(error.to_string()) => Err(error),
                _ => Ok(()),
            })?;
        }
        self.has_login = true;
        Ok(())
    }

    fn kill(&mut self, at: usize) -> Result<()> {
        self.story.push(format!("{} is killed", self.members[at].setup.name));
        self.members[at].kill9()?;
        self.members[at].spawn_again()
    }

    fn attach_lease(&mut self, step: u64) -> Result<()> {
        self.story.push("a lease".into());
        let granted = self.ctl(&["lease", "grant", "900"])?;
        let id = granted.split_whitespace().nth(1).context("its ID")?;
        self.ctl(&["put", &format!("past/leased-{step}"), "value", "--lease", id]).map(drop)
    }

    fn adopt(&mut self) -> Result<()> {
        let keys = self.read_keys("past/")?;
        let members = self.list_members()?;
        let setups: Vec<Setup> = self.members.iter().map(|member| member.setup.clone()).collect();
        let writer = Writer::start_as(&setups, self.has_login.then_some(PASSWORD))?;
        writer.progresses()?;

        let is_together = self.rng.below(2) == 0;
        let is_killed = self.rng.below(2) == 0;
        self.story.push(format!("adopted (together: {is_together}, killed: {is_killed})"));
        let end = |member: &mut Store| if is_killed { member.kill9() } else { member.stop().map(drop) };
        if is_together {
            self.members.iter_mut().try_for_each(end)?;
        }
        let initial_cluster = self.list_urls();
        let voters = setups.len() - self.learners.len();
        let mut adopted_voters = 0;
        for (member, etcd) in self.members.iter_mut().zip(setups) {
            if !is_together {
                end(member)?;
            }
            adopted_voters += usize::from(!self.learners.contains(&etcd.name));
            let flags = ["--adopt-data", FLAGS[0], FLAGS[2], FLAGS[3]].map(Into::into).into();
            *member =
                Setup { program: Program::under_test()?, flags, initial_cluster: initial_cluster.clone(), ..etcd }
                    .spawn()?;
            member.wait_for_log("opened the store", LIMIT)?;
            if !is_together && 2 * adopted_voters != voters {
                writer.progresses()?;
            }
        }
        writer.progresses()?;

        self.check_writes(&writer.stop()?)?;
        ensure!(self.read_keys("past/")? == keys, "the keys have changed");
        let adopted = self.list_members()?;
        ensure!(adopted == members, "etcd had the members {members:?}, Eyrie has {adopted:?}");
        self.check_login()
    }

    fn go_back(&mut self) -> Result<()> {
        let keys = self.read_keys("")?;
        let snapshot = self.save()?;
        let setup = Cluster::setups(&self.etcd, &self.dir.join("back"), 1, &self.flags)?.remove(0);
        let restored = restore(&setup, &snapshot).output()?;
        ensure!(restored.status.success(), "{restored:?}");
        self.members = vec![setup.spawn()?];
        ensure!(self.read_keys("")? == keys, "etcd has other keys after the way back");
        self.check_login()
    }

    /// Two stores that serve at once would give a revision twice.
    fn check_writes(&self, acknowledged: &[(String, i64)]) -> Result<()> {
        ensure!(acknowledged.is_sorted_by(|one, next| one.1 < next.1), "revisions have gone back: {acknowledged:?}");
        let voters = self.members.iter().enumerate().filter(|(_, member)| !self.learners.contains(&member.setup.name));
        for (at, member) in voters {
            let keys = retry(LIMIT, || self.ctl_at(at, &["get", "written/", "--prefix", "--keys-only"]))?;
            let keys: BTreeSet<&str> = keys.lines().collect();
            let lost: Vec<_> = acknowledged.iter().filter(|(key, _)| !keys.contains(key.as_str())).collect();
            ensure!(lost.is_empty(), "{} lacks {lost:?}", member.setup.name);
        }
        Ok(())
    }

    fn check_login(&self) -> Result<()> {
        let is_refused = !self.members[0].etcdctl(&["get", "past/0", "--command-timeout=30s"])?.status.success();
        ensure!(is_refused == self.has_login, "a client without a login is refused: {is_refused}");
        Ok(())
    }

    /// The pairs with their revisions and leases.
    fn read_keys(&self, prefix: &str) -> Result<Value> {
        Ok(serde_json::from_str::<Value>(&self.ctl(&["get", prefix, "--prefix", "-w", "json"])?)?["kvs"].take())
    }

    fn list_members(&self) -> Result<MemberList> {
        let list: Value = serde_json::from_str(&self.ctl(&["member", "list", "-w", "json"])?)?;
        let read = |member: &Value| {
            Some((member["ID"].as_u64()?, member["peerURLs"][0].as_str()?.to_owned(), member["isLearner"] == true))
        };
        list["members"].as_array().context("a list")?.iter().map(|member| read(member).context("a member")).collect()
    }

    /// Repeats a change until it shows, since an attempt without an answer may have had its effect.
    fn change_members(&self, words: &[&str], is_done: impl Fn(&MemberList) -> bool) -> Result<()> {
        // with logins, a follower of etcd 3.5.1 cannot forward a promotion
        let candidates = if words[0] == "promote" { self.members.len() } else { 1 };
        let mut asked = (0..candidates).cycle();
        retry(LIMIT, || {
            let outcome = self.ctl_at(asked.next().unwrap_or(0), &[&["member"], words].concat());
            ensure!(is_done(&self.list_members()?), "{outcome:?}");
            Ok(())
        })
    }

    fn find_id(&self, member: &Setup) -> Result<String> {
        let found = self.list_members()?.into_iter().find(|(_, url, _)| *url == member.peer_url);
        Ok(format!("{:x}", found.context("it is not listed")?.0))
    }

    fn list_urls(&self) -> String {
        self.members
            .iter()
            .map(|member| format!("{}={}", member.setup.name, member.setup.peer_url))
            .collect::<Vec<_>>()
            .join(",")
    }

    fn save(&self) -> Result<String> {
        let path = self.dir.join("snapshot.db").display().to_string();
        self.ctl(&["snapshot", "save", &path]).map(|_| path)
    }

    fn ctl(&self, words: &[&str]) -> Result<String> {
        retry(LIMIT, || self.ctl_at(0, words))
    }

    fn ctl_at(&self, at: usize, words: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.etcd.ctl[0]);
        command.args(["--endpoints", &self.members[at].endpoint()]).args(words);
        command.args(self.has_login.then(|| format!("--user=root:{PASSWORD}")));
        let output = bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), LIMIT)?;
        ensure!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}
