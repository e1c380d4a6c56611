//! The summary of a physical channel, in which a Milvus after 3.0 keeps deletes until compactions have applied them.
//!
//! ```text
//! walsummary/<channel>/chunks/<generation>_<term>   never changes; covers the time after the generation before
//! walsummary/<channel>/manifest/<term>              lists the chunks; is overwritten
//! ```
//! No key names these files, and Milvus takes the newest that it finds. So a restore must end the summary at its point in
//! time, or later deletes would apply. Numbers are those of `streaming.proto`.

use eyrie_basics::Sha256;

use crate::Error;
use crate::ids::HybridTs;
use crate::metadata::wire::{put_bytes, put_number, read_bytes, read_number};

const MANIFEST_START: &[u8] = b"PSMF0001\0\x01";
const MANIFEST_HEADER_LEN: usize = 16;
const FOOTER_MAGIC: &[u8] = b"PSCFT001";
const HASH_LEN: usize = 32;

const GENERATION_OF_FOOTER: u32 = 2;
const TERM_OF_FOOTER: u32 = 3;
/// These three have the same numbers in a footer and in an entry of the manifest.
const START: u32 = 4;
const END: u32 = 5;
const SHARDS: u32 = 6;
const ENTRIES_OF_MANIFEST: u32 = 1;
const COVERAGE_OF_MANIFEST: u32 = 2;
const START_OF_COVERAGE: u32 = 3;

/// A chunk, as its footer describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    generation: u64,
    term: u64,
    /// The first and the last time that it covers.
    start: u64,
    end: u64,
    /// Its entry in a manifest.
    entry: Vec<u8>,
}

/// The chunks of one channel that a point in time keeps, oldest first.
#[derive(Debug, PartialEq, Eq)]
pub struct Summary(Vec<Chunk>);

/// The folder of a channel's summary, below Milvus's root path.
#[must_use]
pub fn folder_of(physical: &str) -> String {
    format!("walsummary/{physical}/")
}

impl Chunk {
    /// Reads a whole chunk.
    ///
    /// # Errors
    /// It is damaged, or has another format.
    pub fn read(file: &[u8]) -> Result<Self, Error> {
        let footer = find_footer(file).ok_or_else(|| Error::document("the file is no chunk of a known format"))?;
        let [generation, term, start, end] =
            [GENERATION_OF_FOOTER, TERM_OF_FOOTER, START, END].map(|field| read_number(footer, field));

        let mut entry = encode_numbers([generation, term, file.len() as u64, start, end]);
        read_bytes(footer, SHARDS).for_each(|shard| put_bytes(&mut entry, SHARDS, shard));
        Ok(Self { generation, term, start, end, entry })
    }

    fn follows(&self, other: &Self) -> bool {
        self.generation == other.generation.wrapping_add(1) && self.start == other.end.wrapping_add(1)
    }
}

impl Summary {
    /// Chooses the longest unbroken series of chunks that a log up to `cut` continues. A chunk with writes from before the
    /// node's checkpoint stays in any case, since the log does not have those.
    #[must_use]
    pub fn end_at(mut chunks: Vec<Chunk>, checkpoint: HybridTs, cut: HybridTs) -> Self {
        chunks.retain(|chunk| chunk.end <= cut.0 || chunk.start <= checkpoint.0);
        chunks.sort_by_key(|chunk| (chunk.generation, chunk.term));

        // For each chunk: the one before it, and the start of their series.
        let mut links: Vec<(Option<usize>, u64)> = Vec::new();
        for (at, chunk) in chunks.iter().enumerate() {
            let mut near = (0..at).rev().take_while(|other| chunk.generation - chunks[*other].generation <= 1);
            let before = near.find(|other| chunk.follows(&chunks[*other]));
            links.push((before, before.map_or(chunk.start, |before| links[before].1)));
        }

        let last = (0..chunks.len()).max_by_key(|at| chunks[*at].end.saturating_sub(links[*at].1));
        let mut kept: Vec<Chunk> =
            std::iter::successors(last, |at| links[*at].0).map(|at| chunks[at].clone()).collect();
        kept.reverse();
        Self(kept)
    }

