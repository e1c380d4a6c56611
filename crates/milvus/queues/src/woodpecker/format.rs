//! Woodpecker's blocks and footers. Both are sequences of records: checksum, type, length and body.

use bytes::{BufMut, Bytes};
use eyrie_milvus_formats::wal::WoodpeckerFormat;
use eyrie_text::command_name;

use crate::input::Input;
use crate::{Error, Result};

const HEADER: u8 = 1;
const DATA: u8 = 2;
const INDEX: u8 = 3;
const FOOTER: u8 = 4;
const BLOCK_HEADER: u8 = 5;

const HEADER_MAGIC: &[u8] = b"HDR\x01";
const FOOTER_MAGIC: &[u8] = b"FTR\x01";
const FORMATS: [WoodpeckerFormat; 2] = [WoodpeckerFormat::V5, WoodpeckerFormat::V6];
const COMPACTED_FLAG: u16 = 1;

/// The lengths of records, with their checksum, type and length.
const RECORD_HEAD_LEN: usize = 9;
pub(super) const HEADER_LEN: usize = RECORD_HEAD_LEN + 16;
pub(super) const BLOCK_HEADER_LEN: usize = RECORD_HEAD_LEN + 28;
const INDEX_LEN: usize = RECORD_HEAD_LEN + 32;
/// The most that [`read_file_end`] needs: one record of the index, and the footer.
pub(super) const FILE_END_LEN: usize = INDEX_LEN + footer_len(WoodpeckerFormat::V6);

/// How the blocks of a segment are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// Each is an object, and so is the footer.
    Objects,
    /// All are in one file, before the footer.
    File,
}

/// What the end of a segment's file shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileEnd {
    /// There is no footer.
    Open,
    /// A footer, with the last block, if there is one.
    Completed(Option<BlockIndex>),
}

/// Which entries a block has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockIndex {
    pub(super) number: u32,
    /// The size of its object.
    pub(super) size: u32,
    pub(super) first_entry: i64,
    pub(super) last_entry: i64,
}

/// What the first bytes of a block say. Blocks with the same head have the same entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockHead {
    pub(super) index: BlockIndex,
    checksum: u32,
}

#[derive(Clone)]
pub(super) struct Block {
    pub(super) index: BlockIndex,
    checksum: u32,
    /// Encoded envelopes; at least one.
    pub(super) entries: Vec<Bytes>,
    /// See [`check_header`].
    pub(super) warning: Option<String>,
}

/// The description of a completed segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Footer {
    /// Whether the blocks are the merged ones.
    pub(super) is_compacted: bool,
    pub(super) blocks: Vec<BlockIndex>,
}

impl Block {
    pub(super) fn decode(object: Bytes) -> Result<Self> {
        let size = to_u32(object.len())?;
        let warning = check_header(object.clone())?;
        let mut input = Input::new(object);
        let BlockHead { index, checksum } = read_block_head(&mut input)?;
        if index.size != size || checksum != crc32fast::hash(input.rest()) {
            return Err(Error::damaged("the block has a wrong length or checksum"));
        }

        let mut entries = Vec::new();
        while !input.is_empty() {
            match read_record(&mut input)? {
                (DATA, body) => entries.push(body.rest().clone()),
                (kind, _) => return Err(Error::damaged(format!("the block has a record of type {kind}"))),
            }
        }
        if entries.is_empty() || usize::try_from(index.last_entry - index.first_entry + 1) != Ok(entries.len()) {
            return Err(Error::damaged("the block has other entries than its header says"));
        }
        Ok(Self { index, checksum, entries, warning })
    }

    pub(super) fn head(&self) -> BlockHead {
        BlockHead { index: self.index, checksum: self.checksum }
    }
}

impl BlockHead {
    /// The most bytes that it takes.
    pub(super) const LEN_MAX: usize = HEADER_LEN + BLOCK_HEADER_LEN;

    pub(super) fn decode(start: Bytes) -> Result<Self> {
        read_block_head(&mut Input::new(start))
    }
}

/// Reads the records before a block's entries.
fn read_block_head(input: &mut Input) -> Result<BlockHead> {
    let len_before = input.rest().len();
    let (mut kind, mut body) = read_record(input)?;
    if kind == HEADER {
        check_version(body.u16()?)?;
        (kind, body) = read_record(input)?;
    }
    if kind != BLOCK_HEADER {
        return Err(Error::damaged("the block has no header"));
    }

    let number = body.u32()?;
    let first_entry = read_entry(&mut body)?;
    let last_entry = read_entry(&mut body)?;
    let size = to_u32(len_before - input.rest().len() + body.u32()? as usize)?;
    Ok(BlockHead { index: BlockIndex { number, size, first_entry, last_entry }, checksum: body.u32()? })
}

