//! Chooses the users of the restored store, so that it is not more open than its source was.
//!
//! Changes of users are not in the change log; the backup takes a full snapshot soon after each. A point in time
//! between two snapshots with different users may have had either, and gets what both allow.

use eyrie_archive::Result;
use eyrie_archive::findings::Warning;
use eyrie_archive::key_space::invalid_database;
use eyrie_catalog::catalog::Full;
use eyrie_catalog::{Catalog, PointInTime, Timeline, UnixMillis};

use super::inputs::PlanInputs;
use super::notes::Remarks;
use crate::whole::system_buckets::SystemBuckets;
use crate::whole::users::Users;

/// A running backup takes a full snapshot within this many milliseconds of a change of users.
const USERS_ARCHIVED_WITHIN_MS: u64 = 60_000;

/// Restricts the users in `buckets` if they may have been changed near the point in time.
pub(super) async fn restrict_users(inputs: &PlanInputs<'_>, buckets: &mut SystemBuckets) -> Remarks {
    let mut remarks = Remarks::default();
    let PlanInputs { request, catalog, point, .. } = *inputs;
    if request.metadata.is_none() || request.disable_auth {
        return remarks;
    }
    let at = match request.point.at() {
        PointInTime::Time(at) => at,
        PointInTime::Latest | PointInTime::Revision(_) | PointInTime::Held(_) => inputs.at_ms,
    };
    let Some(other) = other_snapshot(catalog, inputs.timeline(), request.point.at(), &point.full, at) else {
        return remarks;
    };
    let revision = other.taken.revision;
    let at_ms = other.taken.taken_at_ms;

    let own = buckets.users();
    let others = match read_users(inputs, other).await {
        Ok(others) => others,
        Err(error) => return Remarks { warnings: vec![Warning::UsersUnknown { revision, at_ms, error }], ..remarks },
    };
    if own.is_equivalent(&others) || !(own.is_enabled() || others.is_enabled()) {
        return remarks;
    }

    let is_newer = other.seq > point.full.seq;
    buckets.set_users(if is_newer { Users::stricter(own, others) } else { Users::stricter(others, own) });
    remarks.notes.push(format!(
        "etcd's users, roles or authentication changed near this point in time. The restored etcd grants only \
         the access that the full snapshot of revision {revision} ({at_ms}) also grants, and uses the newer \
         passwords"
    ));
    remarks
}

async fn read_users(inputs: &PlanInputs<'_>, full: &Full) -> Result<Users> {
    let file = inputs.archive.read_unchecked_snapshot(&full.taken, &inputs.request.scratch).await?;
    let buckets = SystemBuckets::of(&file).map_err(|fault| invalid_database(&full.taken.stored.path, &fault))?;
    Ok(buckets.users())
}

/// The snapshot on the other side of the time `at`, if its users may have been in force then.
fn other_snapshot<'c>(
    catalog: &Catalog,
    line: &'c Timeline,
    asked: PointInTime,
    own: &Full,
    at: UnixMillis,
) -> Option<&'c Full> {
    let mut readable = line.fulls.values().filter(|full| !catalog.is_damaged(&full.taken.stored.path));
    let other = match asked {
        // snapshots of one revision differ only in their users
        PointInTime::Time(_) if own.taken.taken_at_ms > at => readable.rfind(|full| full.taken.taken_at_ms <= at)?,
        _ => readable.find(|full| full.seq > own.seq)?,
    };
    let (Some(own_auth), Some(other_auth)) = (own.taken.auth, other.taken.auth) else { return Some(other) };

    // A backup that received changes well after `at` would have noticed an earlier change of users.
    let is_long_after = |time: UnixMillis| {
        time.since(at) > USERS_ARCHIVED_WITHIN_MS && other.taken.taken_at_ms.since(time) > USERS_ARCHIVED_WITHIN_MS
    };
    let is_next = line.fulls.range(own.seq..).nth(1).is_some_and(|(next, _)| *next == other.seq);
    let was_changed_later = is_next && line.chain(own).any(|piece| is_long_after(piece.segment.last_at_ms));
    (own_auth != other_auth && !was_changed_later).then_some(other)
}
