//! The manifest: a log of edits to the set of live files. The file `CURRENT` names it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::encoding::encode_varint;

use super::log::LogReader;
use super::{put_string, unsupported, user_key};
use crate::input::Input;
use crate::{Error, Result};

const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const DELETED_FILE: u64 = 6;
const PREVIOUS_LOG_NUMBER: u64 = 9;
const OLDEST_LOG_TO_KEEP: u64 = 10;
const NEW_FILE_2: u64 = 100;
const NEW_FILE_4: u64 = 103;
const FAMILY: u64 = 200;
const FAMILY_ADDED: u64 = 201;
const FAMILY_DROPPED: u64 = 202;
const FAMILY_MAX: u64 = 203;
/// Tags with this bit have a string that readers may ignore.
const IGNORABLE: u64 = 1 << 13;
/// Ends the optional fields of a new file.
const END_OF_FIELDS: u64 = 1;

const BYTEWISE: &[u8] = b"leveldb.BytewiseComparator";

/// A manifest that may be growing, and the live files of the default column family according to it.
pub(crate) struct Manifest {
    log: LogReader,
    offset: u64,
    /// Logs with lower numbers are completely in tables.
    pub(crate) log_number: u64,
    /// No table has a later change. `None` until an edit has said so.
    pub(crate) last_sequence: Option<u64>,
    pub(crate) tables: BTreeMap<u64, KeyBounds>,
}

/// The smallest and the largest key of a table, including its deletions.
pub(crate) struct KeyBounds {
    pub(crate) smallest: Vec<u8>,
    pub(crate) largest: Vec<u8>,
}

#[derive(Default)]
struct Edit {
    family: u64,
    log_number: u64,
    last_sequence: Option<u64>,
    deleted: Vec<u64>,
    added: Vec<(u64, KeyBounds)>,
}

impl Manifest {
    /// The path of the manifest that is in use in `folder`.
    pub(crate) fn current(folder: &Path) -> Result<PathBuf> {
        let path = folder.join("CURRENT");
        let content = std::fs::read(&path).map_err(|error| Error::io("read rocksmq's file", &path, error))?;
        let number = str::from_utf8(&content).ok().and_then(|name| name.strip_prefix("MANIFEST-")?.strip_suffix('\n'));
        match number {
            Some(number) if number.parse::<u64>().is_ok() => Ok(folder.join(format!("MANIFEST-{number}"))),
            _ => Err(Error::damaged(format!("{} does not reference a manifest", path.display()))),
        }
    }

    /// Opens a manifest without reading it.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        Ok(Self { log: LogReader::open(path)?, offset: 0, log_number: 0, last_sequence: None, tables: BTreeMap::new() })
    }

    /// Makes appended edits readable. Returns false if `current` is another file.
    pub(crate) fn try_refresh(&mut self, current: &Path) -> bool {
        self.log.path() == current && self.log.try_refresh()
    }

    /// Applies the new edits, and returns whether there were any.
    pub(crate) fn follow(&mut self) -> Result<bool> {
        let start = self.offset;
        while let Some(record) = self.log.read(self.offset)? {
            let edit = Edit::decode(record.content).map_err(|error| error.within(self.log.path().display()))?;
            self.last_sequence = self.last_sequence.max(edit.last_sequence);
            if edit.family == 0 {
                self.log_number = self.log_number.max(edit.log_number);
                // A table that moves to another level is deleted and added by one edit.
                for number in edit.deleted {
                    self.tables.remove(&number);
                }
                self.tables.extend(edit.added);
            }
            self.offset = record.end;
        }

        if self.last_sequence.is_none() {
            return Err(Error::damaged(format!("{} is incomplete", self.log.path().display())));
        }
        Ok(self.offset > start)
    }
}

impl Edit {
    fn decode(record: Bytes) -> Result<Self> {
        let mut input = Input::new(record);
        let mut edit = Self::default();
        while !input.is_empty() {
            match input.varint()? {
                COMPARATOR => check_comparator(&input.string()?)?,
                LOG_NUMBER => edit.log_number = input.varint()?,
                LAST_SEQUENCE => edit.last_sequence = Some(input.varint()?),
                FAMILY => edit.family = input.varint()?,
                DELETED_FILE => {
                    let _level = input.varint()?;
                    edit.deleted.push(input.varint()?);
                }
                tag @ (NEW_FILE_2 | NEW_FILE_4) => edit.added.push(decode_new_file(&mut input, tag)?),
                NEXT_FILE_NUMBER | PREVIOUS_LOG_NUMBER | OLDEST_LOG_TO_KEEP | FAMILY_MAX => {
                    input.varint()?;
                }
                FAMILY_DROPPED => {}
                tag if tag == FAMILY_ADDED || tag & IGNORABLE != 0 => {
                    input.string()?;
                }
                tag => return Err(unsupported(&format!("an edit of type {tag}"))),
            }
        }
        Ok(edit)
    }
}

fn check_comparator(name: &[u8]) -> Result<()> {
    if name == BYTEWISE { Ok(()) } else { Err(unsupported("this order of keys")) }
}

fn decode_new_file(input: &mut Input, tag: u64) -> Result<(u64, KeyBounds)> {
    let _level = input.varint()?;
    let number = input.varint()?;
    let _size = input.varint()?;
    let bounds = KeyBounds { smallest: user_key(&input.string()?)?, largest: user_key(&input.string()?)? };
    let _first_sequence = input.varint()?;
    let _last_sequence = input.varint()?;

    while tag == NEW_FILE_4 && input.varint()? != END_OF_FIELDS {
        input.string()?;
    }
    Ok((number, bounds))
}

/// The only edit of a database without tables, whose files have numbers up to `log_number`.
pub(crate) fn encode_first_edit(log_number: u64) -> Vec<u8> {
    let mut edit = Vec::new();
    encode_varint(COMPARATOR, &mut edit);
    put_string(&mut edit, BYTEWISE);
    for (tag, value) in [(LOG_NUMBER, log_number), (NEXT_FILE_NUMBER, log_number + 1), (LAST_SEQUENCE, 0)] {
        encode_varint(tag, &mut edit);
        encode_varint(value, &mut edit);
    }
    edit
}
