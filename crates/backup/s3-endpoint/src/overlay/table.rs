//! The durable records of the overlay, in redb. `docs/dev/format/opened.md` describes them.

use std::io;
use std::path::{Path, PathBuf};

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

use super::Attributes;
use super::blob::BlobRecord;
use crate::limits::TABLE_CACHE_LEN;

/// The name of a record, and its JSON with the CRC-32C of that.
const RECORDS: TableDefinition<&str, (u32, &[u8])> = TableDefinition::new("records");

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Record {
    Written {
        key: String,
        version: u64,
        etag: String,
        modified_ms: u64,
        attributes: Attributes,
        blobs: Vec<BlobRecord>,
    },
    Deleted {
        key: String,
        version: u64,
    },
    Upload {
        id: String,
        key: String,
        began_ms: u64,
        attributes: Attributes,
    },
    Part {
        upload: String,
        number: i32,
        blob: BlobRecord,
    },
    Exported {
        key: String,
        version: u64,
    },
}

pub(super) struct Table {
    path: PathBuf,
    database: Database,
}

impl Record {
    /// A record replaces that of the same name. In this order, each follows those that it refers to.
    fn name(&self) -> String {
        match self {
            Self::Written { key, .. } | Self::Deleted { key, .. } => format!("o/{key}"),
            Self::Upload { id, .. } => format!("u/{id}/"),
            Self::Part { upload, number, .. } => format!("u/{upload}/{number}"),
            Self::Exported { key, .. } => format!("x/{key}"),
        }
    }
}

impl Table {
    /// Creates the file of an empty table.
    pub(super) fn create(path: &Path) -> io::Result<()> {
        let database = Database::create(path).map_err(|cause| fault(path, cause))?;
        write(&database, &[], None).map_err(|cause| fault(path, cause))
    }

    /// Opens the table, and visits all records in the order of their names.
    pub(super) fn open(path: PathBuf, mut visit: impl FnMut(Record)) -> io::Result<Self> {
        let mut read = || -> Result<_, redb::Error> {
            let mut database = Database::builder().set_cache_size(TABLE_CACHE_LEN).open(&path)?;
            database.check_integrity()?;
            for row in database.begin_read()?.open_table(RECORDS)?.iter()? {
                let (name, value) = row?;
                let (checksum, json) = value.value();
                let record = if crc32c::crc32c(json) == checksum { serde_json::from_slice(json).ok() } else { None };
                visit(record.ok_or_else(|| redb::Error::Corrupted(format!("record {}", name.value())))?);
            }
            Ok(database)
        };
        let database = read().map_err(|cause| fault(&path, cause))?;
        Ok(Self { path, database })
    }

    /// Writes records and removes those of an upload, atomically and durably. After an I/O error, redb
    /// rejects all writes until the next start.
    pub(super) fn write(&self, records: &[Record], ended_upload: Option<&str>) -> io::Result<()> {
        write(&self.database, records, ended_upload).map_err(|cause| fault(&self.path, cause))
    }
}

fn write(database: &Database, records: &[Record], ended_upload: Option<&str>) -> Result<(), redb::Error> {
    let mut transaction = database.begin_write()?;
    // otherwise damage to the last commit looks like an interrupted one, which is undone silently
    transaction.set_two_phase_commit(true);
    let mut table = transaction.open_table(RECORDS)?;
    for record in records {
        let json = serde_json::to_vec(record).map_err(io::Error::from)?;
        table.insert(record.name().as_str(), (crc32c::crc32c(&json), json.as_slice()))?;
    }
    if let Some(id) = ended_upload {
        // `0` follows `/`
        table.retain_in(format!("u/{id}/").as_str()..format!("u/{id}0").as_str(), |_, _| false)?;
    }
    drop(table);
    Ok(transaction.commit()?)
}

fn fault(path: &Path, cause: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {cause}", path.display()))
}
