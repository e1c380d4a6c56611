//! Startup: rebuilds the state from the tables with one pass over history.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Display;

use crate::auth::{self, Auth};
use crate::cluster::{Cluster, parse_member_json, parse_member_key};
use crate::compaction::Compaction;
use crate::fatal::FatalError;
use crate::ids::{AuthRevision, LeaseId, Position, Revision};
use crate::index::{IndexBuilder, Mark, RecordMeta};
use crate::lease::Leases;
use crate::record::{self, LeaseRow, RecordView, RowError, parse_alarm_key, parse_position_key};
use crate::state::State;
use crate::tables::{Bucket, Records, TableFault, Tables};

impl<T: Tables> State<T> {
    /// Rebuilds the state from the tables. It equals the state after the entry at [`Tables::applied`].
    ///
    /// An unfinished compaction continues with the next [`State::compaction_step`].
    ///
    /// # Errors
    /// [`FatalError`] if the tables are corrupt, or have content that no release writes.
    pub fn open(tables: T) -> Result<Self, FatalError> {
        let (compaction, raised) = load_marks(&tables)?;
        let mut leases = load_leases(&tables)?;
        let history = load_history(&tables.records())?;
        let newest = history.last().map_or(1, |at| at.main);
        let scheduled = compaction.compacted().map_or(1, |revision| revision.0);
        let index = history.build(|id, key| {
            let slot = leases.slot(id);
            leases.moved(key, None, slot);
            slot
        });
        Ok(Self {
            alarms: load_alarms(&tables)?,
            cluster: load_cluster(&tables)?,
            auth: load_auth(&tables)?,
            revision: Revision(newest.max(scheduled).max(1)),
            applied: tables.applied(),
            compaction,
            raised,
            index,
            leases,
            tables,
        })
    }
}

fn load_history(records: &impl Records) -> Result<IndexBuilder, FatalError> {
    let mut older = Half::default();
    let mut newer = Half::default();
    records.scan_halves(&mut |at, tombstone, bytes| older.add(at, tombstone, bytes), &mut |at, tombstone, bytes| {
        newer.add(at, tombstone, bytes)
    })?;
    let overlap = newer.index.first().filter(|first| Some(*first) <= older.index.last());
    if let Some((at, what)) = older.wrong.or(overlap.map(|at| (at, OUT_OF_ORDER))).or(newer.wrong) {
        return Err(damaged_record(at, what).into());
    }
    older.index.append(newer.index);
    Ok(older.index)
}

const OUT_OF_ORDER: RowError = RowError::Invalid("its revision is not greater than the previous one");

/// What one thread has read of the history. Aligned, so that the two don't write to the same cache line.
#[derive(Default)]
#[repr(align(128))]
struct Half {
    index: IndexBuilder,
    /// The first invalid record.
    wrong: Option<(Position, RowError)>,
}

impl Half {
    fn add(&mut self, at: Position, tombstone: bool, bytes: &[u8]) {
        let is_ordered = at.main > 0 && self.index.last() < Some(at);
        match record::view(bytes) {
            Ok(RecordView { create_revision: create, version, lease, key, .. }) if is_ordered => {
                let mark = if tombstone { Mark::tombstone(at) } else { Mark::live(at) };
                self.index.add(&bytes[key], mark, RecordMeta { create, version, lease });
            }
            view => self.wrong = self.wrong.or(Some((at, view.err().unwrap_or(OUT_OF_ORDER)))),
        }
    }
}

/// An error for a record with invalid content.
pub fn damaged_record(at: Position, what: impl Display) -> TableFault {
    TableFault::Damaged { place: format!("bucket key, revision {}_{}", at.main, at.sub), what: what.to_string() }
}

/// Visits the rows of a bucket and stops at the first error.
fn rows<T: Tables>(
    tables: &T,
    bucket: Bucket,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Box<dyn Error>>,
) -> Result<(), FatalError> {
    let mut wrong = None;
    tables.load(bucket, &mut |key, value| {
        if wrong.is_none() {
            wrong = visit(key, value).err().map(|what| FatalError::invalid_row(bucket.name(), key, what.to_string()));
        }
    })?;
    wrong.map_or(Ok(()), Err)
}

