//! Exports the tables as an etcd snapshot file: a bbolt database followed by its SHA-256.
//!
//! Reads the records once and uses constant memory. The file's length is known before the first byte is written.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use eyrie_state::record::{CLUSTER_VERSION, META_RAISED, parse_position_key, position_key, revision_bytes};
use eyrie_state::{Bucket, Position, TableFault};
use sha2::{Digest, Sha256};

use super::{HASH_LEN, Source};
use crate::Error;
use crate::bbolt::{BucketPlan, Image};
use crate::storage_version::written_cluster_version;

const KEY_BUCKET: &str = "key";
const WRITE_BUFFER_LEN: usize = 64 * 1024;

/// A snapshot file that is ready to be written.
pub struct Export<S> {
    source: S,
    image: Image,
    /// Where the file gets the empty record with which etcd raises a revision.
    raised: Option<Position>,
}

impl<S: Source> Export<S> {
    /// Reads the small buckets and plans the file's layout.
    ///
    /// # Errors
    /// [`TableFault`] if the tables are corrupt.
    pub fn plan(source: S) -> Result<Self, TableFault> {
        let mut buckets = Vec::new();
        let mut raised = None;
        for bucket in Bucket::ALL {
            let mut pairs = Vec::new();
            source.small(bucket, &mut |key, value| {
                let value = match (bucket, key) {
                    (Bucket::Cluster, CLUSTER_VERSION) => written_cluster_version(value).into(),
                    (Bucket::Meta, META_RAISED) => {
                        raised = parse_position_key(value).map(|(at, _)| at);
                        return;
                    }
                    _ => Bytes::copy_from_slice(value),
                };
                pairs.push((Bytes::copy_from_slice(key), value));
            })?;
            if bucket == Bucket::Meta {
                let (index, term) = source.applied();
                set(&mut pairs, b"consistent_index", &index.0.to_be_bytes());
                set(&mut pairs, b"term", &term.0.to_be_bytes());
            }
            buckets.push((bucket.name().to_owned(), BucketPlan::Small(pairs)));
        }

        let mut extent = source.history_extent()?;
        if let Some(len) = raised.map(|at| revision_bytes(at).len()) {
            extent.records += 1;
            extent.bytes += len as u64;
            extent.key_len_max = extent.key_len_max.max(len);
        }
        buckets.push((KEY_BUCKET.to_owned(), BucketPlan::Streamed(extent)));
        buckets.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(Self { source, image: Image::plan(buckets), raised })
    }

    /// Length of the file in bytes, including the hash.
    pub fn len(&self) -> u64 {
        self.image.len() + HASH_LEN as u64
    }

    /// Always `false`: even an empty snapshot has meta pages.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// Writes exactly [`Export::len`] bytes.
    ///
    /// # Errors
    /// If `out` fails or the tables are corrupt.
    pub fn write_to<W: Write>(&self, out: W) -> Result<W, Error> {
        let hashing = Hashing { out, hash: Sha256::new() };
        let buffered = BufWriter::with_capacity(WRITE_BUFFER_LEN, hashing);
        let buffered = self.image.write(buffered, |_, sink| {
            let mut fault = None;
            let mut raised = self.raised;
            let read = self.source.history(&mut |at, tombstone, record| {
                let (name, len) = position_key(at, tombstone);
                let before = raised.take_if(|raised| *raised < at).map_or(Ok(()), |at| sink(&revision_bytes(at), &[]));
                fault = before.and_then(|()| sink(&name[..len], record)).err();
                fault.is_none()
            });
            fault.map_or(read.map_err(Error::from), Err)?;
            raised.map_or(Ok(()), |at| sink(&revision_bytes(at), &[]))
        })?;
        let Hashing { mut out, hash } = buffered.into_inner().map_err(io::IntoInnerError::into_error)?;
        out.write_all(&hash.finalize())?;
        out.flush()?;
        Ok(out)
    }
}

/// Inserts or replaces a pair in a sorted list.
fn set(pairs: &mut Vec<(Bytes, Bytes)>, key: &'static [u8], value: &[u8]) {
    let pair = (Bytes::from_static(key), Bytes::copy_from_slice(value));
    match pairs.binary_search_by(|(k, _)| k.as_ref().cmp(key)) {
        Ok(at) => pairs[at] = pair,
        Err(at) => pairs.insert(at, pair),
    }
}

/// A writer that hashes everything written through it.
struct Hashing<W> {
    out: W,
    hash: Sha256,
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self.out.write(bytes)?;
        self.hash.update(&bytes[..taken]);
        Ok(taken)
    }
    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
