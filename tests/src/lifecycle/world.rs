//! One installation: a store, a bucket, an archive and its writers, with what the test knows about them.

use crate::fake_milvus::FakeMilvus;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use anyhow::Result;
use rustix::process::Signal;

use super::archive_losses::SavedArchive;
use super::archive_steps::{Damage, FileKind};
use super::backup_steps::{SEGMENT_AGES_MS, Writer};
use super::listing::{Listing, Point};
use super::milvus_steps::Upload;
use super::model::{Model, State};
use super::oracle::Oracle;
use super::program::{CONSOLE_TOKEN, Shell};
use super::queue::Queue;
use super::source::{PASSWORD, Source};
use super::steps::{Action, Step};
use super::storage::Storage;
use crate::ports;

/// The policy that deletes the most.
pub(super) const RETENTION: &str =
    "retention: { fulls: [{ every: 1s, keep: 2s }], keep-last: 1, tail: 1m, min-age: 1s, superseded: 1s }";

/// Until it learns of its successor, a resumed agent reports what it knew before its pause. That is left out.
const RECEIVER: &str = "test ! -e receiver-down && { test -e replaced-$PPID || awk 1 >> notices; }";

/// S3 refuses the requests of a machine whose clock is off by fifteen minutes.
const S3_CLOCK_OFFSET_MAX_SECS: i64 = 800;

/// The ports of one history at a time.
pub(super) struct Ports {
    client: u16,
    peer: u16,
    pub(super) milvus: u16,
    /// For a paused agent, a running one, and the one that replaces it.
    pub(super) agents: [AgentPorts; 3],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct AgentPorts {
    pub(super) agent: u16,
    pub(super) console: u16,
}

/// What the first release does not have. The test also runs on that release, to show that it finds its faults.
#[derive(Clone, Copy)]
pub(super) struct Features {
    pub(super) has_status: bool,
    pub(super) has_rebuild: bool,
    pub(super) has_allow_unencrypted: bool,
    pub(super) has_bucket_job: bool,
    pub(super) has_holds_and_replicas: bool,
    pub(super) has_format_2: bool,
    pub(super) has_stored_findings: bool,
}

pub(super) struct World {
    pub(super) writer: Option<Writer>,
    pub(super) paused: Option<Writer>,
    pub(super) source: Source,
    pub(super) queue: Option<Queue>,
    /// Milvus's API, if the configuration has its address.
    pub(super) milvus: Option<FakeMilvus>,
    pub(super) is_password_changed: bool,
    pub(super) is_receiver_down: bool,
    pub(super) storage: Storage,
    /// The folder of the replica, relative to that of the history.
    pub(super) replica_dir: String,
    /// Whether a replica has become the archive.
    pub(super) has_promoted: bool,
    pub(super) saved_archive: Option<SavedArchive>,
    /// Which of two machines runs the commands: each has its own state directory.
    pub(super) machine: usize,
    pub(super) shell: Rc<Shell>,
    pub(super) ports: Rc<Ports>,
    pub(super) features: Features,
    pub(super) model: Model,
    pub(super) oracle: Oracle,
    pub(super) damage: Damage,
    /// The state in the snapshot `saved.db`.
    pub(super) saved_state: Option<State>,
    /// The public keys of the files `0.key`, `1.key` and so on.
    pub(super) keys: Vec<String>,
    /// Keys before this one were rotated out, and no command gets them.
    pub(super) first_key: usize,
    /// The configured one of them.
    pub(super) recipient: Option<usize>,
    pub(super) allows_unencrypted: bool,
    /// The configured ports.
    pub(super) agent_ports: AgentPorts,
    pub(super) segment_age_ms: u64,
    /// Whether the next run of the backup stores even a single object in a pack.
    makes_packs: bool,
    pub(super) clock_offset_secs: i64,
    pub(super) has_failed_drill: bool,
    /// The points that are held, and were complete when the archive was last intact.
    pub(super) held: Vec<Point>,
    /// The output of `list` on the replica, after the last copy.
    pub(super) replica: Listing,
    /// The lines with which copies have reported damaged files of the archive.
    pub(super) copied_damage: std::collections::BTreeSet<String>,
    /// The files of others among those of the archive.
    pub(super) foreign_files: Vec<String>,
}

impl Ports {
    /// Claims ports until this process ends.
    pub(super) fn claim() -> Result<Self> {
        let agent = || anyhow::Ok(AgentPorts { agent: ports::free()?, console: ports::free()? });
        Ok(Self {
            client: ports::free()?,
            peer: ports::free()?,
            milvus: ports::free()?,
            agents: [agent()?, agent()?, agent()?],
        })
    }
}

impl World {
    /// Starts an empty store. Milvus and the backup begin with their first steps.
    pub(super) fn start(
        shell: Rc<Shell>,
        ports: Rc<Ports>,
        features: Features,
        storage: Storage,
        has_queue: bool,
    ) -> Result<Self> {
        let mut world = Self {
            writer: None,
            paused: None,
            source: Source::new(shell.clone(), ports.client, ports.peer)?,
            queue: has_queue.then(|| Queue::start(&shell.dir.join("queue"))).transpose()?,
            milvus: None,
            is_password_changed: false,
            is_receiver_down: false,
            storage,
            replica_dir: "./replica".into(),
            has_promoted: false,
            saved_archive: None,
            machine: 0,
            agent_ports: ports.agents[0],
            shell,
            ports,
            features,
            model: Model::default(),
            oracle: Oracle::default(),
            damage: Damage::default(),
            saved_state: None,
            keys: Vec::new(),
            first_key: 0,
            recipient: None,
            allows_unencrypted: false,
            segment_age_ms: SEGMENT_AGES_MS[1],
            makes_packs: false,
            clock_offset_secs: 0,
            has_failed_drill: false,
            held: Vec::new(),
            replica: Listing::default(),
            copied_damage: Default::default(),
            foreign_files: Vec::new(),
        };

        world.shell.record(format!("mkdir bucket spool; printf {CONSOLE_TOKEN} > token; printf {PASSWORD} > password"));
        std::fs::create_dir(world.shell.dir.join("bucket"))?;
        std::fs::create_dir(world.shell.dir.join("spool"))?;
        std::fs::write(world.shell.dir.join("token"), CONSOLE_TOKEN)?;
        std::fs::write(world.shell.dir.join("password"), PASSWORD)?;
        world.write_config()?;
        world.continue_on("data", &State::default())?;
        Ok(world)
    }

