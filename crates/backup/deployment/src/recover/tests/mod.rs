//! Recoveries of a simulated site, which checks the order of stops and writes.

use crate::recover::task::Task;
use std::collections::{BTreeMap, BTreeSet};

use eyrie_test_support::assert_says;
use serde_json::json;

use super::task::{
    Archive, Collection, Damage, Findings, Live, Loss, Member, Order, Preview, Reply, Restored, Snapshot, Verified,
    Written,
};
use super::*;
use crate::{Error, ErrorKind, Result};

mod beside;
mod own_store;
mod proof;
mod queue;
mod workers;

const ALL_PARTS: [Part; 3] = [Part::Milvus, Part::Agent, Part::Store];

struct FakeSite {
    layout: Layout,
    findings: Findings,
    members_with_data: usize,
    journal: Option<Journal>,
    started: BTreeSet<Part>,
    /// The revision that a restore gives now.
    revision: i64,
    /// What was written, in order.
    written: Vec<String>,
    /// The command is killed after this many changes.
    changes_left: usize,
    neighbors: Vec<Neighbor>,
    /// The agent of another Milvus that writes to the archive.
    other_writer: Option<String>,
    /// The tasks of all workers, in order.
    tasks: Vec<Task>,
    /// Why the topics must stay.
    unarchived_write: Option<String>,
    /// Whether the store serves the restored data once it runs.
    is_store_restored: bool,
}

impl FakeSite {
    fn new(live: Result<Live, String>) -> Self {
        let member =
            |at| Member { name: format!("m{at}"), peer_urls: format!("http://m{at}:2380"), data_dir: "/v/d".into() };
        let store = StoreLayout {
            members: (0..3).map(member).collect(),
            mount_paths: vec!["/v".into(); 3],
            format: StoreFormat::Etcd,
        };
        let preview = Preview {
            timeline: 1,
            collections: vec![birds(10)],
            roots: vec!["by-dev".into()],
            rows_until: Some("noon".into()),
            ..Preview::default()
        };
        let archive = Archive { timeline: 1, collection_count: 1, ..Archive::default() };
        let layout = Layout {
            name: "ns/r".into(),
            root: "by-dev".into(),
            version: Some("2.6.3".into()),
            topic_prefix: "by-dev".into(),
            woodpecker_prefix: Some("woodpecker".into()),
            address: None,
            store: Ok(store),
            is_embedded: false,
            queue: QueueLayout::Rocksmq("/q".into()),
            replicas: Replicas::new(),
            locations: crate::init::Locations::default(),
            one_worker_because: None,
            status_command: "status".into(),
        };
        let findings = Findings {
            live,
            archive,
            preview: Some(Ok(preview)),
            is_bucket_used: false,
            signs_of_life: SignsOfLife::default(),
        };
        let started = ALL_PARTS.into();
        Self {
            layout,
            findings,
            members_with_data: 0,
            journal: None,
            started,
            revision: 7,
            written: Vec::new(),
            changes_left: usize::MAX,
            neighbors: Vec::new(),
            other_writer: None,
            tasks: Vec::new(),
            unarchived_write: None,
            is_store_restored: true,
        }
    }

    fn survive(&mut self) -> Result<()> {
        self.changes_left = self.changes_left.checked_sub(1).ok_or(Error::new(ErrorKind::Tool, "killed"))?;
        Ok(())
    }

    fn recover(&mut self, options: &Options) -> Result<Option<Report>> {
        let mut recovery = Recovery { site: self, options, progress: &|_| {} };
        let Prepared::Plan(journal) = recovery.prepare()? else { return Ok(None) };
        let report = recovery.execute(*journal)?;
        self.delete_journal()?;
        Ok(Some(report))
    }

    /// The message of a refusal that has changed nothing.
    fn refusal(mut self, options: &Options) -> String {
        let started = self.started.clone();
        let message = self.recover(options).unwrap_err().to_string();
        assert!(self.journal.is_none() && self.written.is_empty() && self.started == started, "{message}");
        message
    }

    fn restore(&mut self, name: &str) -> Written {
        let may_run = |part: &Part| *part == Part::Store && self.layout.store.is_err();
        assert!(self.started.iter().all(may_run), "{name} is written while {:?} runs", self.started);
        self.written.push(name.to_owned());
        let metadata = Some(Restored { revision: self.revision, ..Restored::default() });
        Written { metadata, moved: vec![format!("{}/d/old", StoreLayout::MOUNT)], ..Written::default() }
    }
}

