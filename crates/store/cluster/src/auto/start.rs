//! What a member does at its start.
//!
//! A cluster is founded only if *every* listed member is known to be empty. A majority is not enough: the one member that
//! does not respond may have the only copy of the data.

use eyrie_state::{ClusterId, Member, MemberId};

use super::{is_listed_as, shares_url};
use crate::Roster;
use crate::admission::{self, Answer};
use crate::roster::{Mark, Mismatch, Stage};

/// What another listed member has responded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// Nothing, or that it is not ready to found a cluster.
    Unavailable,
    /// The member has no data, knows of none, and would found this cluster.
    Empty(ClusterId),
    /// The member has a data directory.
    Store {
        /// What it knows.
        answer: Box<Answer>,
        /// Whether the member knows a leader.
        has_leader: bool,
    },
}

/// What is known about the backup's archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Archive {
    /// The archive has no backup, or none is configured.
    Empty,
    /// The archive has a backup.
    HasData,
    /// The archive was not read yet, or cannot be read.
    Unknown,
}

/// A member without data.
#[derive(Debug, Clone)]
pub struct EmptyMember {
    /// The member's entry in the list.
    pub own: Member,
    /// The cluster that the listed members would found.
    pub cluster: ClusterId,
    pub archive: Archive,
    /// The member has evidence that the cluster has run before.
    pub knows_of_cluster: bool,
}

/// What it does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// Creates an empty store as one of the initial members.
    Found,
    /// Begins without data under an ID that the cluster has for it, and that has never been used.
    Take {
        cluster: ClusterId,
        /// The ID.
        member: MemberId,
        /// All members.
        members: Vec<Member>,
    },
    /// Asks the leader for a new ID.
    Join {
        cluster: ClusterId,
        /// The member's old self, which must be removed first.
        replaces: Option<MemberId>,
    },
    /// Asks again later.
    Wait(Reason),
}

/// Why it waits. Numbers are positions among the probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The cluster has no leader that could add this member.
    NoLeader,
    /// The peers run in different clusters, or in two foundings of one.
    TwoClusters,
    /// This peer has data, or knows of a cluster, but runs in none yet.
    PeerHasData(usize),
    /// The cluster has run before.
    ClusterIsDown,
    /// The archive has a backup.
    ArchiveHasData,
    /// The archive must be read.
    ArchiveUnknown,
    /// This peer may have data.
    PeerUnavailable(usize),
    /// This peer has another list or token.
    OtherList(usize),
    /// This peer has begun a founding with an earlier data directory of this member.
    FoundingWithout(usize),
}

impl EmptyMember {
    /// The cluster to name in [`Probe::Empty`]; `None` while this member itself objects to a founding.
    pub fn offer(&self) -> Option<ClusterId> {
        (self.archive == Archive::Empty && !self.knows_of_cluster).then_some(self.cluster)
    }

    /// Decides from one round of probes, one for each other listed member.
    pub fn decide(&mut self, probes: &[Probe]) -> Start {
        let running = running_peers(probes);
        let Some(&(newest, has_leader)) = running.iter().max_by_key(|(answer, led)| (*led, answer.applied)) else {
            return self.obstacle_to_founding(probes).map_or(Start::Found, Start::Wait);
        };
        self.knows_of_cluster = true;
        if running.iter().any(|(other, _)| !is_same_founding(newest, other)) {
            return Start::Wait(Reason::TwoClusters);
        }

        let cluster = newest.cluster;
        let has_own_url = |member: &&Member| shares_url(member, &self.own.peer_urls);
        let by_url = newest.members.iter().find(has_own_url);
        if let Some(unused) = by_url.filter(|member| !has_been_used(member.id, cluster, probes)) {
            return Start::Take { cluster, member: unused.id, members: newest.members.clone() };
        }

        let old_self = by_url.or_else(|| newest.members.iter().find(|member| is_listed_as(member, &self.own)));
        match has_leader {
            true => Start::Join { cluster, replaces: old_self.map(|member| member.id) },
            false => Start::Wait(Reason::NoLeader),
        }
    }

    fn obstacle_to_founding(&self, probes: &[Probe]) -> Option<Reason> {
        let has_data = |probe: &Probe| {
            let roster = answer_of(probe).and_then(|answer| answer.roster.as_ref());
            roster.is_some_and(|roster| !roster.is_unused() || !roster.known.is_empty())
        };
        if let Some(peer) = probes.iter().position(has_data) {
            return Some(Reason::PeerHasData(peer));
        }
        match self.archive {
            _ if self.knows_of_cluster => return Some(Reason::ClusterIsDown),
            Archive::HasData => return Some(Reason::ArchiveHasData),
            Archive::Unknown => return Some(Reason::ArchiveUnknown),
            Archive::Empty => {}
        }

        probes.iter().enumerate().find_map(|(peer, probe)| match probe {
            Probe::Unavailable => Some(Reason::PeerUnavailable(peer)),
            Probe::Empty(cluster) => (*cluster != self.cluster).then_some(Reason::OtherList(peer)),
            Probe::Store { answer, .. } if answer.cluster != self.cluster => Some(Reason::OtherList(peer)),
            Probe::Store { .. } => has_been_used(self.own.id, self.cluster, std::slice::from_ref(probe))
                .then_some(Reason::FoundingWithout(peer)),
        })
    }
}

/// Whether the data directory with this roster can never take part again, while its cluster works without it.
///
/// Data of another founding is never obsolete, nor is restored data that has not run yet: it may be what the operator wants.
pub fn is_obsolete(roster: &Roster, cluster: ClusterId, probes: &[Probe]) -> bool {
    let is_restored = roster.stage == Stage::Founding && !roster.is_unused();
    let working = running_peers(probes).into_iter().filter(|(answer, led)| *led && answer.cluster == cluster);

    !is_restored
        && working.into_iter().any(|(answer, _)| match answer.roster.as_ref().map(|peer| roster.compare(peer)) {
            Some(Ok(())) => answer.has_removed_caller,
            Some(Err(Mismatch::OwnDataLost)) => !roster.is_admitted(),
            Some(Err(_)) | None => false,
        })
}

/// The peers that take part in consensus, and whether each knows a leader.
fn running_peers(probes: &[Probe]) -> Vec<(&Answer, bool)> {
    let stores = probes.iter().filter_map(|probe| match probe {
        Probe::Store { answer, has_leader } => Some((&**answer, *has_leader)),
        Probe::Unavailable | Probe::Empty(_) => None,
    });
    stores.filter(|(answer, _)| answer.roster.as_ref().is_none_or(Roster::is_admitted)).collect()
}

fn answer_of(probe: &Probe) -> Option<&Answer> {
    if let Probe::Store { answer, .. } = probe { Some(answer) } else { None }
}

fn is_same_founding(one: &Answer, other: &Answer) -> bool {
    let rosters = one.roster.as_ref().zip(other.roster.as_ref());
    one.cluster == other.cluster && rosters.is_none_or(|(one, other)| !one.has_other_founders_than(other))
}

/// Whether a peer knows of a data directory with this ID.
fn has_been_used(id: MemberId, cluster: ClusterId, probes: &[Probe]) -> bool {
    let answers: Vec<Answer> = probes.iter().filter_map(answer_of).cloned().collect();
    admission::refusal(&Roster::new(id, Mark(0), Stage::Joining), cluster, &answers).is_some()
}
