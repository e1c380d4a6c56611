//! Decodes a chunk of a Vortex file: a tree of arrays, each with an encoding, settings, buffers and further arrays.
//!
//! ```text
//! chunk = buffers, each after its padding | the tree | length of the tree 4
//! ```
//! The compressor chooses the encodings for each chunk. These are all that it has for texts without nulls, and for
//! their lengths, offsets and dictionary codes, which are never negative. The settings are protobuf messages.

use std::cell::Cell;

use super::tables::{Table, cut, pick, read_number};
use super::{DAMAGED, refuse};
use crate::Error;
use crate::limits::{TEXT_CHUNK_ROWS_MAX, VORTEX_DEPTH_MAX};
use crate::metadata::wire;

/// Integers are packed in blocks of this many.
const BLOCK_LEN: u64 = 1024;
/// The order of the groups of 16 integers in such a block.
const GROUP_ORDER: [u64; 8] = [0, 4, 2, 6, 1, 5, 3, 7];
/// The code before a byte that is in no symbol of a table.
const ESCAPE: u8 = 255;
/// A view is a length of 4 bytes and either the text, or its first 4 bytes, its buffer and its offset.
const VIEW_LEN: u64 = 16;
const TEXT_IN_VIEW_MAX: u64 = 12;
/// About how much memory an item of an array takes while it is decoded, without its text.
const ITEM_LEN: u64 = 64;
/// Fields of a scalar.
const SIGNED: u32 = 3;
const UNSIGNED: u32 = 4;
const STRING: u32 = 7;

/// The buffers of a chunk.
pub(super) struct Arrays<'b> {
    encodings: &'b [String],
    buffers: Vec<&'b [u8]>,
    /// The bytes that may still be decoded. A few bytes can name a long text, or a large array, very often.
    room: Cell<u64>,
}

/// A node of the tree.
struct Array<'b> {
    encoding: &'b str,
    settings: &'b [u8],
    children: Vec<Table<'b>>,
    buffers: Vec<&'b [u8]>,
    depth: usize,
}

impl<'b> Arrays<'b> {
    /// Returns them with the root of the tree.
    pub(super) fn open(chunk: &'b [u8], encodings: &'b [String], room: u64) -> Result<(Self, Table<'b>), Error> {
        let end = (chunk.len() as u64).checked_sub(4).ok_or(DAMAGED)?;
        let tree_len = read_number(chunk, end, 4)?;
        let tree = Table::root(cut(chunk, end.checked_sub(tree_len).ok_or(DAMAGED)?, tree_len)?)?;

        let mut buffers = Vec::new();
        let mut start = 0;
        // padding 2 | alignment 1 | compression 1 | length 4
        for entry in tree.items(1, 8)?.chunks(8) {
            if entry[3] != 0 {
                return Err(refuse("feature", "compressed buffers"));
            }
            let len = read_number(entry, 4, 4)?;
            start += read_number(entry, 0, 2)?;
            buffers.push(cut(chunk, start, len)?);
            start += len;
        }
        Ok((Self { encodings, buffers, room: Cell::new(room) }, tree.table(0)?))
    }

