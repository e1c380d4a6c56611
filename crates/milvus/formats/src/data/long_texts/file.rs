//! Finds the chunks of a Vortex file in its footer, so that callers can fetch only those that they need.
//!
//! ```text
//! magic 4 | chunks | … | layout | … | footer | postscript | version 2 | length of the postscript 2 | magic 4
//! ```
//! The postscript locates the layout and the footer. The layout is a tree whose leaves are the chunks; it refers to the
//! lists in the footer by index.

use std::collections::BTreeSet;
use std::ops::Range;

use super::arrays::Arrays;
use super::tables::{Table, cut, pick, read_number};
use super::{DAMAGED, refuse};
use crate::Error;
use crate::limits::{TEXT_CHUNK_LEN_MAX, TEXT_CHUNK_ROWS_MAX, VORTEX_DEPTH_MAX};

const MAGIC: &[u8] = b"VTXF";
const VERSION: u64 = 1;
/// The bytes after the postscript.
const END_LEN: u64 = 8;
/// Milvus ends a chunk at about this many bytes of text.
const CHUNK_TEXT_LEN: u64 = 1 << 20;

/// Fields of the postscript, of the footer, and of a node of the layout.
const LAYOUT: u64 = 1;
const FOOTER: u64 = 3;
const ENCODING_NAMES: u64 = 0;
const LAYOUT_NAMES: u64 = 1;
const SPANS: u64 = 2;
const KIND_OF_NODE: u64 = 0;
const ROWS_OF_NODE: u64 = 1;
const CHILDREN_OF_NODE: u64 = 3;
const SPANS_OF_NODE: u64 = 4;
/// A span is an offset of 8 bytes, a length of 4, an alignment of 1, and 3 for compression and encryption.
const SPAN_LEN: u64 = 16;

/// The footer of a file with long texts.
#[derive(Clone, Debug)]
pub struct LongTextFile {
    pub(super) encodings: Vec<String>,
    chunks: Vec<TextChunk>,
}

/// Consecutive texts that are decoded together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextChunk {
    /// The chunk's rows within the file.
    pub rows: Range<u64>,
    /// The chunk's bytes within the file.
    pub bytes: Range<u64>,
}

/// The lists to which the layout refers.
struct Footer<'b> {
    layouts: Vec<String>,
    spans: &'b [u8],
    file_len: u64,
}

impl LongTextFile {
    /// Parses the footer of a complete file.
    ///
    /// # Errors
    /// The file is invalid, or its layout is not supported.
    pub fn read(file: &[u8]) -> Result<Self, Error> {
        Self::of_tail(file, file.len() as u64)?.ok_or(DAMAGED)
    }

    /// Parses the footer from the last bytes of a file of `len` bytes. `None` if more bytes are needed.
    ///
    /// # Errors
    /// As [`LongTextFile::read`].
    pub fn of_tail(tail: &[u8], len: u64) -> Result<Option<Self>, Error> {
        let skipped = len.checked_sub(tail.len() as u64).ok_or(DAMAGED)?;
        let end = (tail.len() as u64).checked_sub(END_LEN).ok_or(DAMAGED)?;
        if !tail.ends_with(MAGIC) {
            return Err(DAMAGED);
        }
        let version = read_number(tail, end, 2)?;
        if version != VERSION {
            return Err(refuse("version", &version.to_string()));
        }

        let postscript_len = read_number(tail, end + 2, 2)?;
        let Some(start) = end.checked_sub(postscript_len) else { return Ok(None) };
        let postscript = Table::root(cut(tail, start, postscript_len)?)?;
        let layout = open_part(tail, skipped, postscript.table(LAYOUT)?)?;
        let footer = open_part(tail, skipped, postscript.table(FOOTER)?)?;
        let (Some(layout), Some(footer)) = (layout, footer) else { return Ok(None) };

        let lists =
            Footer { layouts: read_names(footer, LAYOUT_NAMES)?, spans: footer.items(SPANS, SPAN_LEN)?, file_len: len };
        let mut chunks = Vec::new();
        lists.add_chunks(layout, 0, &mut chunks)?;
        Ok(Some(Self { encodings: read_names(footer, ENCODING_NAMES)?, chunks }))
    }

    /// All chunks, in the order of their rows.
    pub fn chunks(&self) -> &[TextChunk] {
        &self.chunks
    }

    /// The chunks that have these rows.
    ///
    /// # Errors
    /// The file has no such row.
    pub fn chunks_with(&self, rows: &BTreeSet<u64>) -> Result<Vec<&TextChunk>, Error> {
        let mut chunks = rows.iter().map(|row| self.chunk_of(*row)).collect::<Result<Vec<_>, _>>()?;
        chunks.dedup();
        Ok(chunks)
    }