/// Whether the header of a block begins at any offset of these bytes.
pub(super) fn has_block_head(bytes: &Bytes) -> bool {
    let is_head = |start: usize| BlockHead::decode(bytes.slice(start..start + BLOCK_HEADER_LEN)).is_ok();
    bytes.windows(BLOCK_HEADER_LEN).enumerate().any(|(start, window)| window[4] == BLOCK_HEADER && is_head(start))
}

/// Checks the version, if these first bytes of a file are a header. Returns the warning about a newer one.
pub(super) fn check_header(start: Bytes) -> Result<Option<String>> {
    match read_record(&mut Input::new(start)) {
        Ok((HEADER, mut body)) => check_version(body.u16()?),
        _ => Ok(None),
    }
}

/// Reads the last [`FILE_END_LEN`] bytes of a segment's file, or all of a shorter one.
pub(super) fn read_file_end(end: &Bytes) -> Result<FileEnd> {
    let record_before = |offset: usize, len: usize, wanted: u8| {
        let start = offset.checked_sub(len)?;
        let (kind, body) = read_record(&mut Input::new(end.slice(start..offset))).ok()?;
        (kind == wanted && body.rest().len() + RECORD_HEAD_LEN == len).then_some((start, body))
    };
    let footer = FORMATS.into_iter().find_map(|format| record_before(end.len(), footer_len(format), FOOTER));
    let Some((start, mut footer)) = footer else { return Ok(FileEnd::Open) };
    if footer.u32()? == 0 {
        return Ok(FileEnd::Completed(None));
    }

    let index = record_before(start, INDEX_LEN, INDEX);
    let (_, mut index) = index.ok_or_else(|| Error::damaged("the footer does not match its index"))?;
    Ok(FileEnd::Completed(Some(read_index(&mut index)?)))
}

/// Encodes a block of at least one entry.
pub(super) fn encode_block(
    format: WoodpeckerFormat,
    number: u32,
    first_entry: i64,
    entries: &[Vec<u8>],
) -> Result<(BlockIndex, Vec<u8>)> {
    let mut data = Vec::new();
    for entry in entries {
        put_record(&mut data, DATA, entry)?;
    }

    let mut object = Vec::new();
    if number == 0 {
        object = encode_header(format, first_entry)?;
    }

    let last_entry = first_entry.saturating_add(i64::from(to_u32(entries.len())?) - 1);
    let mut header = Vec::new();
    header.put_u32_le(number);
    header.put_i64_le(first_entry);
    header.put_i64_le(last_entry);
    header.put_u32_le(to_u32(data.len())?);
    header.put_u32_le(crc32fast::hash(&data));
    put_record(&mut object, BLOCK_HEADER, &header)?;

    object.extend_from_slice(&data);
    Ok((BlockIndex { number, size: to_u32(object.len())?, first_entry, last_entry }, object))
}

/// Encodes the record with which a segment begins.
pub(super) fn encode_header(format: WoodpeckerFormat, first_entry: i64) -> Result<Vec<u8>> {
    let header = [&version_of(format).to_le_bytes()[..], &[0, 0], &first_entry.to_le_bytes(), HEADER_MAGIC].concat();
    let mut record = Vec::new();
    put_record(&mut record, HEADER, &header)?;
    Ok(record)
}

impl Footer {
    pub(super) fn decode(object: Bytes) -> Result<Self> {
        let mut input = Input::new(object);
        let mut blocks = Vec::new();
        let mut footer = loop {
            let (kind, mut body) = read_record(&mut input)?;
            match kind {
                INDEX => blocks.push(read_index(&mut body)?),
                FOOTER => break body,
                _ => return Err(Error::damaged(format!("the footer has a record of type {kind}"))),
            }
        };

        let block_count = footer.u32()?;
        let _sizes = footer.bytes(24)?;
        check_version(footer.u16()?)?;
        let is_compacted = footer.u16()? & COMPACTED_FLAG != 0;
        if footer.bytes(4)? != FOOTER_MAGIC || block_count != to_u32(blocks.len())? || !input.is_empty() {
            return Err(Error::damaged("the footer does not match its index"));
        }
        Ok(Self { is_compacted, blocks })
    }

