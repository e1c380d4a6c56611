//! `--force-new-cluster`: continues as a single-member cluster after the other members are permanently lost.
//!
//! This can lose acknowledged writes: entries that only the other members had. So it is refused while any of them
//! responds, and it reports what is known to be safe and what is unknown.

use std::collections::BTreeSet;

use eyrie_disk::tables::RedbTables;
use eyrie_disk::wal::{Recovered, Wal};
use eyrie_raft::EntryKind;
use eyrie_state::{Bucket, Change, Member, TableOp, Tables, member_key, parse_member_json, record};

use crate::errors::Fatal;
use crate::node::peer::ask_members;
use crate::tls::PeerTls;
use crate::types::Identity;
use crate::{log_info, log_warn};

/// Makes `identity` the only member: first its rows, then the log entries that would add the others again.
///
/// # Errors
/// Another member responds; nothing was changed then.
pub(super) fn go_on_alone(
    identity: Identity,
    tls: Option<&PeerTls>,
    tables: &mut RedbTables,
    recovered: &mut Recovered,
    wal: &mut Wal,
) -> Result<(), Fatal> {
    let others: Vec<Member> = members(tables)?.into_iter().filter(|member| member.id != identity.member).collect();
    let (applied, _) = tables.applied();
    if others.is_empty() && !recovered.entries.iter().any(|entry| adds_members(entry, applied.0)) {
        log_info!("--force-new-cluster has no effect: this is already a single-member cluster. Remove the flag");
        return Ok(());
    }
    refuse_while_others_answer(identity, tls, &others)?;
    let ops = others.iter().flat_map(|member| {
        let key = bytes::Bytes::from(member_key(member.id).into_bytes());
        [
            TableOp::Delete { bucket: Bucket::Members, key: key.clone() },
            TableOp::Put { bucket: Bucket::MembersRemoved, key, value: record::MEMBER_REMOVED.into() },
        ]
    });
    tables.stage(Change { applied: None, ops: ops.collect() }).map_err(Fatal::tables)?;
    tables.flush().map_err(Fatal::tables)?;
    forget_changes(recovered, wal, applied.0)?;
    let (last, commit, gone) = (recovered.last_index(), recovered.hard_state.commit.max(applied.0), others.len());
    log_warn!(
        "continuing as a single-member cluster (--force-new-cluster). All entries in this member's log are kept, including those that may be uncommitted. Writes that the other members acknowledged without this member are lost: compare the revision with clients and backups. Remove the flag, then add new members: etcdctl member add NAME --peer-urls=URL",
        "members-given-up" = &gone,
        "log-last-index" = &last,
        "log-committed-index" = &commit
    );
    Ok(())
}

fn members(tables: &RedbTables) -> Result<Vec<Member>, Fatal> {
    let (mut members, mut wrong) = (Vec::new(), None);
    let visit = &mut |_: &[u8], row: &[u8]| match parse_member_json(row) {
        Ok(member) => members.push(member),
        Err(what) => wrong = Some(what),
    };
    tables.view().bucket(Bucket::Members, visit).map_err(Fatal::tables)?;
    wrong.map_or(Ok(members), |what| Err(Fatal::Other(format!("cannot read a member's row: {what}"))))
}

fn refuse_while_others_answer(identity: Identity, tls: Option<&PeerTls>, others: &[Member]) -> Result<(), Fatal> {
    let urls: Vec<String> = others.iter().flat_map(|member| member.peer_urls.iter().cloned()).collect();
    let (answers, _) = ask_members(tls, &urls);
    let alive: BTreeSet<String> = answers
        .iter()
        .filter(|answer| answer.cluster == identity.cluster.0 && answer.from != identity.member.0)
        .map(|answer| format!("{:x} (revision {})", answer.from, answer.revision))
        .collect();
    if alive.is_empty() {
        return Ok(());
    }
    Err(Fatal::Other(format!(
        "--force-new-cluster rejected: other members of this cluster are running: {}. The cluster would split in two, \
         and the writes of one part would be lost. If they are a majority, start this member without the flag. If \
         not, stop them all first, and use the flag on the member with the highest revision",
        alive.into_iter().collect::<Vec<_>>().join(", ")
    )))
}

fn adds_members(entry: &eyrie_raft::Entry, applied: u64) -> bool {
    entry.kind == EntryKind::Membership && entry.index > applied
}

/// Replaces membership changes that are not applied yet by empty entries.
fn forget_changes(recovered: &mut Recovered, wal: &mut Wal, applied: u64) -> Result<(), Fatal> {
    let Some(first) = recovered.entries.iter().position(|entry| adds_members(entry, applied)) else { return Ok(()) };
    for entry in recovered.entries[first..].iter_mut().filter(|entry| entry.kind == EntryKind::Membership) {
        entry.kind = EntryKind::Normal;
        entry.data = bytes::Bytes::new();
    }
    wal.append(&recovered.entries[first..], Some(&recovered.hard_state)).and_then(|()| wal.sync()).map_err(Fatal::Disk)
}
