//! The first start of a member: bootstraps a cluster together with others, or joins a running one. Also rejects data
//! directories that belong to another member.

use std::collections::BTreeSet;

use eyrie_api::peer::MembersResponse;
use eyrie_cluster::Roster;
use eyrie_cluster::admission::{self, Answer, FirstStart};
use eyrie_cluster::auto::changes;
use eyrie_cluster::roster::{Mark, Stage};
use eyrie_disk::datadir::{self, DataDir};
use eyrie_disk::tables::RedbTables;
use eyrie_disk::wal::{Wal, WalOptions};
use eyrie_raft::{HardState, LogStart, Membership};
use eyrie_state::{
    Bucket, Change, ClusterId, Command, LogIndex, Member, MemberId, TableOp, Tables, Term, member_json, member_key,
};

use crate::config::Config;
use crate::errors::Fatal;
use crate::node::bootstrap_ids::{cluster_id, initial_members};
use crate::node::peer::{self, Dialer, answer_of, ask_members, joined_as, lost_data_message, membership};
use crate::node::self_repair;
use crate::node::start::{random_number, table_options, wal_meta};
use crate::types::Identity;
use crate::{log_info, log_warn};

/// The first term of a new cluster, as in etcd.
const FIRST_TERM: u64 = 1;

/// Bootstraps a cluster, or joins one.
///
/// # Errors
/// No data was created that must be kept.
pub(super) fn begin(config: &Config, dialer: &Dialer) -> Result<DataDir, Fatal> {
    if DataDir::is_rejoining(&config.data_dir)
        && let Some(identity) = DataDir::begun_for(&config.data_dir)?
    {
        self_repair::resume(config, dialer, identity)?;
        return Ok(DataDir::open(&config.data_dir, config.wal_dir.as_deref())?);
    }
    if config.auto_membership {
        return Err(Fatal::Other(format!(
            "{} has no store, and --auto-membership has not created one. Check that --initial-cluster lists {}, and \
             start this member again",
            config.data_dir.display(),
            config.name
        )));
    }

    let wanted = initial_members(&config.initial_cluster, &config.initial_cluster_token);
    if config.initial_cluster_existing { join(config, dialer, &wanted) } else { found(config, dialer, &wanted) }
}

fn found(config: &Config, dialer: &Dialer, members: &[Member]) -> Result<DataDir, Fatal> {
    let Some(own) = members.iter().find(|member| member.name == config.name) else {
        let name = &config.name;
        return Err(Fatal::Other(format!("couldn't find local name \"{name}\" in the initial cluster configuration")));
    };
    let cluster = cluster_id(members.iter().map(|member| member.id));
    if members.len() > 1 {
        let (answers, _) = ask_members(dialer, &urls_of_others(members, own.id));
        let answers: Vec<Answer> = answers.iter().map(answer_of).collect();
        match admission::choose_first_start(own, cluster, &answers) {
            FirstStart::Found => refuse_known_id(config, own, cluster, &answers)?,
            FirstStart::Join => return join(config, dialer, members),
            FirstStart::Removed => return Err(not_added_again(config, own)),
        }
    }
    create_founder(config, members, own)
}

/// Creates the empty store of one of the initial members.
///
/// # Errors
/// No data was created that must be kept.
pub(crate) fn create_founder(config: &Config, members: &[Member], own: &Member) -> Result<DataDir, Fatal> {
    if config.adopt_data {
        return Err(Fatal::Other(format!(
            "--adopt-data is set, but {} has no data of etcd. No store was created. Check --data-dir and its volume; to \
             begin with an empty store, unset --adopt-data",
            config.data_dir.display()
        )));
    }

    let cluster = cluster_id(members.iter().map(|member| member.id));
    // All initial members start with the same log position, as if each member had been added by an entry.
    let start = LogStart { index: members.len() as u64, term: FIRST_TERM, membership: membership(members) };
    let identity = datadir::Identity { cluster, member: own.id, name: config.name.clone() };
    let rows: Vec<_> = members.iter().map(unstarted).chain(rows_of_upstream(members)).collect();
    let dir = create_data_dir(config, identity, rows, &start)?;
    let path = dir.path().display().to_string();
    let member = format!("{:x}", own.id.0);
    log_info!("created a new store", "data-dir" = &path, "member-id" = &member, "members" = &members.len());
    Ok(dir)
}

/// Whether the cluster runs without the ID of this initial member, or the list with automatic membership has changed
/// before it was founded. `members` are those in its own tables.
pub(super) fn has_lost_its_id(config: &Config, dialer: &Dialer, identity: Identity, members: &[Member]) -> bool {
    let listed = initial_members(&config.initial_cluster, &config.initial_cluster_token);
    let is_other_list = cluster_id(listed.iter().map(|member| member.id)) != identity.cluster;
    // A restored directory has a token of its own.
    let has_same_token = listed.iter().any(|member| member.id == identity.member);
    if config.auto_membership && is_other_list && has_same_token {
        return true;
    }

    let Some(own) = members.iter().find(|member| member.id == identity.member) else { return false };
    let (answers, _) = ask_members(dialer, &urls_of_others(members, own.id));
    let answers: Vec<Answer> = answers.iter().map(answer_of).collect();
    admission::choose_first_start(own, identity.cluster, &answers) != FirstStart::Found
}