    pub(super) fn encode(&self, format: WoodpeckerFormat, placement: Placement) -> Result<Vec<u8>> {
        let mut object = Vec::new();
        let mut offset = HEADER_LEN as u64;
        for block in &self.blocks {
            // In a bucket, the offset of a block is its number. In a file, the header is no part of the first block.
            let (start, size) = match placement {
                Placement::Objects => (block.number.into(), block.size),
                Placement::File if block.number == 0 => (offset, block.size - to_u32(HEADER_LEN)?),
                Placement::File => (offset, block.size),
            };
            offset += u64::from(size);

            let mut index = Vec::new();
            index.put_u32_le(block.number);
            index.put_u64_le(start);
            index.put_u32_le(size);
            index.put_i64_le(block.first_entry);
            index.put_i64_le(block.last_entry);
            put_record(&mut object, INDEX, &index)?;
        }

        let block_count = to_u32(self.blocks.len())?;
        let mut footer = Vec::new();
        footer.put_u32_le(block_count);
        // The number of records, for which Woodpecker also counts blocks.
        footer.put_u32_le(block_count);
        let (size, index_offset) = match placement {
            Placement::Objects => (self.size().unsigned_abs(), 0),
            Placement::File => (offset + object.len() as u64, offset),
        };
        footer.put_u64_le(size);
        footer.put_u64_le(index_offset);
        footer.put_u32_le(to_u32(object.len())?);
        footer.put_u16_le(version_of(format));
        footer.put_u16_le(if self.is_compacted { COMPACTED_FLAG } else { 0 });
        footer.put_slice(FOOTER_MAGIC);
        if format >= WoodpeckerFormat::V6 {
            footer.put_i64_le(self.last_entry());
        }
        put_record(&mut object, FOOTER, &footer)?;
        Ok(object)
    }

    /// The place of the first block that does not end before an entry.
    pub(super) fn find_block(&self, entry: i64) -> Option<usize> {
        self.blocks.iter().position(|block| block.last_entry >= entry)
    }

    /// The name of the object with the block at this place.
    pub(super) fn name_block(&self, place: usize) -> String {
        format!("{}{}.blk", if self.is_compacted { "m_" } else { "" }, self.blocks[place].number)
    }

    /// -1 if the segment is empty.
    pub(super) fn last_entry(&self) -> i64 {
        self.blocks.last().map_or(-1, |block| block.last_entry)
    }

    pub(super) fn size(&self) -> i64 {
        self.blocks.iter().map(|block| i64::from(block.size)).sum()
    }
}

fn read_record(input: &mut Input) -> Result<(u8, Input)> {
    let checksum = input.u32()?;
    let checked = input.rest().clone();
    let kind = input.u8()?;
    let len = input.u32()?;
    let body = input.bytes(len.into())?;

    if crc32fast::hash(&checked[..checked.len() - input.rest().len()]) != checksum {
        return Err(Error::damaged("a record has a wrong checksum"));
    }
    Ok((kind, Input::new(body)))
}

fn put_record(output: &mut Vec<u8>, kind: u8, body: &[u8]) -> Result<()> {
    let start = output.len();
    output.put_u32_le(0);
    output.put_u8(kind);
    output.put_u32_le(to_u32(body.len())?);
    output.put_slice(body);

    let checksum = crc32fast::hash(&output[start + 4..]);
    output[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
    Ok(())
}

/// Reads the number of an entry. A segment has at most 256 MB, so it fits into 32 bits.
fn read_entry(input: &mut Input) -> Result<i64> {
    u32::try_from(input.u64()?).map(i64::from).map_err(|_| Error::damaged("the number of an entry is too large"))
}

fn read_index(body: &mut Input) -> Result<BlockIndex> {
    let number = body.u32()?;
    let _offset = body.u64()?;
    let size = body.u32()?;
    let first_entry = read_entry(body)?;
    Ok(BlockIndex { number, size, first_entry, last_entry: read_entry(body)? })
}

fn version_of(format: WoodpeckerFormat) -> u16 {
    match format {
        WoodpeckerFormat::V5 => 5,
        WoodpeckerFormat::V6 => 6,
    }
}

/// Version 6 ends with the last entry that was acknowledged.
const fn footer_len(format: WoodpeckerFormat) -> usize {
    match format {
        WoodpeckerFormat::V5 => RECORD_HEAD_LEN + 36,
        WoodpeckerFormat::V6 => RECORD_HEAD_LEN + 44,
    }
}

/// A newer version is read as long as its records have the known types and checksums. Returns the warning about that.
fn check_version(version: u16) -> Result<Option<String>> {
    if version < version_of(WoodpeckerFormat::V5) {
        return Err(Error::damaged(format!("version {version} of Woodpecker's format is not supported")));
    }
    Ok((!FORMATS.map(version_of).contains(&version)).then(|| {
        format!(
            "Woodpecker's files have version {version}, which this release does not know. Their messages are archived, \
             but a restore writes an older version; test a restore with `{}`",
            command_name!("drill --milvus COMMAND")
        )
    }))
}

fn to_u32(len: usize) -> Result<u32> {
    u32::try_from(len).map_err(|_| Error::damaged("a block is too large"))
}