impl Site for FakeSite {
    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn read_journal(&mut self) -> Result<Option<Journal>> {
        Ok(self.journal.clone())
    }

    fn write_journal(&mut self, journal: &Journal) -> Result<()> {
        self.journal = serde_json::from_value(json!(journal)).unwrap();
        self.survive()
    }

    fn delete_journal(&mut self) -> Result<()> {
        self.journal = None;
        Ok(())
    }

    fn is_started(&self, part: Part) -> Result<bool> {
        Ok(self.started.contains(&part))
    }

    fn advise_pause(&self, _: Part) -> String {
        "pause it".into()
    }

    fn stop(&mut self, part: Part) -> Result<()> {
        self.started.remove(&part);
        self.survive()
    }

    fn start(&mut self, part: Part, _: &Replicas) -> Result<()> {
        assert!(part == Part::Store || self.started.contains(&Part::Store), "{part:?} starts before the store");
        self.started.insert(part);
        self.survive()
    }

    fn end_workers(&mut self) -> Result<()> {
        self.survive()
    }

    fn has_volume(&self, _: usize) -> Result<bool> {
        Ok(true)
    }

    fn neighbors(&self, _: Option<&str>) -> Result<Vec<Neighbor>> {
        Ok(self.neighbors.clone())
    }

    fn run_workers(&mut self, orders: &[Order], progress: Progress<'_>) -> Result<Vec<Reply>> {
        orders.iter().map(|order| self.run_worker(Access::Archive, None, order, progress)).collect()
    }

    fn run_worker(&mut self, access: Access, _: Option<&str>, order: &Order, _: Progress<'_>) -> Result<Reply> {
        self.tasks.push(order.task.clone());
        let reply = match &order.task {
            Task::Examine(_) => json!(self.findings),
            Task::InspectMember { .. } => {
                json!(matches!(access, Access::ReadMember(at) if at < self.members_with_data))
            }
            Task::ArchiveRows => {
                assert!(self.started.contains(&Part::Milvus) && self.started.contains(&Part::Agent));
                json!(null)
            }
            Task::Hold { .. } | Task::Release { .. } | Task::ProbeBucket => json!(null),
            Task::WatchArchive => json!(self.other_writer),
            Task::CopyShare { point, number, count, .. } => {
                assert_eq!(self.started.contains(&Part::Milvus), point.is_none());
                self.written.push(format!("{number}/{count}"));
                json!(Written { objects_copied: 10, ..Written::default() })
            }
            Task::TakeShare { number, count } => {
                assert!(!self.started.contains(&Part::Agent) && order.keys.is_empty());
                self.written.push(format!("{number}/{count}"));
                json!(task::Taken { objects: 10, ..task::Taken::default() })
            }
            Task::Heal { label } => {
                assert!(self.started.contains(&Part::Milvus), "Milvus was stopped before its files are back");
                self.written.push("objects".into());
                json!(Written { kept_objects: Some(label.clone()), ..Written::default() })
            }
            Task::ClearQueue { .. } => {
                assert!(order.stopped.contains(&Part::Milvus) && !self.started.contains(&Part::Milvus));
                json!(self.unarchived_write)
            }
            Task::RestoreData { .. } => {
                assert!(order.stopped.contains(&Part::Milvus));
                json!(self.restore("data"))
            }
            Task::WriteSnapshot { .. } => json!(Snapshot::new(self.restore("snapshot").metadata.unwrap(), b"keys")),
            Task::AwaitStore { .. } if !self.is_store_restored => {
                return Ok(Reply {
                    eyrie_recover: Err(task::Failure { what: "it is empty".into(), next: String::new() }),
                });
            }
            Task::RestoreMember { member, .. } => json!(self.restore(&member.name)),
            Task::AwaitStore { digest, .. } => {
                assert_eq!(digest.is_some(), self.layout.store.is_err(), "the user may restore another snapshot");
                json!(null)
            }
            Task::Verify(_) => json!(Verified::default()),
        };
        self.survive()?;
        Ok(Reply { eyrie_recover: Ok(reply) })
    }
}

fn birds(rows: u64) -> Collection {
    Collection { id: 1, name: "default.birds".into(), rows, deletes: 0, counted: None }
}

fn healthy() -> Live {
    Live {
        collections: vec![birds(25)],
        roots: vec!["by-dev".into()],
        is_running: true,
        is_archived: true,
        has_row_log: true,
        ..Live::default()
    }
}