    pub(super) fn execute(&mut self, step: Step) -> Result<()> {
        // Long because it is a table.
        let choice = step.choice;
        if matches!(step.action, Action::Take | Action::KillTake | Action::StartTail | Action::StartAgent) {
            self.makes_packs = self.features.has_format_2 && choice % 5 >= 2;
            self.write_config()?;
        }

        match step.action {
            Action::CreateCollection => self.create_collection(choice),
            Action::DropCollection => self.drop_collection(choice),
            Action::Insert => self.insert(choice),
            Action::Flush => self.flush(choice, Upload::Complete),
            Action::FlushMany => self.flush_many(choice),
            Action::FlushWithoutObject => self.flush(choice, Upload::Missing),
            Action::FlushShortObject => self.flush(choice, Upload::Short),
            Action::DeleteRows => self.delete_rows(choice),
            Action::CompactSegments => self.compact_segments(choice),
            Action::CollectGarbage => self.collect_garbage(choice),
            Action::LoseObject => {
                self.lose_object(choice);
                Ok(())
            }
            Action::ShortenObject => self.shorten_object(choice),
            Action::RewriteObject => self.rewrite_object(choice),
            Action::ReturnObjects => self.return_objects(),
            Action::WriteRows => self.write_rows(choice),
            Action::SaveCheckpoint => self.save_checkpoint(choice),

            Action::CompactEtcd => self.compact_etcd(),
            Action::SourceOutage => self.interrupt_source(),
            Action::EmptySource => self.empty_source(),
            Action::SaveSource => self.save_source(),
            Action::SetSourceBack => self.set_source_back(),
            Action::Restore => self.restore(choice),
            Action::AddUser => self.add_user(),

            Action::Take => self.take(),
            Action::KillTake => self.kill_take(choice),
            Action::StartTail => self.start_tail(choice),
            Action::StartAgent => self.start_agent(choice),
            Action::Stop => self.stop_writer(Signal::TERM, "TERM"),
            Action::Kill => self.stop_writer(Signal::KILL, "KILL"),
            Action::Pause => self.pause(),
            Action::Resume => self.resume(),
            Action::ChangeRecipients => self.change_recipients(choice),
            Action::ChangeClock => self.change_clock(choice),

            Action::DamageObject => self.damage_file(FileKind::Object, choice),
            Action::DamageIndex => self.damage_file(FileKind::Index, choice),
            Action::DamageMetadata => self.damage_file(FileKind::Metadata, choice),
            Action::DamageRecord => self.damage_file(FileKind::Record, choice),
            Action::DamageLoneReplica => self.damage_lone_replica(choice),
            Action::AddForeignFile => self.add_foreign_file(choice),
            Action::Verify => self.verify(choice),
            Action::Repair => self.repair(),
            Action::Expire => self.expire(choice),
            Action::RestoreLatest => self.restore_latest(),
            Action::Drill => self.drill(choice),
            Action::DamageRows => self.damage_file(FileKind::Rows, choice),
            Action::OutliveRetention => self.outlive_retention(choice),
            Action::SaveArchive => self.save_archive(),
            Action::RollBackArchive => self.roll_back_archive(),
            Action::RebuildCatalog => self.rebuild_catalog(choice),
            Action::ChangeMachine => self.change_machine(),
            Action::PromoteReplica => self.promote_replica(choice),
            Action::CompleteSetup => self.complete_setup(),
            Action::ToggleReceiver => self.toggle_receiver(),
            Action::TogglePassword => self.toggle_password(),
            Action::FailJob => self.fail_job(choice),
            Action::UseMilvus if self.features.has_stored_findings && self.milvus.is_none() => {
                self.start_milvus().and_then(|()| self.write_config())
            }
            Action::UseQueue | Action::UseS3 | Action::UseMilvus => Ok(()),
        }
    }