    /// Decodes an array of `count` texts.
    pub(super) fn read_texts(&self, node: Table<'b>, count: u64, depth: usize) -> Result<Vec<Vec<u8>>, Error> {
        let array = self.open_array(node, count, depth)?;
        match (array.encoding, array.children.as_slice(), array.buffers.as_slice()) {
            ("vortex.constant", [], [scalar]) => {
                let text = wire::read_bytes(scalar, STRING).next().ok_or(DAMAGED)?;
                self.copy_texts((0..count).map(|_| Ok(text)))
            }
            ("vortex.varbinview", [], [buffers @ .., views]) => {
                self.copy_texts((0..count).map(|row| read_view(cut(views, row * VIEW_LEN, VIEW_LEN)?, buffers)))
            }
            ("vortex.varbin", [_], [bytes]) => {
                let offsets = self.read_child(&array, 0, array.width(1)?, count + 1)?;
                let pairs = offsets.windows(2);
                self.copy_texts(pairs.map(|pair| cut(bytes, pair[0], pair[1].checked_sub(pair[0]).ok_or(DAMAGED)?)))
            }
            ("vortex.dict", [_, values], []) => {
                let values = self.read_texts(*values, array.number(1), depth + 1)?;
                let codes = self.read_child(&array, 0, array.width(2)?, count)?;
                self.copy_texts(codes.into_iter().map(|code| pick(&values, code).map(Vec::as_slice)))
            }
            ("vortex.fsst", [codes, _], [symbols, symbol_lens]) => {
                let codes = self.read_texts(*codes, count, depth + 1)?;
                let lens = self.read_child(&array, 1, array.width(1)?, count)?;
                self.reserve(lens.iter().copied().fold(0, u64::saturating_add))?;
                codes.iter().zip(lens).map(|(codes, len)| expand_symbols(codes, len, symbols, symbol_lens)).collect()
            }
            (other, ..) => Err(refuse("encoding of texts", other)),
        }
    }

    /// Decodes an array of `count` integers with `width` bytes each.
    fn read_integers(&self, node: Table<'b>, width: u64, count: u64, depth: usize) -> Result<Vec<u64>, Error> {
        let array = self.open_array(node, count, depth)?;
        let numbers: Vec<u64> = match (array.encoding, array.children.len(), array.buffers.as_slice()) {
            ("vortex.primitive", 0, [bytes]) => {
                (0..count).map(|index| read_number(bytes, index * width, width)).collect::<Result<_, _>>()?
            }
            ("vortex.constant", 0, [scalar]) => vec![read_scalar(scalar)?; count as usize],
            ("vortex.sequence", 0, []) => {
                let first = read_scalar(array.message(1))?;
                let step = read_scalar(array.message(2))?;
                (0..count).map(|index| first.wrapping_add(index.wrapping_mul(step))).collect()
            }
            ("fastlanes.for", 1, []) => {
                let least = read_scalar(array.settings)?;
                self.read_child(&array, 0, width, count)?.into_iter().map(|rest| least.wrapping_add(rest)).collect()
            }
            ("fastlanes.bitpacked", 0 | 2 | 3, [packed]) => {
                let bits = array.number(1);
                let first = array.number(2);
                if bits > 8 * width || first >= BLOCK_LEN {
                    return Err(DAMAGED);
                }
                let unpacked = (first..first + count).map(|index| unpack(packed, width, bits, index));
                self.patch(&array, array.message(3), width, unpacked.collect::<Result<_, _>>()?)?
            }
            ("vortex.sparse", 2, [usual]) => {
                self.patch(&array, array.message(1), width, vec![read_scalar(usual)?; count as usize])?
            }
            ("vortex.dict", 2, []) => {
                let values = self.read_child(&array, 1, width, array.number(1))?;
                let codes = self.read_child(&array, 0, array.width(2)?, count)?;
                codes.into_iter().map(|code| pick(&values, code).copied()).collect::<Result<_, _>>()?
            }
            ("vortex.runend", 2, []) => self.expand_runs(&array, width, count)?,
            ("fastlanes.rle", 3, []) => self.expand_blocks(&array, width, count)?,
            (other, ..) => return Err(refuse("encoding of integers", other)),
        };

        let mask = u64::MAX >> (64 - 8 * width);
        if numbers.len() as u64 != count {
            return Err(DAMAGED);
        }
        Ok(numbers.into_iter().map(|number| number & mask).collect())
    }

    /// Replaces the exceptions, whose positions and values are the first two children.
    fn patch(&self, array: &Array<'b>, settings: &[u8], width: u64, mut numbers: Vec<u64>) -> Result<Vec<u64>, Error> {
        let [count, first, kind] = [1, 2, 3].map(|field| wire::read_number(settings, field));
        if count == 0 && array.children.is_empty() {
            return Ok(numbers);
        }

        let positions = self.read_child(array, 0, width_of(kind)?, count)?;
        for (position, value) in positions.into_iter().zip(self.read_child(array, 1, width, count)?) {
            let position = position.checked_sub(first).and_then(|position| usize::try_from(position).ok());
            *numbers.get_mut(position.ok_or(DAMAGED)?).ok_or(DAMAGED)? = value;
        }
        Ok(numbers)
    }

