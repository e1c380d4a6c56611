//! Chooses the users of the restored store, so that it is not more open than its source was.
//!
//! Changes of users are not in the change log; the backup takes a full snapshot soon after each. A point in time
//! between two snapshots with different users may have had either, and gets what both allow.

use std::path::Path;

use eyrie_archive::catalog::Full;
use eyrie_archive::{Catalog, PointInTime, RecoveryPoint, Timeline, UnixMillis};
use eyrie_repository::archive::archive_reader::invalid_database;
use eyrie_repository::findings::Warning;
use eyrie_repository::{HeldFiles, Result};

use super::metadata::Metadata;
use crate::whole::request::Request;
use crate::whole::system_buckets::SystemBuckets;
use crate::whole::users::Users;

/// A running backup takes a full snapshot within this many milliseconds of a change of users.
const USERS_ARCHIVED_WITHIN_MS: u64 = 60_000;

/// What the user must know about the chosen users.
#[derive(Default)]
pub(super) struct LoginMessages {
    pub(super) warnings: Vec<Warning>,
    pub(super) notes: Vec<String>,
}

/// Restricts the users in `metadata` if they may have been changed near the point in time.
pub(super) async fn restrict(
    archive: &HeldFiles,
    catalog: &Catalog,
    request: &Request,
    point: &RecoveryPoint,
    metadata: &mut Metadata,
) -> Result<LoginMessages> {
    let mut messages = LoginMessages::default();
    if request.metadata.is_none() || request.disable_auth {
        return Ok(messages);
    }
    let at = match request.point.at() {
        PointInTime::Time(at) => at,
        PointInTime::Latest | PointInTime::Revision(_) | PointInTime::Held(_) => UnixMillis(metadata.at_ms),
    };
    let line = catalog.required_timeline(point.timeline)?;
    let Some(other) = other_snapshot(catalog, line, request.point.at(), &point.full, at) else { return Ok(messages) };
    let name = format!("the full snapshot of revision {} ({})", other.taken.revision, other.taken.taken_at_ms);

    let own = metadata.buckets.users();
    let others = match read_users(archive, other, &request.scratch).await {
        Ok(others) => others,
        Err(error) => {
            let (revision, at_ms) = (other.taken.revision, other.taken.taken_at_ms);
            messages.warnings.push(Warning::UsersUnknown { revision, at_ms, error });
            return Ok(messages);
        }
    };
    if own.is_equivalent(&others) || !(own.is_enabled() || others.is_enabled()) {
        return Ok(messages);
    }

    let is_newer = other.seq > point.full.seq;
    metadata.buckets.set_users(if is_newer { Users::stricter(own, others) } else { Users::stricter(others, own) });
    messages.notes.push(format!(
        "users, roles or authentication were changed near this point in time: the store allows only what {name} \
         allows, too, with the newer passwords"
    ));
    Ok(messages)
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

async fn read_users(archive: &HeldFiles, full: &Full, scratch: &Path) -> Result<Users> {
    let file = archive.read_unchecked_snapshot(&full.taken, scratch).await?;
    let buckets = SystemBuckets::of(&file).map_err(|fault| invalid_database(&full.taken.stored.path, &fault))?;
    Ok(buckets.users())
}
