//! The start with `--auto-membership`: runs the decisions of `eyrie_cluster::auto::start` until there is a store to open.

mod messages;
mod peer_port;

use std::time::{Duration, Instant};

use eyrie_api::peer::{MembersRequest, ReplaceRequest};
use eyrie_basics::{Backoff, UnixMillis};
use eyrie_cluster::auto::start::{self, Archive, EmptyMember, Probe, Reason, Start};
use eyrie_disk::datadir::{DataDir, Kind, PeersFile};
use eyrie_state::{ClusterId, Member, MemberId};

use self::peer_port::WaitingPeerPort;
use crate::config::Config;
use crate::errors::Fatal;
use crate::limits::{ARCHIVE_CHECK_INTERVAL, PEER_DIAL_PAUSE_MAX, PEER_DIAL_PAUSE_MIN, WAIT_LOGGED_INTERVAL};
use crate::log_warn;
use crate::node::bootstrap;
use crate::node::bootstrap_ids::{cluster_id, initial_members};
use crate::node::peer::{Dialer, ask_to_replace, from_wire, probe, roster};

/// Reads the backup's archive. Returns a description of its backups if it has any, or why it cannot be read.
pub type ArchiveCheck = dyn Fn() -> Result<Option<String>, Box<dyn std::error::Error>> + Send;

/// Returns when the data directory has a store, or something that the start will refuse.
///
/// # Errors
/// No data was deleted.
pub(crate) fn prepare(config: &Config, dialer: &Dialer, archive: Option<&ArchiveCheck>) -> Result<(), Fatal> {
    let listed = initial_members(&config.initial_cluster, &config.initial_cluster_token);
    let (own, others): (Vec<Member>, Vec<Member>) = listed.iter().cloned().partition(|one| one.name == config.name);
    let Some(own) = own.into_iter().next() else { return Ok(()) };

    DataDir::finish_moving_aside(&config.data_dir)?;
    if matches!(config.inspect_data_dir()?, Kind::Eyrie { .. }) && !config.force_new_cluster {
        move_obsolete_data_aside(config, dialer, &others)?;
    }
    let is_empty = matches!(config.inspect_data_dir()?, Kind::Absent | Kind::Empty | Kind::Unfinished);
    let is_repairing = DataDir::is_rejoining(&config.data_dir) && DataDir::begun_for(&config.data_dir)?.is_some();
    if !is_empty || is_repairing {
        return Ok(());
    }

    let member = EmptyMember {
        own,
        cluster: cluster_id(listed.iter().map(|member| member.id)),
        archive: if archive.is_some() { Archive::Unknown } else { Archive::Empty },
        knows_of_cluster: config.initial_cluster_existing || DataDir::has_earlier_data(&config.data_dir)?,
    };
    let archive_text = String::new();
    Waiting { config, dialer, listed, others, member, archive, archive_read_at: None, archive_text }.run()
}

fn move_obsolete_data_aside(config: &Config, dialer: &Dialer, others: &[Member]) -> Result<(), Fatal> {
    let dir = DataDir::open(&config.data_dir, config.wal_dir.as_deref())?;
    let cluster = dir.identity().cluster;
    let member = dir.identity().member;
    // A damaged file is left to the start, which repairs the member.
    let Some(file) = PeersFile::read(dir.path()).ok().flatten().filter(|file| file.member == member.0) else {
        return Ok(());
    };

    let own = roster::from_file(&file);
    let request = MembersRequest { cluster: cluster.0, roster: Some(roster::to_wire(&own)) };
    let probes: Vec<Probe> = probe(dialer, others, &request).into_iter().map(|(probe, _)| probe).collect();
    if !start::is_obsolete(&own, cluster, &probes) {
        return Ok(());
    }

    let now = UnixMillis::now().seconds();
    let moved = dir.move_aside(now)?.display().to_string();
    log_warn!(
        "the cluster works without this member's old data, which was moved aside. This member joins again with a new \
         ID. Delete the old data when you no longer need it",
        "old-data" = &moved,
        "member-id-was" = &format!("{:x}", member.0)
    );
    Ok(())
}