/// Says so if the list was shortened by more than the cluster can do automatically.
pub(super) fn warn_of_a_short_list(config: &Config, members: &[Member]) {
    let listed = initial_members(&config.initial_cluster, &config.initial_cluster_token);
    if config.auto_membership && !changes::lists_majority(members, &listed) {
        log_warn!(
            "the members in --initial-cluster are not a majority of this cluster, so the cluster stops without the \
             unlisted members; no data is lost. Keep the unlisted members running, or start them. Remove them while \
             they run: etcdctl member remove ID"
        );
    }
}

fn not_added_again(config: &Config, own: &Member) -> Fatal {
    Fatal::Other(format!(
        "member {:x} ({name}) has been permanently removed from the cluster, which runs without it. No store was \
         created in {}. To add it again: etcdctl member add {name} --peer-urls={}, then start it with the same \
         settings",
        own.id.0,
        config.data_dir.display(),
        own.peer_urls.join(","),
        name = own.name
    ))
}

/// Refuses before a directory is created, if a peer shows already that this member would never be admitted.
fn refuse_known_id(config: &Config, own: &Member, cluster: ClusterId, answers: &[Answer]) -> Result<(), Fatal> {
    // Any mark that a peer has for this ID is of another directory.
    let without_data = Roster::new(own.id, Mark(random_number()), Stage::Founding);
    match admission::refusal(&without_data, cluster, answers) {
        Some(_) => Err(Fatal::Other(lost_data_message(own.id, &own.name, &own.peer_urls.join(","), &config.data_dir))),
        None => Ok(()),
    }
}

fn join(config: &Config, dialer: &Dialer, wanted: &[Member]) -> Result<DataDir, Fatal> {
    let own = wanted.iter().find(|member| member.name == config.name).map(|member| member.id);
    let urls = urls_of_others(wanted, own.unwrap_or(MemberId(0)));
    let (answers, failures) = ask_members(dialer, &urls);
    // No leader is required: it may take this member's vote to elect one.
    let has_run = |answer: &&MembersResponse| answer.members.iter().any(|member| !member.client_urls.is_empty());
    let Some(answer) = answers.iter().filter(has_run).max_by_key(|answer| (answer.applied, answer.leader != 0)) else {
        return Err(Fatal::Other(format!(
            "cannot join the cluster (--initial-cluster-state=existing): no member in --initial-cluster responds as \
             part of a running cluster ({}); {} was not created. Check the addresses, or create a new cluster with \
             --initial-cluster-state=new",
            if failures.is_empty() { "no other member is listed".into() } else { failures.join("; ") },
            config.data_dir.display()
        )));
    };
    let (member, members) = joined_as(answer, wanted, &config.name)?;
    let cluster = ClusterId(answer.cluster);
    if let Some(own) = members.iter().find(|one| one.id == member) {
        let own = Member { name: config.name.clone(), ..own.clone() };
        refuse_known_id(config, &own, cluster, &answers.iter().map(answer_of).collect::<Vec<_>>())?;
    }
    create_joiner(config, cluster, member, &members)
}

/// Creates the store of a member that a running cluster has added.
///
/// # Errors
/// No data was created that must be kept.
pub(crate) fn create_joiner(
    config: &Config,
    cluster: ClusterId,
    member: MemberId,
    members: &[Member],
) -> Result<DataDir, Fatal> {
    let identity = datadir::Identity { cluster, member, name: config.name.clone() };
    // The data comes from the leader; these rows only contain the peers' addresses.
    let start = LogStart { index: 0, term: 0, membership: Membership::default() };
    let dir = create_data_dir(config, identity, members.iter().map(row).collect(), &start)?;
    let path = dir.path().display().to_string();
    let member = format!("{:x}", member.0);
    let cluster = format!("{:x}", cluster.0);
    log_info!("joining a running cluster", "data-dir" = &path, "member-id" = &member, "cluster-id" = &cluster);
    Ok(dir)
}

fn urls_of_others(members: &[Member], own: MemberId) -> Vec<String> {
    members.iter().filter(|member| member.id != own).flat_map(|member| member.peer_urls.iter().cloned()).collect()
}