fn options(at: Option<&str>) -> Options {
    Options {
        choice: Choice { at: at.map(Into::into), ..Choice::default() },
        absolute_at: at.map(Into::into),
        is_queue_empty: false,
        starts_over: false,
        is_dry_run: false,
        snapshot_folder: "/nowhere".into(),
        timeout: Duration::ZERO,
        keys: Secret::new("AGE-SECRET-KEY-1CANARY"),
        flags: vec!["--kubernetes".into(), "ns/r".into()],
        now_secs: 1000,
    }
}

/// A recovery of an emptied store that was killed after this many changes.
fn killed_after(changes: usize) -> FakeSite {
    let mut site = FakeSite { changes_left: changes, ..FakeSite::new(Ok(Live::default())) };
    site.recover(&options(None)).unwrap_err();
    FakeSite { changes_left: usize::MAX, ..site }
}

#[test]
fn a_recovery_that_is_killed_after_any_change_continues() {
    let mut whole = FakeSite::new(Ok(Live::default()));
    let report = whole.recover(&options(None)).unwrap().unwrap();
    assert_eq!(whole.written, ["data", "m0", "m1", "m2"]);
    assert!(report.moved.contains(&"m2: /v/d/old".to_owned()), "{report}");

    for changes in 0..usize::MAX - whole.changes_left {
        let mut site = killed_after(changes);
        assert!(!json!(site.journal).to_string().contains("CANARY"));
        site.recover(&options(None)).unwrap().unwrap();

        site.written.dedup();
        assert_eq!(site.written, whole.written, "killed after {changes}");
        assert!(site.journal.is_none() && site.started.len() == 3);
    }
}

#[test]
fn a_healthy_milvus_is_rolled_back_only_with_at() {
    let mut site = FakeSite::new(Ok(healthy()));
    assert!(site.recover(&options(None)).unwrap().is_none());
    assert!(site.written.is_empty());

    let report = site.recover(&options(Some("7"))).unwrap().unwrap().to_string();
    assert_says!(report, "rows_go_back", "default.birds", 25, 10);
    assert_says!(report, "how_to_undo", "eyrie recover --kubernetes ns/r --timeline 1 --at latest");
}

#[test]
fn a_rollback_names_the_keys_of_other_programs() {
    let mut site = FakeSite::new(Ok(Live { other_keys: [("/filer/".into(), 12)].into(), ..healthy() }));
    let report = site.recover(&options(Some("7"))).unwrap().unwrap();
    assert_says!(report.warnings[0], "other_programs", "/filer/ (12 keys)");

    let unarchived = Live { other_keys: [("/filer/".into(), 12)].into(), would_lose_other_keys: true, ..healthy() };
    assert!(FakeSite::new(Ok(unarchived)).refusal(&options(Some("7"))).contains("/filer/ (12 keys)"));
}

#[test]
fn a_silent_store_is_replaced_only_if_its_majority_has_no_data() {
    let site = |members_with_data| FakeSite { members_with_data, ..FakeSite::new(Err("no response".into())) };
    assert_says!(site(2).refusal(&options(None)), "members_with_data", 2, 3);
    assert!(site(2).recover(&options(Some("latest"))).unwrap().is_some());
    assert_says!(site(1).recover(&options(None)).unwrap().unwrap().warnings[0], "member_has_data");
}

#[test]
fn lost_objects_are_copied_without_a_rollback() {
    let damaged = |lacks_copies| {
        FakeSite::new(Ok(Live { damage: Some(Damage { lines: Vec::new(), lacks_copies }), ..healthy() }))
    };
    let mut site = damaged(false);
    let report = site.recover(&options(None)).unwrap().unwrap().to_string();
    assert_eq!(site.written, ["objects"]);
    assert_says!(report, "objects_are_kept", "before-recover-1000");
    assert!(damaged(true).refusal(&options(None)).contains("--at latest"));
}

#[test]
fn a_lost_queue_is_rebuilt_only_if_no_later_write_can_be_lost() {
    let lost = Live { lacks_queue: true, is_running: false, ..healthy() };
    assert!(FakeSite::new(Ok(lost.clone())).recover(&options(None)).unwrap().is_some());
    for live in [Live { is_running: true, ..lost.clone() }, Live { is_archived: false, ..lost }] {
        assert_says!(FakeSite::new(Ok(live)).refusal(&options(None)), "queue_is_lost");
    }
}

