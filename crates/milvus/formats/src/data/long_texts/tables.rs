//! Reads FlatBuffers, in which Vortex stores its metadata. Every position is checked.

use super::DAMAGED;
use crate::Error;

/// A table. Its fields are numbered from 0, in the order of its schema.
#[derive(Clone, Copy)]
pub(super) struct Table<'b> {
    bytes: &'b [u8],
    start: u64,
}

impl<'b> Table<'b> {
    /// The first table of a buffer.
    pub(super) fn root(bytes: &'b [u8]) -> Result<Self, Error> {
        Ok(Self { bytes, start: follow(bytes, 0)? })
    }

    /// An unsigned number of `width` bytes; 0 if it is absent.
    pub(super) fn number(self, field: u64, width: u64) -> Result<u64, Error> {
        self.locate(field)?.map_or(Ok(0), |at| read_number(self.bytes, at, width))
    }

    /// A table that must exist.
    pub(super) fn table(self, field: u64) -> Result<Self, Error> {
        Ok(Self { start: follow(self.bytes, self.locate(field)?.ok_or(DAMAGED)?)?, ..self })
    }

    /// The bytes of a string, or of a list whose items have `width` bytes each.
    pub(super) fn items(self, field: u64, width: u64) -> Result<&'b [u8], Error> {
        let (first, count) = self.locate_list(field)?;
        cut(self.bytes, first, count * width)
    }

    /// A list of tables.
    pub(super) fn tables(self, field: u64) -> Result<Vec<Self>, Error> {
        let (first, count) = self.locate_list(field)?;
        (0..count).map(|index| Ok(Self { start: follow(self.bytes, first + 4 * index)?, ..self })).collect()
    }

    /// The position of the first item, and the number of items.
    fn locate_list(self, field: u64) -> Result<(u64, u64), Error> {
        let Some(at) = self.locate(field)? else { return Ok((0, 0)) };
        let start = follow(self.bytes, at)?;
        Ok((start + 4, read_number(self.bytes, start, 4)?))
    }

    /// A table begins with the distance back to its directory, which has two lengths, then the fields' offsets.
    fn locate(self, field: u64) -> Result<Option<u64>, Error> {
        let distance = i64::from((read_number(self.bytes, self.start, 4)? as u32).cast_signed());
        let directory = self.start.checked_add_signed(-distance).ok_or(DAMAGED)?;
        let entry = 4 + 2 * field;
        if entry >= read_number(self.bytes, directory, 2)? {
            return Ok(None);
        }
        let offset = read_number(self.bytes, directory + entry, 2)?;
        Ok((offset > 0).then_some(self.start + offset))
    }
}

/// A part of some bytes.
pub(super) fn cut(bytes: &[u8], start: u64, len: u64) -> Result<&[u8], Error> {
    let end = start.checked_add(len).filter(|end| *end <= bytes.len() as u64).ok_or(DAMAGED)?;
    Ok(&bytes[start as usize..end as usize])
}

/// An unsigned little-endian number of at most 8 bytes.
pub(super) fn read_number(bytes: &[u8], start: u64, width: u64) -> Result<u64, Error> {
    Ok(cut(bytes, start, width)?.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

/// The item of a list at an index that a file gives.
pub(super) fn pick<T>(items: &[T], index: u64) -> Result<&T, Error> {
    usize::try_from(index).ok().and_then(|index| items.get(index)).ok_or(DAMAGED)
}

fn follow(bytes: &[u8], at: u64) -> Result<u64, Error> {
    Ok(at + read_number(bytes, at, 4)?)
}