/// Creates a data directory whose log begins after `start`.
pub(super) fn create_data_dir(
    config: &Config,
    who: datadir::Identity,
    rows: Vec<TableOp>,
    start: &LogStart,
) -> Result<DataDir, Fatal> {
    let dir = DataDir::create(&config.data_dir, config.wal_dir.as_deref(), who)?;
    RedbTables::create(&dir.tables_path()).map_err(Fatal::tables)?;
    let mut tables = RedbTables::open(&dir.tables_path(), table_options(config)).map_err(Fatal::tables)?;
    let applied = (start.index > 0).then_some((LogIndex(start.index), Term(start.term)));
    tables.stage(Change { applied, ops: rows }).map_err(Fatal::tables)?;
    tables.flush().map_err(Fatal::tables)?;
    drop(tables);
    let bootstrapped = Identity { cluster: dir.identity().cluster, member: dir.identity().member };
    let mut wal = Wal::create(dir.wal_path(), wal_meta(bootstrapped), start, WalOptions::default())?;
    let hard_state = HardState { term: start.term, vote: 0, commit: start.index };
    wal.append(&[], Some(&hard_state)).and_then(|()| wal.sync())?;
    drop(wal);
    dir.finish()?;
    Ok(dir)
}

/// Completes the members of a database with the commands of its log. After a crash, the database may lack any of them.
pub(super) fn with_logged_members<'a>(
    mut members: Vec<Member>,
    commands: impl IntoIterator<Item = &'a Command>,
) -> Vec<Member> {
    for command in commands {
        if let Command::MemberAdd(new) = command
            && members.iter().all(|member| member.id != new.id)
        {
            members.push(new.clone());
        }
    }
    members
}

/// Rejects the data directory of another member, or of one that was removed. `members` include those of its log.
///
/// # Errors
/// What is wrong, and the command that fixes it.
pub(super) fn refuse_the_wrong_directory(
    members: &[Member],
    removed: impl Iterator<Item = MemberId>,
    dir: &DataDir,
    config: &Config,
) -> Result<(), Fatal> {
    let own = dir.identity().member;
    if removed.collect::<BTreeSet<_>>().contains(&own) {
        log_warn!("the member has been permanently removed from the cluster");
        return Err(Fatal::Other(peer::removal_message()));
    }
    let named = config.initial_cluster.iter().filter(|(name, _)| *name == config.name).map(|(_, url)| url);
    let urls: BTreeSet<&String> = named.collect();
    let is_named =
        |member: &&Member| member.name == config.name || member.peer_urls.iter().any(|url| urls.contains(url));
    if members.iter().find(is_named).is_none_or(|named| named.id == own) {
        return refuse_a_foreign_copy(members, config);
    }

    let owner = members.iter().find(|member| member.id == own);
    if owner.as_ref().is_some_and(is_named) {
        return Ok(());
    }
    let name = match owner {
        Some(owner) if owner.name.is_empty() => owner.peer_urls.join(","),
        Some(owner) => owner.name.clone(),
        None => dir.identity().name.clone(),
    };
    Err(refuse_directory(&format!("the store of another member ({name})"), config))
}

/// Rejects a directory that was restored for a single member, and copied to members of another cluster.
fn refuse_a_foreign_copy(members: &[Member], config: &Config) -> Result<(), Fatal> {
    let names: BTreeSet<&str> = config.initial_cluster.iter().map(|(name, _)| name.as_str()).collect();
    let never_served = members.iter().all(|member| member.client_urls.is_empty());
    let alone = members.len() == 1 && names.len() > 1 && never_served;
    if alone && !config.force_new_cluster {
        return Err(refuse_directory("a store that was restored as a single-member cluster", config));
    }
    Ok(())
}

fn refuse_directory(content: &str, config: &Config) -> Fatal {
    let all: Vec<String> = config.initial_cluster.iter().map(|(name, url)| format!("{name}={url}")).collect();
    Fatal::Other(format!(
        "{} contains {content}, but this member is {}. Nothing was changed. Check --name and --data-dir. A restored \
         directory can be copied to other members only before its first start, and only if the restore has listed them. \
         Restore the same snapshot file separately for each member: eyrie utl snapshot restore SNAPSHOT --name {} --initial-cluster {} \
         --initial-cluster-token {} --initial-advertise-peer-urls {} --data-dir NEW",
        config.data_dir.display(),
        config.name,
        config.name,
        all.join(","),
        config.initial_cluster_token,
        config.initial_advertise_peer_urls.join(",")
    ))
}

pub(super) fn row(member: &Member) -> TableOp {
    TableOp::Put {
        bucket: Bucket::Members,
        key: member_key(member.id).into_bytes().into(),
        value: member_json(member).into_bytes().into(),
    }
}

/// The row of an initial member that has not published its name and client URLs yet.
fn unstarted(member: &Member) -> TableOp {
    row(&Member { name: String::new(), ..member.clone() })
}

/// Rows that Eyrie does not use, but that etcd's tools expect in every store.
fn rows_of_upstream(members: &[Member]) -> [TableOp; 2] {
    let voters = members.iter().map(|member| member.id.0.to_string()).collect::<Vec<_>>().join(",");
    let conf_state = format!("{{\"voters\":[{voters}],\"auto_leave\":false}}");
    let row = |bucket, key: &'static str, value: Vec<u8>| TableOp::Put { bucket, key: key.into(), value: value.into() };
    [
        row(Bucket::Auth, "authRevision", 1_u64.to_be_bytes().to_vec()),
        row(Bucket::Meta, "confState", conf_state.into_bytes()),
    ]
}
