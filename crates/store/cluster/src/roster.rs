//! Which data directories belong to a cluster.
//!
//! IDs follow from flags, so a member that lost its disk and a cluster that was founded again have their old IDs. Each data
//! directory therefore has a random mark. A member records a peer's mark durably before it accepts a message from that peer,
//! and never accepts another mark for the same ID.
//!
//! A founding is identified by the marks of the majority that began it. Two majorities have an ID in common: if its marks
//! differ, these are two foundings. So founders need not agree on anything before Raft runs.
//!
//! A member that ran with a release without marks cannot name its founders. Members that have founded with marks accept it
//! only if their own log shows that it ran with them. While it still runs that release, nothing is compared.

use std::collections::BTreeMap;

use eyrie_raft::Entry;
use eyrie_state::{LogIndex, MemberId, State, Tables};

/// Marks that are kept beside those of the founders. Beyond it, those of former members are dropped.
const KNOWN_MAX: usize = 64;

/// No member has this ID. Among the founders, its mark is the revision with which they began: their logs begin at the same
/// position, so Raft would never notice that they were restored from different snapshots.
pub(crate) const FIRST_DATA: MemberId = MemberId(0);

/// The mark of [`FIRST_DATA`] for a store in which no key was ever written.
const EMPTY_STORE: Mark = Mark(1);

/// A random number that identifies a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark(pub u64);

/// Marks by member.
pub type Marks = BTreeMap<MemberId, Mark>;

/// Whether a member takes part in consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Not yet. It is one of the initial members.
    Founding,
    /// Not yet. It was added to a running cluster.
    Joining,
    /// Enough other members have recorded its mark.
    Admitted,
}

/// What a member knows about data directories. It is stored before it is shown to a peer, or acted upon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roster {
    /// The member.
    pub own: MemberId,
    /// The mark of its data directory.
    pub mark: Mark,
    /// Whether the member takes part in consensus.
    pub stage: Stage,
    /// Members that met before any of them was admitted.
    pub founders: Marks,
    /// Other members.
    pub known: Marks,
    /// Drawn at random when a member continues alone, so that members of the old cluster can be told apart even if it
    /// has never heard of them. Otherwise 0.
    pub fork: u64,
    /// The cluster's founding may have had members without marks, so `founders` may be fewer than a majority.
    pub predates_marks: bool,
}

/// Why two members must not work together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// Both members have run, in two foundings.
    OtherFounding,
    /// The peer knows this member's ID with another data directory.
    OwnDataLost,
    /// This member knows the peer's ID with another data directory.
    PeerDataLost,
    /// One of them is a founder that waits, and does not begin with the same data as the other.
    OtherData,
}

/// What the applied membership says about a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The peer is a member, and has published its client URLs through this member's log.
    Served,
    /// The peer is a member, but has not published its client URLs.
    Member,
    /// The peer was removed.
    Removed,
    /// Nothing: it may have been added since.
    Unknown,
}

/// Why a peer's messages are not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The two members' data directories do not belong together.
    Mismatch(Mismatch),
    /// The peer was removed, and must stop.
    Removed,
    /// This member, one of the two, is not admitted yet.
    NotAdmitted(MemberId),
    /// The peer is no member, as far as is known here, and cannot show that it belongs to this cluster.
    Unknown,
}

impl Roster {
    /// The roster for a data directory that has none. If it shows that the member has run, that was with a release
    /// without marks.
    pub fn first<T: Tables>(own: MemberId, mark: Mark, state: &State<T>, log: &[Entry]) -> Self {
        let has_run = state.member(own).is_some_and(|member| !member.client_urls.is_empty()) || !log.is_empty();
        let stage = match state.applied().0 {
            _ if has_run || state.members().all(|member| member.id == own) => Stage::Admitted,
            LogIndex(0) => Stage::Joining,
            _ => Stage::Founding,
        };

        let mut roster = Self { predates_marks: has_run, ..Self::new(own, mark, stage) };
        if stage == Stage::Founding {
            roster.founders.insert(FIRST_DATA, Mark(state.revision().0.cast_unsigned()));
        }
        roster
    }

    /// Adopts what the directory shows, which is `first`: a release without marks may have run it while this roster waited.
    pub fn catch_up(&mut self, first: &Roster) {
        if !self.is_admitted() && first.is_admitted() {
            *self = Self { mark: self.mark, ..first.clone() };
            self.founders.insert(self.own, self.mark);
        }
    }

    /// The roster of a member that has met nobody.
    pub fn new(own: MemberId, mark: Mark, stage: Stage) -> Self {
        let founders = if stage == Stage::Joining { Marks::new() } else { Marks::from([(own, mark)]) };
        Self { own, mark, stage, founders, known: Marks::new(), fork: 0, predates_marks: false }
    }

    /// Whether the member takes part in consensus.
    pub fn is_admitted(&self) -> bool {
        self.stage == Stage::Admitted
    }

    /// Whether the member has never taken part in consensus, and did not begin with restored keys either.
    pub fn is_unused(&self) -> bool {
        self.stage == Stage::Founding && self.founders.get(&FIRST_DATA) == Some(&EMPTY_STORE)
    }