#[test]
fn an_old_alarm_does_not_hide_how_to_rebuild_a_lost_queue() {
    let wrong_rows = Some(task::Failure { what: "writes were lost".into(), next: "go back".into() });
    let lost = Live { lacks_queue: true, is_running: false, wrong_rows, ..healthy() };
    let refusal = FakeSite::new(Ok(lost)).refusal(&options(None));
    assert_says!(refusal, "would_go_back");
    assert!(refusal.contains("--at latest"), "{refusal}");
}

#[test]
fn any_doubt_prevents_the_verdict_that_nothing_is_lost() {
    let doubts = [
        Live { problem: Some("it is not loaded".into()), ..healthy() },
        Live { unchecked: vec!["the bucket cannot be read".into()], ..healthy() },
        Live { has_other_collections: true, ..healthy() },
    ];
    for live in doubts {
        FakeSite::new(Ok(live)).refusal(&options(None));
    }

    let loss = Some(Loss { what: "collections".into(), timeline: 1, at: "42".into() });
    for archive in
        [Archive { loss: loss.clone(), ..Archive::default() }, Archive { queue_loss: loss, ..Archive::default() }]
    {
        let mut site = FakeSite::new(Ok(healthy()));
        site.findings.archive = archive;
        assert!(site.refusal(&options(None)).contains("--timeline 1 --at 42"));
    }
}

#[test]
fn a_store_that_serves_another_milvus_is_not_replaced() {
    let site = FakeSite::new(Ok(Live { roots: vec!["by-dev".into(), "other".into()], ..healthy() }));
    assert_says!(site.refusal(&options(Some("latest"))), "other_root_path", "other");
}

#[test]
fn an_unfinished_recovery_stops_if_its_plan_is_outdated() {
    let mut site = killed_after(11);
    assert_eq!(site.written, ["data", "m0"]);
    assert_says!(site.recover(&options(Some("5"))).unwrap_err(), "flags_differ");

    site.started.insert(Part::Milvus);
    assert_says!(site.recover(&options(None)).unwrap_err(), "milvus_has_run");

    site.started = [Part::Agent].into();
    site.revision += 1;
    assert_says!(site.recover(&options(None)).unwrap_err(), "archive_has_changed");

    // the stopped store has data now, which must not count as intact
    site.findings.live = Err("no response".into());
    site.members_with_data = 3;
    site.written.clear();
    site.recover(&Options { starts_over: true, ..options(None) }).unwrap();
    assert_eq!(site.written, ["data", "m0", "m1", "m2"]);
}

/// A rollback of a healthy Milvus that was killed after this many changes.
fn rollback_killed_after(changes: usize) -> FakeSite {
    let mut site = FakeSite { changes_left: changes, ..FakeSite::new(Ok(healthy())) };
    site.recover(&options(Some("7"))).unwrap_err();
    FakeSite { changes_left: usize::MAX, ..site }
}

#[test]
fn an_interrupted_rollback_is_not_continued_by_accident() {
    let mut site = rollback_killed_after(1);
    assert!(site.recover(&options(None)).unwrap().is_none());

    let mut site = rollback_killed_after(4);
    assert_says!(site.recover(&options(None)).unwrap_err(), "flags_differ");
    let later = Options { now_secs: 2000, ..options(Some("7")) };
    assert_says!(site.recover(&later).unwrap_err(), "plan_is_old");
    site.layout.name = "other".into();
    let over = Options { starts_over: true, ..options(Some("7")) };
    assert_says!(site.recover(&over).unwrap_err(), "recovery_is_unfinished", "ns/r");
    assert!(site.written.is_empty());
}

#[test]
fn no_step_of_an_abandoned_recovery_is_continued() {
    for changes in 4..24 {
        let mut site = rollback_killed_after(changes);
        let next_month = Options { now_secs: 3_000_000, ..options(Some("7")) };
        assert_says!(site.recover(&next_month).unwrap_err(), "plan_is_old");
    }
}

#[test]
fn a_second_attempt_keeps_the_way_back_of_the_first() {
    let mut site = rollback_killed_after(13);
    site.findings.live = Err("no response".into());
    let later = Options { starts_over: true, now_secs: 1060, ..options(None) };
    let report = site.recover(&later).unwrap().unwrap().to_string();

    // workers name all that was moved aside under their label
    for task in &site.tasks {
        if let Task::RestoreData { label, .. } | Task::RestoreMember { label, .. } = task {
            assert_eq!(label, "before-recover-1000");
        }
    }
    assert!(report.contains("--timeline 1 --at latest"), "{report}");
}