    /// The names of its chunks, below [`folder_of`].
    pub fn list_chunks(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|chunk| format!("chunks/{:020}_{:020}", chunk.generation, chunk.term))
    }

    /// The name and the content of its manifest; `None` without chunks. `present` is any manifest of the channel: it says
    /// since when the summary has covered the log, also if Milvus has deleted the oldest chunks.
    #[must_use]
    pub fn to_manifest(&self, present: Option<&[u8]>) -> Option<(String, Vec<u8>)> {
        let [first, last] = [self.0.first()?, self.0.last()?];
        let since = present.and_then(read_start).map_or(first.start, |since| since.min(first.start));

        let mut payload = Vec::new();
        self.0.iter().for_each(|chunk| put_bytes(&mut payload, ENTRIES_OF_MANIFEST, &chunk.entry));
        put_bytes(&mut payload, COVERAGE_OF_MANIFEST, &encode_numbers([last.generation, last.term, since, last.end]));

        let mut file = [MANIFEST_START, &u32::try_from(payload.len()).ok()?.to_be_bytes()].concat();
        file.resize(MANIFEST_HEADER_LEN, 0);
        file.extend(payload.iter().chain(&Sha256::of(&payload).0));
        Some((format!("manifest/{:020}", last.term), file))
    }
}

/// A chunk ends with its footer, the footer's hash and length, and a magic number.
fn find_footer(file: &[u8]) -> Option<&[u8]> {
    let (rest, len) = file.strip_suffix(FOOTER_MAGIC)?.split_last_chunk()?;
    let (rest, hash) = rest.split_last_chunk::<HASH_LEN>()?;
    let footer = &rest[rest.len().checked_sub(u32::from_be_bytes(*len) as usize)?..];
    (Sha256::of(footer).0 == *hash).then_some(footer)
}

fn read_start(manifest: &[u8]) -> Option<u64> {
    let payload = manifest.get(MANIFEST_HEADER_LEN..manifest.len().checked_sub(HASH_LEN)?)?;
    let coverage = read_bytes(payload, COVERAGE_OF_MANIFEST).next()?;
    Some(read_number(coverage, START_OF_COVERAGE)).filter(|start| *start > 0)
}

/// A message with these values in the fields 1, 2, and so on.
fn encode_numbers<const N: usize>(values: [u64; N]) -> Vec<u8> {
    let mut message = Vec::new();
    (1..).zip(values).for_each(|(field, value)| put_number(&mut message, field, value));
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(generation: u64, term: u64, start: u64, end: u64) -> Chunk {
        let footer = encode_numbers([0, generation, term, start, end]);
        let len = u32::try_from(footer.len()).unwrap().to_be_bytes();
        Chunk::read(&[b"deletes", &footer[..], &Sha256::of(&footer).0, &len, FOOTER_MAGIC].concat()).unwrap()
    }

    fn keep(chunks: &[Chunk], checkpoint: u64, cut: u64) -> Vec<(u64, u64)> {
        let summary = Summary::end_at(chunks.to_vec(), HybridTs(checkpoint), HybridTs(cut));
        summary.0.iter().map(|chunk| (chunk.generation, chunk.term)).collect()
    }

    #[test]
    fn a_summary_has_all_before_the_checkpoint_and_no_chunk_that_only_follows_the_cut() {
        let chunks = [chunk(0, 1, 10, 19), chunk(1, 1, 20, 29), chunk(2, 2, 30, 39)];
        assert_eq!(keep(&chunks, 15, 39), [(0, 1), (1, 1), (2, 2)]);
        assert_eq!(keep(&chunks, 15, 38), [(0, 1), (1, 1)]);
        assert_eq!(keep(&chunks, 20, 0), [(0, 1), (1, 1)]);
        assert_eq!(keep(&chunks, 5, 15), []);
    }

    #[test]
    fn chunks_that_a_crash_has_left_are_not_taken() {
        let abandoned = [chunk(1, 1, 20, 24), chunk(5, 2, 60, 69)];
        let chunks = [&abandoned[..], &[chunk(0, 1, 10, 19), chunk(1, 2, 20, 29), chunk(2, 2, 30, 39)]].concat();
        assert_eq!(keep(&chunks, 15, 99), [(0, 1), (1, 2), (2, 2)]);
    }

    #[test]
    fn a_new_manifest_covers_the_time_of_deleted_chunks() {
        let manifest_of = |chunk, present| Summary(vec![chunk]).to_manifest(present).unwrap();
        let (_, old) = manifest_of(chunk(0, 1, 10, 19), None);
        let (name, new) = manifest_of(chunk(7, 3, 80, 89), Some(&old));
        assert_eq!((name.as_str(), read_start(&new)), ("manifest/00000000000000000003", Some(10)));
    }
}