    /// Checks that both may belong to one cluster. The word of a member that is admitted counts more.
    ///
    /// # Errors
    /// They must exchange no message of consensus.
    pub fn compare(&self, peer: &Roster) -> Result<(), Mismatch> {
        let doubts = |one: &Roster, other: &Roster| {
            (one.is_admitted() || !other.is_admitted()) && one.mark_of(other.own).is_some_and(|mark| mark != other.mark)
        };
        if self.is_admitted() && peer.is_admitted() && self.has_other_founders_than(peer) {
            Err(Mismatch::OtherFounding)
        } else if doubts(peer, self) {
            Err(Mismatch::OwnDataLost)
        } else if doubts(self, peer) {
            Err(Mismatch::PeerDataLost)
        } else if self.begins_differently_from(peer) {
            Err(Mismatch::OtherData)
        } else {
            Ok(())
        }
    }

    /// Records a peer, whichever of the two has asked.
    ///
    /// # Errors
    /// As for [`Roster::compare`]; nothing was recorded.
    pub fn meet(&mut self, peer: &Roster) -> Result<(), Mismatch> {
        self.compare(peer)?;
        match (self.stage, peer.stage) {
            (Stage::Founding, Stage::Founding) => drop(self.founders.insert(peer.own, peer.mark)),
            (Stage::Admitted, Stage::Founding | Stage::Joining) => drop(self.known.insert(peer.own, peer.mark)),
            (_, Stage::Admitted) => {
                self.founders.extend(&peer.founders);
                self.known.insert(peer.own, peer.mark);
            }
            (Stage::Founding | Stage::Joining, Stage::Founding | Stage::Joining) => {}
        }
        Ok(())
    }

    /// Records a peer that introduces itself, and returns the roster to show it. If the two do not fit, it sees that there.
    pub fn answer(&mut self, peer: &Roster) -> Roster {
        let _ = self.meet(peer);
        self.clone()
    }

    /// Decides whether to accept a peer's messages of consensus, and records it if so. A release without marks sends no
    /// roster.
    ///
    /// # Errors
    /// The connection must be refused.
    pub fn accept(&mut self, peer: Option<&Roster>, standing: Standing) -> Result<(), Rejection> {
        // First, since a member of another founding must not be told to stop.
        peer.map_or(Ok(()), |peer| self.check(peer, standing)).map_err(Rejection::Mismatch)?;
        if standing == Standing::Removed {
            return Err(Rejection::Removed);
        }
        if let Some(waiting) = [Some(&*self), peer].into_iter().flatten().find(|one| !one.is_admitted()) {
            return Err(Rejection::NotAdmitted(waiting.own));
        }
        if standing == Standing::Unknown && peer.is_none_or(|peer| peer.fork != self.fork) {
            return Err(Rejection::Unknown);
        }

        let Some(peer) = peer else { return Ok(()) };
        self.meet(peer).map_err(Rejection::Mismatch)?;
        self.predates_marks &= peer.predates_marks;
        Ok(())
    }

    /// As [`Roster::compare`], and also for a peer of which only one of the two has run without marks.
    ///
    /// # Errors
    /// The peer does not belong to this member's cluster.
    pub fn check(&self, peer: &Roster, standing: Standing) -> Result<(), Mismatch> {
        self.compare(peer)?;
        let is_related = match (self.predates_marks, peer.predates_marks) {
            _ if !self.is_admitted() || !peer.is_admitted() => true,
            (false, true) => self.has_recorded(peer) || matches!(standing, Standing::Served | Standing::Removed),
            (true, false) => peer.has_recorded(self),
            (false, false) | (true, true) => true,
        };
        if is_related { Ok(()) } else { Err(Mismatch::OtherFounding) }
    }

    /// Whether this roster has the mark of that peer.
    pub fn has_recorded(&self, peer: &Roster) -> bool {
        self.mark_of(peer.own) == Some(peer.mark)
    }

    /// Whether to note the address of a peer after [`Roster::accept`]. A member that waits for its admission has to ask
    /// whoever calls it: all members that it was told about may have been replaced.
    pub fn notes_address(&self, accepted: Result<(), Rejection>) -> bool {
        match accepted {
            Ok(()) => true,
            Err(Rejection::NotAdmitted(_) | Rejection::Mismatch(Mismatch::OwnDataLost)) => !self.is_admitted(),
            Err(_) => false,
        }
    }

    /// Makes this the roster of a member that continues alone. `fork` is a new random number.
    pub fn continue_alone(&mut self, fork: u64) {
        (self.stage, self.fork) = (Stage::Admitted, fork);
    }

    /// Drops the marks of former members, if there are many. They are rejected as removed.
    pub fn forget_removed(&mut self, is_removed: impl Fn(MemberId) -> bool) {
        if self.known.len() > KNOWN_MAX {
            self.known.retain(|id, _| !is_removed(*id));
        }
    }

    pub(crate) fn mark_of(&self, member: MemberId) -> Option<Mark> {
        self.known.get(&member).or(self.founders.get(&member)).copied()
    }

    /// A member that joins receives its data from the leader.
    pub(crate) fn begins_differently_from(&self, peer: &Roster) -> bool {
        let first_data = |one: &Roster| one.founders.get(&FIRST_DATA).copied().filter(|_| one.stage != Stage::Joining);
        first_data(self).zip(first_data(peer)).is_some_and(|(own, other)| own != other)
    }

    pub(crate) fn has_other_founders_than(&self, peer: &Roster) -> bool {
        self.founders.iter().any(|(id, mark)| peer.founders.get(id).is_some_and(|other| other != mark))
    }
}
