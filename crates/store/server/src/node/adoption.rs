//! Adopts the data that an etcd has left in the data directory, if `--adopt-data` asks for it.
//!
//! A member that adopts a copy of its volume from before the first adoption counts as another founding. It is not
//! rebuilt, and serves the old data to serializable reads, until the operator replaces it.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;

use eyrie_disk::datadir::Kind;
use eyrie_disk::etcd::{EtcdDir, StagedAdoption, finish_adoption, refuse_later_use_by_etcd};

use crate::auth::Authenticator;
use crate::config::Config;
use crate::errors::Fatal;
use crate::node::bootstrap;
use crate::{log_info, log_warn};

/// Adopts etcd's data on request. An adoption that has already moved etcd's files is completed even without one.
/// `check_settings` fails if the member could not start with them.
///
/// # Errors
/// etcd's files are unchanged.
pub(crate) fn adopt(config: &Config, check_settings: impl FnOnce() -> Result<(), Fatal>) -> Result<(), Fatal> {
    let dir = &config.data_dir;
    if finish_adoption(dir)? {
        log_info!("completed an interrupted adoption of etcd's data", "data-dir" = &dir.display().to_string());
    }
    // the start explains a directory that cannot be inspected, or repairs it
    match config.inspect_data_dir() {
        Ok(Kind::Eyrie { .. }) => return Ok(refuse_later_use_by_etcd(dir, config.adopt_data)?),
        Ok(Kind::Etcd) if config.adopt_data => {}
        _ => return Ok(()),
    }

    let wal_dir = config.wal_dir.as_deref();
    let source = EtcdDir::open_with_limit(dir, wal_dir, config.max_learners)?;
    let member_count = source.member_count();
    refuse_a_lone_member(config, &source)?;
    check_settings()?;
    Authenticator::new(&config.auth, &eyrie_state::Auth::default())?;
    if let Some((file, offset)) = source.torn() {
        let file = file.display().to_string();
        log_warn!("skipped an incomplete record at the end of etcd's log", "file" = &file, "offset" = &offset);
    }

    log_info!("adopting etcd's data", "data-dir" = &dir.display().to_string(), "members" = &member_count);
    let members = bootstrap::with_logged_members(source.list_imported_members(), source.logged_commands());
    let staged = source.stage_adoption(dir, wal_dir, &config.name)?;
    check_new_store(config, &staged, &members)?;
    let adopted = staged.commit()?;
    log_info!(
        "adopted etcd's data; etcd's files are kept, but are no longer updated. Delete them when you no longer need \
         them",
        "kept" = &adopted.kept.display().to_string(),
        "revision" = &adopted.imported.revision,
        "keys" = &adopted.imported.keys,
        "log-entries-after-database" = &adopted.imported.entries
    );
    if let Some(log) = &adopted.external_log {
        log_warn!(
            "the *.wal files directly in --wal-dir are etcd's, and can be deleted with etcd's other files. Eyrie's log \
             is in a subdirectory: never delete that subdirectory",
            "log" = &log.display().to_string()
        );
    }
    if member_count > 1 {
        log_warn!(
            "etcd and Eyrie cannot work together: this member serves once a majority of its cluster runs Eyrie. \
             Adopt the other members now, without waiting for this member to become ready"
        );
    }
    Ok(())
}

/// Refuses a store on which this member would not start, or would reject writes that etcd accepts.
fn check_new_store(config: &Config, staged: &StagedAdoption, members: &[eyrie_state::Member]) -> Result<(), Fatal> {
    let store = staged.open()?;
    bootstrap::refuse_the_wrong_directory(members, std::iter::empty(), &store, config)?;

    let disk_bytes = |path: std::path::PathBuf| path.metadata().map_or(0, |file| file.len().min(file.blocks() * 512));
    let new = disk_bytes(store.tables_path());
    let old = disk_bytes(config.data_dir.join("member/snap/db"));
    match u64::try_from(config.quota_setting()).ok() {
        Some(quota) if (old + 1..=new).contains(&quota) => Err(Fatal::Other(format!(
            "etcd's data takes {new} bytes in Eyrie's tables, which exceeds the quota of {quota}. Nothing was changed. Raise \
             --quota-backend-bytes, and start again"
        ))),
        _ => Ok(()),
    }
}

/// Each member of the list would otherwise go on alone with its copy.
fn refuse_a_lone_member(config: &Config, source: &EtcdDir) -> Result<(), Fatal> {
    let listed = config.initial_cluster.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len();
    // with the start scripts of Bitnami's image, each member removes itself when it stops, except for the last one
    let is_last_member = source.has_removed_members() && source.name() == config.name;
    if source.member_count() > 1 || listed <= 1 || is_last_member {
        return Ok(());
    }
    Err(Fatal::Other(format!(
        "{} has the data of an etcd that is the only member of its cluster, but --initial-cluster lists {listed} \
         members. Nothing was changed. List only this member, and add the others later; or restore a snapshot for each \
         member",
        config.data_dir.display()
    )))
}
