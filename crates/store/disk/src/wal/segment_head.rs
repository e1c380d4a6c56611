//! The header and first records of a segment, which a new segment contains before it gets its name.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use eyrie_raft::{HardState, LogStart};

use super::{
    WalMeta, allocator,
    format::{self, ALIGN, Encoder, HEADER_LEN, RECORD_HEADER_LEN, SegmentHeader},
    recover::SegmentFile,
};
use crate::Error;
use crate::atomic;

/// Length of a hard state record.
pub(super) const HARD_STATE_LEN: u64 = ((RECORD_HEADER_LEN + 25).next_multiple_of(ALIGN)) as u64;

/// The first records of a segment.
pub(super) struct SegmentHead {
    pub(super) meta: WalMeta,
    pub(super) sequence: u64,
    pub(super) next_index: u64,
    pub(super) previous: u32,
    pub(super) start: LogStart,
    pub(super) hard_state: HardState,
}

impl SegmentHead {
    pub(super) fn len(&self) -> u64 {
        HEADER_LEN as u64 + log_start_len(&self.start) + HARD_STATE_LEN
    }

    fn encode(&self, file_len: u64) -> Vec<u8> {
        let header = SegmentHeader {
            sequence: self.sequence,
            first_index: self.next_index,
            cluster: self.meta.cluster,
            member: self.meta.member,
            previous: self.previous,
            head_end: self.len() as u32,
            file_len: file_len as u32,
        }
        .encode();
        let crc = SegmentHeader::decode(&header).map_or(0, |(_, crc)| crc);
        let mut bytes = header.to_vec();
        let mut encoder = Encoder::new(&mut bytes, crc, crc, HEADER_LEN as u32);
        encoder.log_start(&self.start);
        encoder.hard_state(&self.hard_state);
        debug_assert_eq!(bytes.len() as u64, self.len());
        bytes
    }

    /// The CRCs of an encoded head: of its header and of its last record.
    fn crcs(bytes: &[u8]) -> (u32, u32) {
        let salt = SegmentHeader::decode(bytes).map_or(0, |(_, crc)| crc);
        let mut at = HEADER_LEN;
        let mut last = salt;
        while let Ok(frame) = format::frame(bytes, at, salt) {
            (at, last) = (frame.end, frame.crc);
        }
        (salt, last)
    }
}

/// Writes the head to a preallocated file and renames it: it becomes the last segment of the log.
pub(super) fn name_segment(
    dir: &Path,
    allocated: allocator::PreallocatedSegment,
    head: &SegmentHead,
) -> Result<(File, SegmentFile, u32, u32), Error> {
    let bytes = head.encode(allocated.len);
    let path = dir.join(format!("{:016x}-{:016x}.wal", head.sequence, head.next_index));
    allocated
        .file
        .write_all_at(&bytes, 0)
        .and_then(|()| allocated.file.sync_data().map_err(atomic::sync_failed))
        .and_then(|()| atomic::rename(&allocated.path, &path))
        .map_err(Error::io("begin", &path))?;
    let segment = SegmentFile { path, sequence: head.sequence, first_index: head.next_index, len: allocated.len };
    let (salt, last) = SegmentHead::crcs(&bytes);
    Ok((allocated.file, segment, salt, last))
}

/// Length of the record of a log start.
pub(super) fn log_start_len(start: &LogStart) -> u64 {
    let ids = start.membership.voters.len() + start.membership.learners.len();
    (RECORD_HEADER_LEN + 25 + ids * 8).next_multiple_of(ALIGN) as u64
}
