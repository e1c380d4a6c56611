//! The members of an etcd cluster, as its Raft knows them: those of the Raft snapshot, and the changes in the log after it.
//!
//! The database's bucket `members` can be stale. Many releases of 3.5 write neither a promotion nor a new peer URL to it,
//! nor the removals of `--force-new-cluster`, and later releases inherit that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use eyrie_state::{
    Command, Member, MemberError, MemberId, member_json, member_key, parse_member_json, parse_member_key,
};
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use super::convert::snapshot_files;
use super::raft_files::snapshot_name;
use super::requests::Action;

/// etcd's default of `--max-learners`.
pub(super) const LEARNERS_MAX_DEFAULT: usize = 1;

/// The rows of a bucket.
type Rows = [(Bytes, Bytes)];

/// The members at one position of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Members {
    by_id: BTreeMap<MemberId, Member>,
    pub(super) removed: BTreeSet<MemberId>,
}

/// A snapshot in `member/snap`.
#[derive(Debug)]
pub(crate) struct RaftSnapshot {
    pub(super) index: u64,
    /// `None` if it has no v2 store.
    members: Option<Members>,
}

impl Members {
    /// Reads the buckets `members` and `members_removed`.
    pub(crate) fn parse(members: &Rows, removed: &Rows) -> Result<Self, MemberError> {
        let with_id = |(_, json): &(Bytes, Bytes)| parse_member_json(json).map(|member| (member.id, member));
        Ok(Self {
            by_id: members.iter().map(with_id).collect::<Result<_, _>>()?,
            removed: removed.iter().filter_map(|(key, _)| parse_member_key(key)).collect(),
        })
    }

    /// The true members of a database that has these, and the log up to `applied`. Without the snapshot or any entry
    /// after it, the votes are taken from the rows of the bucket `meta`.
    pub(crate) fn correct(
        &self,
        applied: u64,
        snapshot: Option<RaftSnapshot>,
        entries: impl Iterator<Item = (u64, Action)>,
        meta: &Rows,
    ) -> Self {
        let Some(mut members) = self.replay(applied, snapshot, entries) else {
            let votes = meta.iter().find(|(key, _)| key == "confState");
            let votes = votes.and_then(|(_, json)| serde_json::from_slice::<Votes>(json).ok());
            return votes.and_then(|votes| self.with_votes(&votes)).unwrap_or_else(|| self.clone());
        };

        // a restore writes the names only to the database
        for member in members.by_id.values_mut().filter(|member| member.name.is_empty()) {
            if let Some(stored) = self.by_id.get(&member.id) {
                (member.name, member.client_urls) = (stored.name.clone(), stored.client_urls.clone());
            }
        }
        members
    }

    /// Applies a command, and returns whether etcd accepts it. `stored` are the members in the database.
    pub(super) fn apply(&mut self, command: &Command, stored: &Self, learners_max: usize) -> bool {
        match command {
            Command::MemberAdd(new) => {
                // The database may show that the limit was higher at that time.
                let is_known = stored.by_id.contains_key(&new.id) || stored.removed.contains(&new.id);
                let has_room =
                    !new.learner || is_known || self.list().filter(|member| member.learner).count() < learners_max;
                let is_new = !self.removed.contains(&new.id) && !self.by_id.contains_key(&new.id);
                is_new
                    && has_room
                    && self.are_free(new.id, &new.peer_urls)
                    && self.by_id.insert(new.id, new.clone()).is_none()
            }
            Command::MemberRemove { id } => self.by_id.remove(id).is_some() && self.removed.insert(*id),
            Command::MemberPromote { id } => {
                self.by_id.get_mut(id).is_some_and(|member| std::mem::take(&mut member.learner))
            }
            Command::MemberUpdate { id, peer_urls } => {
                self.are_free(*id, peer_urls)
                    && self.by_id.get_mut(id).map(|member| member.peer_urls.clone_from(peer_urls)).is_some()
            }
            Command::MemberPublish { id, name, client_urls } => {
                let publish =
                    |member: &mut Member| (member.name, member.client_urls) = (name.clone(), client_urls.clone());
                self.by_id.get_mut(id).map(publish).is_some()
            }
            _ => true,
        }
    }

    pub(super) fn list(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.by_id.values()
    }

    /// The rows of the bucket `members`, in order.
    pub(crate) fn to_rows(&self) -> Vec<(Bytes, Bytes)> {
        let row = |member: &Member| (member_key(member.id).into(), member_json(member).into());
        self.list().map(row).collect::<BTreeMap<_, _>>().into_iter().collect()
    }

