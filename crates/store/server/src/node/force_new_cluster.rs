//! `--force-new-cluster`: continues as a single-member cluster after the other members are permanently lost.
//!
//! This can lose acknowledged writes: entries that only the other members had. So it is refused while any of them
//! responds, and it reports what is known to be safe and what is unknown.

use std::collections::BTreeSet;

use eyrie_cluster::forced::{self, ApplyError, Refusal};
use eyrie_cluster::rivals::Arrival;
use eyrie_disk::datadir::DataDir;
use eyrie_disk::wal::Recovered;
use eyrie_state::{Change, Member, State, Tables};

use crate::errors::Fatal;
use crate::node::peer::{Dialer, StoredRoster, ask_members, removal_message};
use crate::node::start::random_number;
use crate::types::{DurableState, Identity};
use crate::{log_info, log_warn};

/// Makes the member of `dir` the only member, as `eyrie_cluster::forced` plans it.
///
/// # Errors
/// Another member responds, or this one cannot continue alone; nothing was changed then. After an error of the disk,
/// the same flag completes the change.
pub(super) fn go_on_alone(
    dir: &mut DataDir,
    dialer: &Dialer,
    roster: &StoredRoster,
    state: DurableState,
    recovered: &Recovered,
) -> Result<DurableState, Fatal> {
    let identity = Identity { cluster: dir.identity().cluster, member: dir.identity().member };
    let members: Vec<Member> = state.members().cloned().collect();
    let applied: u64 = state.applied().0.0;
    let plan = forced::plan(identity.member, &members, applied, &recovered.entries).map_err(refused)?;
    if plan.is_empty() {
        log_info!("--force-new-cluster has no effect: this is already a single-member cluster. Remove the flag");
        return Ok(state);
    }
    refuse_while_others_answer(identity, dialer, &plan.others)?;

    dir.replace_cluster(plan.others.iter().map(|member| member.id).collect());
    dir.finish()?;
    roster.set_arrival(Arrival::Alone)?;
    roster.update(|roster| roster.continue_alone(random_number()))?;
    let mut tables = state.into_tables();
    tables.stage(Change { applied: None, ops: plan.rows }).map_err(Fatal::tables)?;
    tables.flush().map_err(Fatal::tables)?;
    let mut state = State::open(tables).map_err(Fatal::halt)?;
    for entry in plan.entries {
        forced::apply_without_changes(&mut state, entry).map_err(|error| match error {
            ApplyError::Unreadable(index, error) => Fatal::entry(index, &error),
            ApplyError::Fatal(error) => Fatal::halt(error),
        })?;
    }
    state.tables_mut().flush().map_err(Fatal::tables)?;

    let last = recovered.last_index();
    let commit = recovered.hard_state.commit.max(applied);
    let gone = plan.others.len();
    log_warn!(
        "continuing as a single-member cluster (--force-new-cluster). All entries in this member's log are kept, including those that may be uncommitted. Writes that the other members acknowledged without this member are lost: compare the revision with clients and backups. Remove the flag, then add new members: etcdctl member add NAME --peer-urls=URL",
        "members-given-up" = &gone,
        "log-last-index" = &last,
        "log-committed-index" = &commit
    );
    Ok(state)
}

fn refused(refusal: Refusal) -> Fatal {
    Fatal::Other(match refusal {
        Refusal::Removed => removal_message(),
        Refusal::NoData => "--force-new-cluster rejected: this member was added to its cluster, but has not received \
                            the data yet. Nothing was changed. Use the flag on a member that has the data, or restore a \
                            snapshot: eyrie utl snapshot restore SNAPSHOT --data-dir NEW"
            .into(),
    })
}

fn refuse_while_others_answer(identity: Identity, dialer: &Dialer, others: &[Member]) -> Result<(), Fatal> {
    let urls: Vec<String> = others.iter().flat_map(|member| member.peer_urls.iter().cloned()).collect();
    let (answers, _) = ask_members(dialer, &urls);
    let alive: BTreeSet<String> = answers
        .iter()
        .filter(|answer| answer.cluster == identity.cluster.0 && answer.from != identity.member.0)
        .map(|answer| format!("{:x}", answer.from))
        .collect();
    if alive.is_empty() {
        return Ok(());
    }
    Err(Fatal::Other(format!(
        "--force-new-cluster rejected: other members of this cluster are running: {}. The cluster would split in two, \
         and the writes of one part would be lost. If they are a majority, start this member without the flag. If not, \
         stop them all first, and use the flag on the member that logs the highest log-last-term when it starts, and \
         among those the highest log-last-index. If the logs say \"two foundings\" (the cluster was created twice), \
         compare only members of the side that has your data",
        alive.into_iter().collect::<Vec<_>>().join(", ")
    )))
}
