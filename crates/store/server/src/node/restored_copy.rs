//! Some guides for etcd restore a snapshot once, and copy the directory to the other members. Before its first start, such a
//! copy differs from a directory that was restored for its member only in the member's ID.

use eyrie_disk::datadir::{DataDir, PeersFile};
use eyrie_disk::tables::RedbTables;
use eyrie_state::{Member, State};

use crate::config::Config;
use crate::errors::Fatal;
use crate::log_info;
use crate::node::start::table_options;

/// Gives a restored directory that was never started to the member that `--name` names. Leaves any other unchanged.
///
/// # Errors
/// The directory cannot be read or written; the next start continues.
pub(super) fn assign_to_named_member(dir: &mut DataDir, config: &Config) -> Result<(), Fatal> {
    // a member of a cluster writes the file `peers` before it talks to another member
    let may_be_copy = dir.origin().began_empty == Some(false) && dir.identity().name != config.name;
    if !may_be_copy || PeersFile::read(dir.path())?.is_some() {
        return Ok(());
    }

    let tables = RedbTables::open(&dir.tables_path(), table_options(config)).map_err(Fatal::tables)?;
    let members: Vec<Member> = State::open(tables).map_err(Fatal::halt)?.members().cloned().collect();
    let has_served = members.iter().any(|member| !member.client_urls.is_empty());
    let named = members.iter().find(|member| member.name == config.name);
    let Some(named) = named.filter(|named| !has_served && named.id != dir.identity().member) else { return Ok(()) };

    let earlier = dir.identity().name.clone();
    if dir.reassign_unused(named.id, &config.name)? {
        log_info!(
            "this data directory was restored for another member and never started; it now belongs to this member",
            "restored-for" = &earlier,
            "member-id" = &format!("{:x}", named.id.0)
        );
    }
    Ok(())
}
