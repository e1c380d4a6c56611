//! The words for warnings about a collection that is restored or exported by itself.

use eyrie_archive::findings::CollectionWarning as Warning;
use eyrie_archive::wording::{duration, name_part, plural};
use eyrie_catalog::Revision;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_text::{command_name, printable};

use super::{CommandLine, Renderer};

const ONLY_FLUSHED: &str = "only the writes that Milvus had flushed are restored";

impl Renderer {
    pub(super) fn describe_collection(&self, name: &CollectionName, warning: &Warning) -> String {
        // Long because it is a table.
        match warning {
            Warning::KeyDeleted { partition, at_ms } => format!(
                "{} was not dropped: its key was deleted from etcd at {at_ms}. Milvus serves such a collection until \
                 its next start, and the rows written since the deletion are not restored. `eyrie milvus-backup \
                 salvage` finds these rows in Milvus's bucket",
                name_part(name, partition.as_deref())
            ),
            Warning::DroppedInGap { partition, from_ms, to_ms } => format!(
                "the drop of {} happened in a gap of the change log, between {from_ms} and {to_ms}. Changes in that gap are \
                 not restored",
                name_part(name, partition.as_deref())
            ),
            Warning::DropNotArchived { partition, until_ms, .. } => format!(
                "the archive does not have the drop of {} yet, so the archive's newest point in time ({until_ms}) is \
                 used. Later changes are not restored. If no backup is running, run {} to archive them while etcd \
                 still has them",
                name_part(name, partition.as_deref()),
                self.typed.other("take", &[])
            ),
            Warning::TruncateMayBeOld(at_ms) => format!(
                "the last archived truncate of {name} ({at_ms}) is used, but no backup is running. If there was a \
                 later truncate, run {} first",
                self.typed.other("take", &[])
            ),
            Warning::EarlierWasLarger { dropped_ms, rows, point, database } => format!(
                "an earlier collection {name}, dropped or truncated at {dropped_ms}, had more rows: {rows}. To \
                 restore that collection, run {}",
                self.select_only(name, database.as_deref()).at(*point)
            ),
            Warning::Incomplete { revision, causes, rows, deletes } => {
                describe_missing_binlogs(name, *revision, causes, (*rows, *deletes))
            }
            Warning::Expires(ttl_ms) => {
                format!("{name} has a TTL, which is restored too: its rows expire after {}", duration(*ttl_ms))
            }
            Warning::TtlLeftOut { ttl_ms, outlived } => format!(
                "{name} has a TTL, which is not restored, because {}. To let rows expire \
                 again, set the collection's property collection.ttl.seconds to {}",
                outlived.map_or_else(
                    || "the age of its rows cannot be read. Rows that had expired may be back".to_owned(),
                    |rows| format!("it would delete {} at once", plural(rows, "row"))
                ),
                ttl_ms / 1000
            ),
            Warning::ExpiresByField(field) => {
                format!("the rows of {name} expire at the times in its field {}", printable(field))
            }
            Warning::OlderRowsLeftOut(count) => format!(
                "{name} has primary keys that were inserted more than once, and this Milvus's import cannot keep their \
                 order. So only the newest row of each key is restored, which is what a query returned: the restore \
                 leaves out {}. A restore of all of Milvus, or `{open}`, has all rows",
                plural(*count, "older row"),
                open = command_name!("open")
            ),
            Warning::KeysInSeveralPartitions(count) => format!(
                "{name} has {} in more than one partition. All these rows are restored, but not their order, so a \
                 query of all partitions may return the older row for such a key",
                plural(*count, "primary key")
            ),
            Warning::Unflushed(period_ms) => format!(
                "{name} was not flushed: inserts and deletes of the last {} before this point in time were only in the \
                 message queue, and may be missing",
                duration(*period_ms)
            ),
            Warning::Unread => {
                format!("{name}: {ONLY_FLUSHED}, because the row log has no messages of this collection")
            }
            Warning::Unconvertible(fault) => format!(
                "{name}: {ONLY_FLUSHED}: {}. To restore the unflushed writes, replay them in a second Milvus: see \
                 docs/runbooks/collection-dropped.md",
                printable(fault)
            ),
            Warning::LaterSchema { rows, revision } => {
                format!(
                    "{name}: the restore leaves out {} whose partitions or fields do not exist at revision {revision}",
                    plural(*rows, "row")
                )
            }
            Warning::SnapshotRestoreUnfinished => format!(
                "{name} is incomplete at this point in time: Milvus had not finished restoring a snapshot into it, \
                 so rows or deletes are missing. If Milvus finished later, pass that time to --at"
            ),
            Warning::AlreadyRestored => {
                format!("an interrupted run has already restored {name}; its rows stay as they are now")
            }
            Warning::Replaced(rows) => format!(
                "the existing {name} has {}, and may have unflushed rows. The existing collection is kept under \
                 another name. Writes after this point in time are only in that collection",
                plural(*rows, "flushed row")
            ),
            Warning::SnapshotsStay => format!(
                "if Milvus has snapshots of the existing {name}, they stay with the replaced collection, and are \
                 deleted when you drop it. Before you drop it, check with list_snapshots, and restore the snapshots \
                 that you need"
            ),

            Warning::LacksTermVectors => format!(
                "{name}: only `eyrie milvus-backup restore` can restore this export, because Milvus must analyze the \
                 texts of its unflushed rows"
            ),

            Warning::NeedsConversion => format!(
                "{name}: only `eyrie milvus-backup restore` can restore this export, because its segments of storage \
                 version 3 must be converted for Milvus's import"
            ),
        }
    }

    /// This command for one collection, which goes to `database` if its own is renamed.
    fn select_only(&self, name: &CollectionName, database: Option<&str>) -> CommandLine {
        let command = self.typed.without(&["--database"]).with(&["--collection", &name.to_string()]);
        match database {
            Some(database) => command.with(&["--as", &format!("{database}.{}", name.name)]),
            None => command,
        }
    }
}

/// The text of a warning or a refusal.
pub(crate) fn describe_missing_binlogs(
    name: &CollectionName,
    revision: Revision,
    causes: &[String],
    (rows, deletes): (u64, u64),
) -> String {
    let effect = match (rows, deletes) {
        (_, 0) => plural(rows, "row"),
        (0, _) => format!("{}, whose deleted rows reappear", plural(deletes, "delete")),
        _ => format!("{}, and {}, whose deleted rows reappear", plural(rows, "row"), plural(deletes, "delete")),
    };
    format!("{name} is incomplete at revision {revision}: {}. Missing: {effect}", causes.join("; "))
}