    /// The children are the end and the value of each run.
    fn expand_runs(&self, array: &Array<'b>, width: u64, count: u64) -> Result<Vec<u64>, Error> {
        let runs = array.number(2);
        let first = array.number(3);
        let ends = self.read_child(array, 0, array.width(1)?, runs)?;

        let mut numbers = Vec::new();
        for (end, value) in ends.into_iter().zip(self.read_child(array, 1, width, runs)?) {
            let end = end.saturating_sub(first).min(count) as usize;
            if end < numbers.len() {
                return Err(DAMAGED);
            }
            numbers.resize(end, value);
        }
        Ok(numbers)
    }

    /// The children are the values of the runs, the run of each integer within its block, and each block's first run.
    fn expand_blocks(&self, array: &Array<'b>, width: u64, count: u64) -> Result<Vec<u64>, Error> {
        let values = self.read_child(array, 0, width, array.number(1))?;
        let runs = self.read_child(array, 1, array.width(3)?, array.number(2))?;
        let starts = self.read_child(array, 2, array.width(5)?, array.number(4))?;

        let first = array.number(6);
        let numbers = (first..first.saturating_add(count)).map(|index| {
            let start = pick(&starts, index / BLOCK_LEN)?.wrapping_sub(*pick(&starts, 0)?);
            pick(&values, start.wrapping_add(*pick(&runs, index)?)).copied()
        });
        numbers.collect()
    }

    fn read_child(&self, array: &Array<'b>, child: u64, width: u64, count: u64) -> Result<Vec<u64>, Error> {
        self.read_integers(*pick(&array.children, child)?, width, count, array.depth + 1)
    }

    fn open_array(&self, node: Table<'b>, count: u64, depth: usize) -> Result<Array<'b>, Error> {
        if depth > VORTEX_DEPTH_MAX || count > TEXT_CHUNK_ROWS_MAX + 2 * BLOCK_LEN {
            return Err(DAMAGED);
        }
        self.reserve((count + 1) * ITEM_LEN)?;

        let indexes = node.items(3, 2)?.chunks(2);
        let buffers = indexes.map(|index| pick(&self.buffers, read_number(index, 0, 2)?).copied());
        Ok(Array {
            encoding: pick(self.encodings, node.number(0, 2)?)?.as_str(),
            settings: node.items(1, 1)?,
            children: node.tables(2)?,
            buffers: buffers.collect::<Result<_, _>>()?,
            depth,
        })
    }

    fn copy_texts<'t>(&self, texts: impl Iterator<Item = Result<&'t [u8], Error>>) -> Result<Vec<Vec<u8>>, Error> {
        let texts = texts.collect::<Result<Vec<_>, _>>()?;
        self.reserve(texts.iter().map(|text| text.len() as u64).sum())?;
        Ok(texts.into_iter().map(<[u8]>::to_vec).collect())
    }

    fn reserve(&self, len: u64) -> Result<(), Error> {
        self.room.set(self.room.get().checked_sub(len).ok_or(DAMAGED)?);
        Ok(())
    }
}

impl<'b> Array<'b> {
    fn number(&self, field: u32) -> u64 {
        wire::read_number(self.settings, field)
    }

    fn message(&self, field: u32) -> &'b [u8] {
        wire::read_bytes(self.settings, field).next().unwrap_or_default()
    }

    /// The bytes of an integer of the type that a setting names.
    fn width(&self, field: u32) -> Result<u64, Error> {
        width_of(self.number(field))
    }
}

/// The types are unsigned integers of 1, 2, 4 and 8 bytes, then the same with a sign, then floats.
fn width_of(kind: u64) -> Result<u64, Error> {
    if kind < 8 { Ok(1 << (kind % 4)) } else { Err(DAMAGED) }
}