/// A member without data, until it has founded or joined.
struct Waiting<'a> {
    config: &'a Config,
    dialer: &'a Dialer,
    listed: Vec<Member>,
    others: Vec<Member>,
    member: EmptyMember,
    archive: Option<&'a ArchiveCheck>,
    archive_read_at: Option<Instant>,
    /// What the archive has, or why it cannot be read.
    archive_text: String,
}

impl Waiting<'_> {
    fn run(mut self) -> Result<(), Fatal> {
        let port = WaitingPeerPort::open(self.config, self.dialer, &self.others)?;
        let mut backoff = Backoff::new(PEER_DIAL_PAUSE_MIN, PEER_DIAL_PAUSE_MAX);
        let mut logged: Option<(String, Instant)> = None;

        while let Some(why) = self.try_once(&port)? {
            if logged.as_ref().is_none_or(|(last, at)| *last != why || at.elapsed() > WAIT_LOGGED_INTERVAL) {
                log_warn!("this member has no data and waits; no store was created", "why" = &why);
                logged = Some((why, Instant::now()));
            }
            std::thread::sleep(backoff.next_pause());
        }
        Ok(())
    }

    /// One round. Returns why this member has to wait, or `None` once it has a store.
    fn try_once(&mut self, port: &WaitingPeerPort) -> Result<Option<String>, Fatal> {
        port.offer(self.member.offer());
        let (probes, errors): (Vec<Probe>, Vec<String>) =
            probe(self.dialer, &self.others, &MembersRequest::default()).into_iter().unzip();
        let decision = self.member.decide(&probes);
        port.offer(self.member.offer());

        match decision {
            Start::Found => bootstrap::create_founder(self.config, &self.listed, &self.member.own).map(|_| None),
            Start::Take { cluster, member, members } => {
                bootstrap::create_joiner(self.config, cluster, member, &members).map(|_| None)
            }
            Start::Join { cluster, replaces } => self.join(cluster, replaces),
            Start::Wait(Reason::ArchiveUnknown | Reason::ArchiveHasData) if self.is_archive_due() => {
                self.read_archive();
                self.try_once(port)
            }
            Start::Wait(reason) => Ok(Some(messages::describe(reason, &self.others, &errors, &self.archive_text))),
        }
    }

    fn join(&self, cluster: ClusterId, replaces: Option<MemberId>) -> Result<Option<String>, Fatal> {
        let request = ReplaceRequest {
            cluster: cluster.0,
            peer_urls: self.member.own.peer_urls.clone(),
            joins: true,
            replaces: replaces.map_or(0, |id| id.0),
            ..ReplaceRequest::default()
        };
        let urls: Vec<String> = self.others.iter().flat_map(|member| member.peer_urls.iter().cloned()).collect();
        let (responses, refusals) = ask_to_replace(self.dialer, &urls, &request);

        let Some(response) = responses.into_iter().next() else {
            return Ok(Some(messages::describe_refusals(&refusals, &self.member.own, replaces)));
        };
        let members: Vec<Member> = response.members.into_iter().map(from_wire).collect();
        bootstrap::create_joiner(self.config, cluster, MemberId(response.member), &members).map(|_| None)
    }

    fn is_archive_due(&self) -> bool {
        self.archive_read_at.map_or(Duration::MAX, |at| at.elapsed()) > ARCHIVE_CHECK_INTERVAL
    }

    fn read_archive(&mut self) {
        (self.member.archive, self.archive_text) = match self.archive.map_or(Ok(None), |check| check()) {
            Ok(None) => (Archive::Empty, String::new()),
            Ok(Some(backups)) => (Archive::HasData, backups),
            Err(error) => (Archive::Unknown, error.to_string()),
        };
        self.archive_read_at = Some(Instant::now());
    }
}