    /// About how many bytes a text has.
    ///
    /// # Errors
    /// The file has no such row.
    pub fn estimate_len(&self, row: u64) -> Result<u64, Error> {
        let TextChunk { rows, bytes } = self.chunk_of(row)?;
        Ok(CHUNK_TEXT_LEN.max(bytes.end - bytes.start) / (rows.end - rows.start))
    }

    /// The texts of a chunk, from its own bytes, each with its row.
    ///
    /// # Errors
    /// The chunk is invalid, or its encoding is not supported.
    pub fn decode(&self, chunk: &TextChunk, bytes: &[u8]) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        self.decode_up_to(chunk, bytes, TEXT_CHUNK_LEN_MAX)
    }

    /// Like [`LongTextFile::decode`], with about this many bytes of memory.
    ///
    /// # Errors
    /// As [`LongTextFile::decode`], or the chunk needs more.
    pub fn decode_up_to(&self, chunk: &TextChunk, bytes: &[u8], len_max: u64) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let (arrays, root) = Arrays::open(bytes, &self.encodings, len_max)?;
        let texts = arrays.read_texts(root, chunk.rows.end - chunk.rows.start, 0)?;
        if texts.iter().any(|text| str::from_utf8(text).is_err()) {
            return Err(DAMAGED);
        }
        Ok(chunk.rows.clone().zip(texts).collect())
    }

    /// Like [`LongTextFile::decode`], from the complete file.
    ///
    /// # Errors
    /// As [`LongTextFile::decode`].
    pub fn decode_in(&self, chunk: &TextChunk, file: &[u8]) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        self.decode(chunk, cut(file, chunk.bytes.start, chunk.bytes.end - chunk.bytes.start)?)
    }

    fn chunk_of(&self, row: u64) -> Result<&TextChunk, Error> {
        let position = self.chunks.partition_point(|chunk| chunk.rows.end <= row);
        self.chunks.get(position).ok_or(Error::binlog("a row refers to a long text that its file does not have"))
    }
}

impl Footer<'_> {
    /// Appends the leaves below a node of the layout. Each node must have the rows of its leaves.
    fn add_chunks(&self, node: Table<'_>, depth: usize, chunks: &mut Vec<TextChunk>) -> Result<(), Error> {
        let count_rows = |chunks: &[TextChunk]| chunks.last().map_or(0, |chunk| chunk.rows.end);
        let first = count_rows(chunks);
        let rows = node.number(ROWS_OF_NODE, 8)?;
        if rows == 0 {
            return Ok(());
        }
        if depth > VORTEX_DEPTH_MAX || chunks.len() as u64 >= self.spans.len() as u64 / SPAN_LEN {
            return Err(DAMAGED);
        }

        let children = node.tables(CHILDREN_OF_NODE)?;
        match (pick(&self.layouts, node.number(KIND_OF_NODE, 2)?)?.as_str(), children.as_slice()) {
            ("vortex.flat", []) if rows <= TEXT_CHUNK_ROWS_MAX => {
                let bytes = self.locate(read_number(node.items(SPANS_OF_NODE, 4)?, 0, 4)?)?;
                chunks.push(TextChunk { rows: first..first + rows, bytes });
            }
            ("vortex.chunked", parts) => parts.iter().try_for_each(|part| self.add_chunks(*part, depth + 1, chunks))?,
            // The second child has statistics.
            ("vortex.struct", [texts]) | ("vortex.stats" | "milvus.v2_zoned_row_group", [texts, _]) => {
                self.add_chunks(*texts, depth + 1, chunks)?;
            }
            (other, _) => return Err(refuse("layout", other)),
        }
        if count_rows(chunks) - first == rows { Ok(()) } else { Err(DAMAGED) }
    }

    fn locate(&self, index: u64) -> Result<Range<u64>, Error> {
        let span = cut(self.spans, index * SPAN_LEN, SPAN_LEN)?;
        if read_number(span, 13, 3)? != 0 {
            return Err(refuse("feature", "compressed or encrypted chunks"));
        }
        let start = read_number(span, 0, 8)?;
        let end = start.checked_add(read_number(span, 8, 4)?).filter(|end| *end <= self.file_len);
        Ok(start..end.ok_or(DAMAGED)?)
    }
}

/// The table that an entry of the postscript locates; `None` if it begins before the tail.
fn open_part<'b>(tail: &'b [u8], skipped: u64, entry: Table<'_>) -> Result<Option<Table<'b>>, Error> {
    let Some(start) = entry.number(0, 8)?.checked_sub(skipped) else { return Ok(None) };
    Table::root(cut(tail, start, entry.number(1, 4)?)?).map(Some)
}

fn read_names(footer: Table<'_>, field: u64) -> Result<Vec<String>, Error> {
    let entries = footer.tables(field)?.into_iter();
    entries.map(|entry| Ok(String::from_utf8_lossy(entry.items(0, 1)?).into_owned())).collect()
}