    /// Writes `eyrie.yaml`. Retention deletes whatever it may, and only `full` has a schedule.
    pub(super) fn write_config(&self) -> Result<()> {
        let dir = self.shell.dir.display();
        let endpoint = self.source.endpoint();
        let segment_age_ms = self.segment_age_ms;
        let AgentPorts { agent, console } = self.agent_ports;
        // histories damage Milvus's bucket on purpose, and the pages are compared with the archive
        let bucket_job = if self.features.has_bucket_job { ", bucket: never" } else { "" };
        let packs = if self.makes_packs { ", pack-from: 1" } else { "" };
        let queue = self.queue.as_ref().map(|_| format!(", queue: {{ type: rocksmq, path: {dir}/queue }}"));
        let queue = queue.unwrap_or_default();
        let login =
            format!(", address: \"127.0.0.1:{}\", user: root, password: !file {dir}/password", self.ports.milvus);
        let login = if self.milvus.is_some() { login } else { String::new() };
        let spool = if self.features.has_stored_findings { format!(", temp-dir: {dir}/spool") } else { String::new() };
        let archive = self.storage.settings();
        let machine = self.machine;
        let mut text = format!(
            "source: {{ endpoints: [\"{endpoint}\"], user: root, password: !file {dir}/password{spool} }}
milvus: {{ bucket: {dir}/bucket{packs}{queue}{login} }}
archive: {{ {archive} }}
state: {dir}/state{machine}
tail: {{ segment-age-ms: {segment_age_ms} }}
{RETENTION}
agent: {{ listen: \"127.0.0.1:{agent}\", healthy-lag-secs: 10, notify: [{{ command: [sh, -c, \"{RECEIVER}\"] }}],
  full: \"0 * * * *\", reconcile: never, verify: never, verify-data: never, expire: never{bucket_job} }}
console: {{ listen: \"127.0.0.1:{console}\", admin-token: !file {dir}/token }}
"
        );
        if let Some(index) = self.recipient {
            text += &format!("recipients: [{}]\n", self.keys[index]);
        }
        if self.allows_unencrypted {
            text += "allow-unencrypted: true\n";
        }

        let path = self.shell.dir.join("eyrie.yaml");
        if std::fs::read_to_string(&path).ok().as_ref() != Some(&text) {
            self.shell.record(format!("cat > eyrie.yaml <<END\n{text}END"));
            std::fs::write(path, text)?;
        }
        Ok(())
    }

    /// The flags for all private keys, each after a space.
    pub(super) fn identities(&self) -> String {
        (self.first_key..self.keys.len()).map(|index| format!(" --identity {index}.key")).collect()
    }

    /// Whether Milvus's bucket has every object that the present state requires.
    pub(super) fn can_be_archived(&self) -> bool {
        self.unavailable_objects(self.model.current()).is_empty()
    }

    /// Whether there is no writer, or one that is known to work.
    pub(super) fn is_writer_responsive(&self) -> bool {
        self.writer.is_none() || self.can_be_archived()
    }

    /// Whether the clock may go forward by so much.
    pub(super) fn can_advance_clock(&self, secs: i64) -> bool {
        matches!(self.storage, Storage::Folder(_)) || self.clock_offset_secs + secs <= S3_CLOCK_OFFSET_MAX_SECS
    }

    /// Changes the clock of the backup, and of Milvus's messages.
    pub(super) fn advance_clock(&mut self, secs: i64) -> Result<()> {
        self.clock_offset_secs += secs;
        self.shell.set_clock(self.clock_offset_secs)?;
        let Some(queue) = &self.queue else { return Ok(()) };
        queue.set_clock(self.clock_offset_secs);
        queue.tick().map(drop)
    }

    /// The names of the files below a folder of the archive, sorted, without those of others.
    pub(super) fn archive_files(&self, folder: &str) -> Result<Vec<String>> {
        Ok(self.storage.list(folder)?.into_keys().filter(|name| !self.foreign_files.contains(name)).collect())
    }

    /// A hash that changes with any file in these folders of the archive.
    pub(super) fn hash_files(&self, folders: &[&str]) -> Result<u64> {
        let mut hasher = DefaultHasher::new();
        for folder in folders {
            self.storage.list(folder)?.hash(&mut hasher);
        }
        Ok(hasher.finish())
    }

    /// The texts of the catalog's records, newest first.
    pub(super) fn read_records(&self) -> Result<impl Iterator<Item = String>> {
        let contents = self.archive_files("catalog")?.into_iter().rev().map(|name| self.storage.read(&name));
        Ok(contents.map(|content| String::from_utf8_lossy(&content.unwrap_or_default()).into_owned()))
    }

    /// The text of the newest catalog record; empty if there is none.
    pub(super) fn newest_record(&self) -> Result<String> {
        Ok(self.read_records()?.next().unwrap_or_default())
    }
}
