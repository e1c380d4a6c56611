//! Decides what may be claimed about a recovered state, and writes the report.

use eyrie_state::MemTables;
use eyrie_state::{Author, Command};
use eyrie_text::plural;

use super::RescueRequest;
use super::database::{self, Database};
use super::limits::{NAMED_KEYS_MAX, RAISE_REVISION};
use super::log::Action;
use super::merge::ClusterLog;
use super::read::Directory;
use super::replay::Replay;
use super::report::{DirectoryReport, Outcome, RescueReport};
use crate::{Error, ErrorKind};

pub(super) fn describe(dir: &Directory) -> DirectoryReport {
    let entries = &dir.log.entries;
    DirectoryReport {
        path: dir.path.display().to_string(),
        format: dir.format,
        cluster_id: dir.log.owner.map(|(cluster, _)| format!("{cluster:x}")),
        member_id: dir.log.owner.map(|(_, member)| format!("{member:x}")),
        database_revision: dir.databases.iter().map(Database::newest).max(),
        log_entries: entries.keys().next().copied().zip(entries.keys().next_back().copied()),
        damage: dir.damage.clone(),
    }
}

/// `newest` is the highest revision in any database.
pub(super) fn judge(
    mut replay: Replay,
    log: &ClusterLog<'_>,
    directories: Vec<DirectoryReport>,
    newest: i64,
    request: &RescueRequest,
) -> Result<(RescueReport, MemTables), Error> {
    let left_out = if replay.uses_log { log.count_uncommitted(replay.position) } else { 0 };
    let later = describe_later_writes(&replay, log, left_out);
    replay.missing.extend(later);

    let live = database::live_records(&replay.history());
    let unverified_keys = live.values().filter(|at| replay.unverified.contains(at)).count();
    let outcome = match (replay.is_exact, replay.missing.is_empty(), unverified_keys) {
        (false, ..) => Outcome::Partial,
        (true, false, _) => Outcome::Earlier,
        (true, true, 0) => Outcome::Complete,
        (true, true, _) => Outcome::Unverified,
    };
    refuse_useless(outcome, live.len(), &directories, request)?;
    if unverified_keys > 0 {
        replay.missing.push(format!(
            "etcd's database has no checksums, and nothing else confirms {}: damage to those keys would go unnoticed",
            plural(unverified_keys as u64, "key")
        ));
    }

    let recovered_revision = replay.revision();
    let revision = match outcome {
        Outcome::Complete | Outcome::Unverified => recovered_revision,
        _ => recovered_revision.max(newest).max(log.highest_compaction()).saturating_add_unsigned(RAISE_REVISION),
    };
    add_notes(&mut replay);
    let auth = replay.state.auth();
    let report = RescueReport {
        outcome,
        exact_revision: replay.exact_revision,
        recovered_revision,
        revision,
        keys: live.len(),
        unverified_keys,
        leases: replay.state.leases().len(),
        users: auth.users().len(),
        roles: auth.roles().len(),
        auth_enabled: auth.enabled(),
        may_have_lost_login: replay.are_users_lost && !auth.enabled() && !shows_no_login(log),
        voters: replay.voters().len(),
        uncommitted_applied: replay.uncommitted_applied,
        uncommitted_left_out: left_out,
        doubtful_keys: replay.doubtful_keys.iter().take(NAMED_KEYS_MAX).map(eyrie_text::printable).collect(),
        missing: replay.missing,
        notes: replay.notes,
        directories,
    };
    Ok((report, replay.state.into_tables()))
}

/// Why the store may have acknowledged writes after the last applied entry.
/// Whether the log has writes, and nothing that an authenticated user has requested.
fn shows_no_login(log: &ClusterLog<'_>) -> bool {
    let mut requests = log.committed.values().filter_map(|entry| match &entry.action {
        Action::Apply(request) => Some(request),
        _ => None,
    });
    requests.clone().any(|request| matches!(request.command, Command::Put(_) | Command::Txn(_)))
        && !requests
            .any(|request| matches!(request.author, Author::User { .. }) || matches!(request.command, Command::Auth(_)))
}

fn describe_later_writes(replay: &Replay, log: &ClusterLog<'_>, left_out: usize) -> Vec<String> {
    let mut missing = Vec::new();
    let index = replay.position.0;
    let commit = log.commit.max(log.committed.keys().next_back().copied().unwrap_or(0));
    if index < commit {
        missing.push(match log.committed.get(&(index + 1)).map(|entry| &entry.action) {
            Some(Action::Unknown(what)) => {
                format!("log entry {} is {what}; entries up to {commit} are missing", index + 1)
            }
            _ => format!("log entries {} to {commit} were committed, but are not in the result", index + 1),
        });
    }
    if left_out > 0 {
        missing.push(format!(
            "left out {} that the log does not show as committed: the store may have acknowledged or discarded each \
             one",
            plural(left_out as u64, "request")
        ));
    }

    // A majority has each acknowledged entry, so enough logs include one of them.
    let voters = replay.voters();
    let intact = log.count_intact_ends(&voters);
    let needed = voters.len().div_ceil(2);
    if voters.len() > 1 && intact < needed {
        missing.push(format!(
            "other members may have acknowledged later writes: the cluster had {} voting members. To be certain of all \
             writes, the rescue needs the logs of {needed} of them with an intact end, and has {intact}",
            voters.len()
        ));
    } else if intact == 0 {
        missing.push("the end of the log is damaged, missing or uncertain: the last writes may be missing".into());
    }
    missing
}

/// An empty store is dangerous: Milvus would delete its objects as garbage.
fn refuse_useless(
    outcome: Outcome,
    keys: usize,
    directories: &[DirectoryReport],
    request: &RescueRequest,
) -> Result<(), Error> {
    let damage: Vec<&str> = directories.iter().flat_map(|dir| &dir.damage).map(String::as_str).collect();
    let damage = if damage.is_empty() { String::new() } else { format!(" ({})", damage.join("; ")) };

    if request.exact_only && outcome == Outcome::Partial {
        let what = format!("no exact state can be recovered{damage}");
        return Err(Error::new(ErrorKind::NotRescuable, what).advise("omit --exact-only to get what is left"));
    }
    if keys == 0 && outcome != Outcome::Complete {
        return Err(Error::new(ErrorKind::NotRescuable, format!("no key can be recovered{damage}")).advise(
            "add the directories of other members, a log that is elsewhere (--from-wal-dir), or --uncommitted. \
             Otherwise restore a backup; without one, `eyrie milvus-backup salvage` gets rows out of Milvus's bucket",
        ));
    }
    Ok(())
}

fn add_notes(replay: &mut Replay) {
    if replay.uncommitted_applied > 0 && replay.is_exact {
        replay.notes.push(format!(
            "applied {} that the logs do not show as committed, but that a majority of the voting members has",
            plural(replay.uncommitted_applied as u64, "request")
        ));
    }
    if replay.state.alarms().len() > 0 {
        replay.notes.push("the old store had an alarm (NOSPACE or CORRUPT); the new one has none".into());
    }
}