/// The progress of compaction, and the position of a raised revision.
fn load_marks<T: Tables>(tables: &T) -> Result<(Compaction, Option<Position>), FatalError> {
    let mut scheduled = None;
    let mut finished = None;
    let mut raised = None;
    rows(tables, Bucket::Meta, |key, value| {
        let mark = match key {
            record::META_COMPACT_SCHEDULED => &mut scheduled,
            record::META_COMPACT_FINISHED => &mut finished,
            record::META_RAISED => &mut raised,
            _ => return Ok(()),
        };
        let (at, _) = parse_position_key(value).ok_or("not a revision of 17 bytes")?;
        *mark = Some(at);
        Ok(())
    })?;
    Ok((Compaction::resume(scheduled.map(Position::revision), finished.map(Position::revision)), raised))
}

fn load_leases<T: Tables>(tables: &T) -> Result<Leases, FatalError> {
    let mut leases = Leases::default();
    rows(tables, Bucket::Lease, |key, value| {
        let row = LeaseRow::decode(value)?;
        if row.id == LeaseId(0) || key != LeaseRow::key(row.id) {
            return Err(format!("the row contains lease {:x}", row.id.0).into());
        }
        leases.grant(row);
        Ok(())
    })?;
    Ok(leases)
}

fn load_alarms<T: Tables>(tables: &T) -> Result<BTreeSet<crate::response::Alarm>, FatalError> {
    let mut alarms = BTreeSet::new();
    rows(tables, Bucket::Alarm, |key, _| {
        alarms.insert(parse_alarm_key(key)?);
        Ok(())
    })?;
    Ok(alarms)
}

fn load_cluster<T: Tables>(tables: &T) -> Result<Cluster, FatalError> {
    let mut cluster = Cluster::default();
    rows(tables, Bucket::Members, |key, value| {
        let member = parse_member_json(value)?;
        if parse_member_key(key) != Some(member.id) {
            return Err(format!("the row contains member {:x}", member.id.0).into());
        }
        cluster.members.insert(member.id, member);
        Ok(())
    })?;
    rows(tables, Bucket::MembersRemoved, |key, _| {
        cluster.removed.insert(parse_member_key(key).ok_or("not a member id in hex")?);
        Ok(())
    })?;
    rows(tables, Bucket::Cluster, |key, value| {
        if key == record::CLUSTER_VERSION {
            let text = String::from_utf8(value.to_vec()).map_err(|_| "not text")?;
            cluster.version = Some(text);
        }
        Ok(())
    })?;
    Ok(cluster)
}

fn load_auth<T: Tables>(tables: &T) -> Result<Auth, FatalError> {
    let mut enabled = false;
    let mut revision = AuthRevision(0);
    rows(tables, Bucket::Auth, |key, value| {
        match key {
            record::AUTH_ENABLED => enabled = value == [1],
            record::AUTH_REVISION => {
                let bytes = value.try_into().map_err(|_| "not a number of 8 bytes")?;
                revision = AuthRevision(u64::from_be_bytes(bytes));
            }
            _ => {}
        }
        Ok(())
    })?;
    let mut users = Vec::new();
    let mut roles = Vec::new();
    rows(tables, Bucket::AuthUsers, |key, value| {
        let user = auth::User::decode(value)?;
        if key != user.name.as_bytes() {
            return Err(format!("the row contains user {}", user.name).into());
        }
        users.push(user);
        Ok(())
    })?;
    rows(tables, Bucket::AuthRoles, |key, value| {
        let role = auth::Role::decode(value)?;
        if key != role.name.as_bytes() {
            return Err(format!("the row contains role {}", role.name).into());
        }
        roles.push(role);
        Ok(())
    })?;
    Ok(Auth::load(enabled, revision, users, roles))
}