#[test]
fn members_are_read_from_flags_and_variables() {
    let process = |command: &str, variables: &[(&str, &str)]| StoreProcess {
        image: "quay.io/coreos/etcd:v3.5.18".into(),
        command: vec![command.to_owned()],
        variables: variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect::<BTreeMap<_, _>>(),
    };
    let of_compose = process("etcd -advertise-client-urls=http://etcd:2379 --data-dir /etcd", &[]);
    assert_eq!(of_compose.format("eyrie"), StoreFormat::Etcd);
    assert_eq!(of_compose.member(StoreFormat::Etcd).unwrap(), Member::embedded("/etcd"));

    let variables =
        [("ETCD_NAME", "b"), ("ETCD_DATA_DIR", "/d"), ("ETCD_INITIAL_CLUSTER", "a=http://a:1,b=http://b:1")];
    let listed = process("etcd --initial-cluster-state=new", &variables);
    assert_eq!(listed.member(StoreFormat::Etcd).unwrap().peer_urls, "http://b:1");
    assert_eq!(listed.listed_count(), 2);

    for command in ["etcd --name ${HOSTNAME} --data-dir /d", "etcd --config-file /f", "etcd"] {
        assert!(process(command, &[]).member(StoreFormat::Etcd).is_err(), "{command}");
    }
}

#[test]
fn bitnamis_image_has_its_own_data_directory() {
    let find_data_dir = |image: &str, command: &str| {
        let process = StoreProcess { image: image.into(), command: vec![command.into()], variables: BTreeMap::new() };
        process.member(StoreFormat::Etcd).ok().map(|member| member.data_dir)
    };
    assert_eq!(find_data_dir("bitnamilegacy/etcd:3.5", "").as_deref(), Some("/bitnami/etcd/data"));
    assert!(find_data_dir("mirror/etcd", "bash -c exec /opt/bitnami/scripts/etcd/run.sh").is_some());
    assert_eq!(find_data_dir("bitnami/etcd", "etcd --name a"), None);
}

#[test]
fn an_older_milvus_is_refused() {
    let with_archived = |version: &str| {
        let mut site = FakeSite::new(Ok(Live::default()));
        site.findings.preview.as_mut().unwrap().as_mut().unwrap().version = Some(version.into());
        site
    };
    for newer in ["2.6.10", "3.0"] {
        assert_says!(with_archived(newer).refusal(&options(None)), "use_image", newer);
    }
    for other in ["2.6.3-dev", "2.6", "2.5.27"] {
        assert!(with_archived(other).recover(&options(None)).unwrap().is_some());
    }
}

#[test]
fn a_rehearsal_changes_nothing_and_finds_what_a_recovery_would_refuse() {
    let rehearse =
        |site: &mut FakeSite| Recovery { site, options: &options(Some("latest")), progress: &|_| {} }.rehearse();
    let mut site = FakeSite::new(Ok(healthy()));
    assert_eq!(rehearse(&mut site).unwrap(), task::Rehearsed::default());
    assert!(site.journal.is_none() && site.written.is_empty() && site.started.len() == 3);

    site.findings.live.as_mut().unwrap().roots.push("other".into());
    assert_says!(rehearse(&mut site).unwrap_err(), "other_root_path", "other");
}

#[test]
fn a_store_with_older_data_is_not_called_intact() {
    let mut site = FakeSite::new(Ok(healthy()));
    site.findings.archive.setback = Some(Loss { what: "it went back".into(), timeline: 4, at: "latest".into() });
    assert!(site.refusal(&options(None)).contains("--timeline 4 --at latest`"));
}

#[test]
fn all_parts_use_the_bucket_if_only_it_has_the_objects() {
    let mut site = FakeSite::new(Ok(Live::default()));
    site.findings.preview.as_mut().unwrap().as_mut().unwrap().is_in_bucket = true;
    site.recover(&options(None)).unwrap().unwrap();

    let points = site.tasks.iter().filter_map(|task| match task {
        Task::RestoreData { point, .. } | Task::RestoreMember { point, .. } | Task::Verify(Some(point)) => Some(point),
        _ => None,
    });
    assert_eq!(points.filter(|point| point.is_in_bucket).count(), 5);
}