    fn replay(
        &self,
        applied: u64,
        snapshot: Option<RaftSnapshot>,
        entries: impl Iterator<Item = (u64, Action)>,
    ) -> Option<Self> {
        let (first, mut members) =
            snapshot.map_or(Some((0, Self::default())), |one| Some((one.index, one.members?)))?;
        let mut position = first;
        for (index, action) in
            entries.skip_while(|(index, _)| *index <= first).take_while(|(index, _)| *index <= applied)
        {
            position += 1;
            if index != position {
                return None;
            }
            if let Some(command) = action.command() {
                members.apply(command, self, LEARNERS_MAX_DEFAULT);
            }
        }
        (position == applied && (applied == 0 || !members.by_id.is_empty())).then_some(members)
    }

    /// Only those with a place in Raft. `None` if any of them is unknown.
    fn with_votes(&self, votes: &Votes) -> Option<Self> {
        let voters = votes.voters.iter().map(|id| (MemberId(*id), false));
        let places = voters.chain(votes.learners.iter().map(|id| (MemberId(*id), true)));
        let by_id = places.map(|(id, learner)| Some((id, Member { learner, ..self.by_id.get(&id)?.clone() })));
        let by_id: BTreeMap<MemberId, Member> = by_id.collect::<Option<_>>()?;
        (!by_id.is_empty()).then(|| Self { by_id, removed: self.removed.clone() })
    }

    fn are_free(&self, own: MemberId, urls: &[String]) -> bool {
        self.list().all(|other| other.id == own || other.peer_urls.iter().all(|url| !urls.contains(url)))
    }

    /// Reads `/0/members` and `/0/removed_members` of a v2 store.
    fn of_v2_store(json: &[u8]) -> Option<Self> {
        let store: Value = serde_json::from_slice(json).ok()?;
        let folder =
            |name: &str| store["Root"]["Children"]["0"]["Children"][name]["Children"].as_object().into_iter().flatten();

        let mut by_id = BTreeMap::new();
        for (key, node) in folder("members") {
            let id = parse_member_key(key.as_bytes())?;
            let mut fields = serde_json::Map::from_iter([("id".to_owned(), id.0.into())]);
            for part in ["raftAttributes", "attributes"]
                .map(|name| node["Children"][name]["Value"].as_str())
                .into_iter()
                .flatten()
            {
                fields.extend(serde_json::from_str::<serde_json::Map<String, Value>>(part).ok()?);
            }
            by_id.insert(id, parse_member_json(Value::Object(fields).to_string().as_bytes()).ok()?);
        }
        let removed = folder("removed_members").filter_map(|(key, _)| parse_member_key(key.as_bytes())).collect();
        Some(Self { by_id, removed })
    }
}

impl RaftSnapshot {
    /// The newest intact snapshot of a data directory, up to this index.
    pub(crate) fn read_newest(dir: &Path, index_max: u64) -> Option<Self> {
        let mut positions = snapshot_files(dir).ok()?;
        positions.retain(|(index, _)| *index <= index_max);
        positions.sort_unstable();
        positions
            .into_iter()
            .rev()
            .find_map(|(index, term)| Self::read(&dir.join("member").join(snapshot_name(index, term))))
    }

    fn read(path: &Path) -> Option<Self> {
        let file = SnapshotFile::decode(Bytes::from(std::fs::read(path).ok()?)).ok()?;
        let content = Content::decode(Some(file.data).filter(|data| crc32c::crc32c(data) == file.crc)?).ok()?;
        let Position { votes, index } = content.position?;
        let members =
            Members::of_v2_store(&content.data).zip(votes).and_then(|(members, votes)| members.with_votes(&votes));
        Some(Self { index, members })
    }
}

/// snappb.Snapshot.
#[derive(Message)]
struct SnapshotFile {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

/// raftpb.Snapshot.
#[derive(Message)]
struct Content {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
    #[prost(message, optional, tag = "2")]
    position: Option<Position>,
}

/// raftpb.SnapshotMetadata.
#[derive(Message)]
struct Position {
    #[prost(message, optional, tag = "1")]
    votes: Option<Votes>,
    #[prost(uint64, tag = "2")]
    index: u64,
}

/// raftpb.ConfState, which the database has as JSON.
#[derive(Message, Deserialize)]
#[serde(default)]
struct Votes {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
}