fn read_scalar(scalar: &[u8]) -> Result<u64, Error> {
    if wire::has_field(scalar, UNSIGNED) {
        return Ok(wire::read_number(scalar, UNSIGNED));
    }
    let zigzag = wire::read_number(scalar, SIGNED);
    if wire::has_field(scalar, SIGNED) { Ok((zigzag >> 1) ^ (zigzag & 1).wrapping_neg()) } else { Err(DAMAGED) }
}

/// A block is a table of words with `width` bytes each. Its integers are dealt out to the columns, and follow each
/// other with `bits` bits from the top of a column to its bottom.
fn unpack(packed: &[u8], width: u64, bits: u64, index: u64) -> Result<u64, Error> {
    let block = cut(packed, index / BLOCK_LEN * 128 * bits, 128 * bits)?;
    let word_bits = 8 * width;
    let index = index % BLOCK_LEN;
    let columns = BLOCK_LEN / word_bits;
    let column = index % columns;
    let place = GROUP_ORDER[((index % 128 - column) / 16) as usize] * 8 + index / 128;

    let mut number = 0;
    for bit in 0..bits {
        let row = (place * bits + bit) / word_bits;
        let shift = (place * bits + bit) % word_bits;
        number |= ((read_number(block, (row * columns + column) * width, width)? >> shift) & 1) << bit;
    }
    Ok(number)
}

fn read_view<'b>(view: &'b [u8], buffers: &[&'b [u8]]) -> Result<&'b [u8], Error> {
    match read_number(view, 0, 4)? {
        len @ ..=TEXT_IN_VIEW_MAX => cut(view, 4, len),
        len => cut(pick(buffers, read_number(view, 8, 4)?).copied()?, read_number(view, 12, 4)?, len),
    }
}

/// Each code stands for a symbol of up to 8 bytes.
fn expand_symbols(codes: &[u8], len: u64, symbols: &[u8], symbol_lens: &[u8]) -> Result<Vec<u8>, Error> {
    let mut text = Vec::new();
    let mut codes = codes.iter().copied();
    while let Some(code) = codes.next() {
        if text.len() as u64 > len {
            return Err(DAMAGED);
        }
        if code == ESCAPE {
            text.push(codes.next().ok_or(DAMAGED)?);
            continue;
        }
        let symbol = cut(symbols, 8 * u64::from(code), 8)?;
        text.extend_from_slice(cut(symbol, 0, u64::from(*pick(symbol_lens, u64::from(code))?))?);
    }
    if text.len() as u64 == len { Ok(text) } else { Err(DAMAGED) }
}

#[cfg(test)]
mod tests {
    use super::super::LongTextFile;
    use super::*;

    fn noise(row: u64) -> u64 {
        (row * 2_654_435_761 % (1 << 32)) >> 8
    }

    /// `tests/version_3/make.py` has the same numbers.
    #[test]
    fn integers_are_read_in_every_encoding() {
        let file = include_bytes!("../../../tests/version_3/integers.vx");
        let chunks: [(u64, fn(u64) -> u64); 10] = [
            (1, |row| noise(row) % 5),
            (2, |row| if row % 500 == 7 { 60_000 } else { noise(row) % 100 }),
            (4, |row| 3_000_000 + noise(row) % 2000),
            (8, |row| noise(row) % 8191),
            (4, |row| 70_000 + 9 * row),
            (4, |_| 70_000),
            (4, |row| if row % 100 == 3 { noise(row) } else { 70_000 }),
            (4, |row| noise(row / 300 + 1)),
            (8, |row| noise(row / 4) % 3 * 20_000),
            (4, |row| row / 300),
        ];

        let footer = LongTextFile::read(file).unwrap();
        assert_eq!(footer.chunks().len(), chunks.len());
        for (chunk, (width, number)) in footer.chunks().iter().zip(chunks) {
            let bytes = &file[chunk.bytes.start as usize..chunk.bytes.end as usize];
            let (arrays, root) = Arrays::open(bytes, &footer.encodings, u64::MAX).unwrap();
            let expected: Vec<u64> = (0..1500).map(number).collect();
            assert_eq!(arrays.read_integers(root, width, 1500, 0).unwrap(), expected, "{chunk:?}");
        }
    }
}
