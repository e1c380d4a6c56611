//! This member's [`Roster`] in memory, in its data directory and on the wire.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use eyrie_api::peer as wire;
use eyrie_cluster::Roster;
use eyrie_cluster::rivals::Arrival;
use eyrie_cluster::roster::{Mark, Marks, Stage};
use eyrie_disk::datadir::PeersFile;
use eyrie_state::{ClusterId, MemberId};
use parking_lot::Mutex;

/// The peer URLs of all members.
type PeerUrls = BTreeMap<u64, Vec<String>>;

/// A roster that changes only after the change is durable. A member without peers needs no file.
pub(crate) struct StoredRoster {
    dir: PathBuf,
    current: Mutex<Current>,
    /// Held from reading the roster until its change is stored.
    writing: Mutex<()>,
}

#[derive(Clone, PartialEq, Eq)]
struct Current {
    roster: Roster,
    peer_urls: PeerUrls,
    arrival: Arrival,
    /// The file has this member's mark.
    is_stored: bool,
    /// The file has everything.
    is_up_to_date: bool,
}

impl StoredRoster {
    /// Reads the roster of this member. `first` is what its tables and its log show.
    ///
    /// # Errors
    /// The file is damaged.
    pub(crate) fn open(dir: &Path, first: Roster) -> Result<Self, eyrie_disk::Error> {
        // After a repair, the file is that of the member that was replaced.
        let current = match PeersFile::read(dir)?.filter(|file| file.member == first.own.0) {
            Some(file) => {
                let mut roster = from_file(&file);
                roster.catch_up(&first);
                let is_up_to_date = roster == from_file(&file);
                let arrival = match file.yields_to {
                    Some(cluster) => Arrival::Late(ClusterId(cluster)),
                    None if file.has_yielded => Arrival::Settled,
                    None => Arrival::Alone,
                };
                Current { roster, peer_urls: file.peer_urls, arrival, is_stored: true, is_up_to_date }
            }
            None => Current {
                roster: first,
                peer_urls: PeerUrls::new(),
                arrival: Arrival::Alone,
                is_stored: false,
                is_up_to_date: false,
            },
        };
        Ok(Self { dir: dir.to_path_buf(), current: Mutex::new(current), writing: Mutex::default() })
    }

    /// Whether this member takes part in consensus.
    pub(crate) fn is_admitted(&self) -> bool {
        self.current.lock().roster.is_admitted()
    }

    /// The roster, stored or not.
    pub(crate) fn get(&self) -> Roster {
        self.current.lock().roster.clone()
    }

    /// The roster for peers. They must not learn a mark that a crash could still take back: a member that is upgraded on
    /// a full disk goes on as if it knew no marks.
    pub(crate) fn shown(&self) -> Option<Roster> {
        let current = self.current.lock();
        (current.is_stored || !current.roster.is_admitted()).then(|| current.roster.clone())
    }

    /// The result of `change`, if it changes nothing and everything is stored. Never waits for the disk.
    pub(crate) fn unchanged_by<R>(&self, change: impl FnOnce(&mut Roster) -> R) -> Option<R> {
        let current = self.current.lock();
        let mut roster = current.roster.clone();
        let result = change(&mut roster);
        (current.is_up_to_date && roster == current.roster).then_some(result)
    }

    /// Changes the roster durably.
    ///
    /// # Errors
    /// The file cannot be written; the roster is unchanged.
    pub(crate) fn update<R>(&self, change: impl FnOnce(&mut Roster) -> R) -> Result<R, eyrie_disk::Error> {
        self.store(|current| change(&mut current.roster))
    }

    /// Whether this store was created at an address of a running store.
    pub(crate) fn arrival(&self) -> Arrival {
        self.current.lock().arrival
    }

    /// Stores that.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn set_arrival(&self, arrival: Arrival) -> Result<(), eyrie_disk::Error> {
        self.store(|current| current.arrival = arrival)
    }

    fn store<R>(&self, change: impl FnOnce(&mut Current) -> R) -> Result<R, eyrie_disk::Error> {
        let _writing = self.writing.lock();
        let before = self.current.lock().clone();
        let mut after = Current { is_stored: true, is_up_to_date: true, ..before.clone() };
        let result = change(&mut after);

        if after != before {
            to_file(&after).write(&self.dir)?;
            *self.current.lock() = after;
        }
        Ok(result)
    }

    /// Notes the peer URLs of the membership for the next update. Returns whether that is due.
    pub(crate) fn note_members(&self, peer_urls: PeerUrls) -> bool {
        let _writing = self.writing.lock();
        let mut current = self.current.lock();
        if current.peer_urls == peer_urls {
            return false;
        }
        let is_due = peer_urls.len() > 1 || current.peer_urls.len() > 1;
        (current.peer_urls, current.is_up_to_date) = (peer_urls, false);
        is_due
    }
}

/// Encodes a roster.
pub(crate) fn to_wire(roster: &Roster) -> wire::Roster {
    let marks = |marks: &Marks| marks.iter().map(|(id, mark)| wire::Mark { member: id.0, mark: mark.0 }).collect();
    wire::Roster {
        member: roster.own.0,
        mark: roster.mark.0,
        stage: stage_number(roster.stage),
        founders: marks(&roster.founders),
        known: marks(&roster.known),
        fork: roster.fork,
        predates_marks: roster.predates_marks,
    }
}

/// Decodes a roster.
pub(crate) fn from_wire(roster: &wire::Roster) -> Roster {
    let marks = |marks: &[wire::Mark]| marks.iter().map(|one| (MemberId(one.member), Mark(one.mark))).collect();
    Roster {
        own: MemberId(roster.member),
        mark: Mark(roster.mark),
        stage: stage_of(roster.stage),
        founders: marks(&roster.founders),
        known: marks(&roster.known),
        fork: roster.fork,
        predates_marks: roster.predates_marks,
    }
}

fn to_file(Current { roster, peer_urls, arrival, .. }: &Current) -> PeersFile {
    let marks = |marks: &Marks| marks.iter().map(|(id, mark)| (id.0, mark.0)).collect();
    PeersFile {
        member: roster.own.0,
        mark: roster.mark.0,
        stage: stage_number(roster.stage),
        founders: marks(&roster.founders),
        known: marks(&roster.known),
        fork: roster.fork,
        predates_marks: roster.predates_marks,
        peer_urls: peer_urls.clone(),
        yields_to: if let Arrival::Late(cluster) = arrival { Some(cluster.0) } else { None },
        has_yielded: *arrival == Arrival::Settled,
    }
}

pub(crate) fn from_file(file: &PeersFile) -> Roster {
    let marks = |marks: &BTreeMap<u64, u64>| marks.iter().map(|(id, mark)| (MemberId(*id), Mark(*mark))).collect();
    Roster {
        own: MemberId(file.member),
        mark: Mark(file.mark),
        stage: stage_of(file.stage),
        founders: marks(&file.founders),
        known: marks(&file.known),
        fork: file.fork,
        predates_marks: file.predates_marks,
    }
}

fn stage_number(stage: Stage) -> u32 {
    match stage {
        Stage::Founding => 1,
        Stage::Joining => 2,
        Stage::Admitted => 3,
    }
}

/// An unknown stage gets the fewest rights.
fn stage_of(number: u32) -> Stage {
    match number {
        1 => Stage::Founding,
        3 => Stage::Admitted,
        _ => Stage::Joining,
    }
}
