//! Reads the intact records of Eyrie's log, also after a damaged place or a damaged header.

use eyrie_raft::{Entry, EntryKind, MembershipChange};
use eyrie_state::AuthoredCommand;

use super::Segment;
use crate::bbolt::format::u32_at;
use crate::rescue::log::{Action, Founding, LogEntry, MemberLog, Origin};
use crate::wal::format::{
    self, ALIGN, Continuation, HEADER_LEN, HeaderFault, RECORD_HEADER_LEN, Record, SegmentHeader,
};
use crate::{Error, ErrorKind};

/// The term at which the log of a new cluster starts.
const FOUNDING_TERM: u64 = 1;
/// The polynomial of CRC-32C, with its lowest power in the highest bit.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// Adds a segment to `log`, and returns the offset after its last intact record.
pub(super) fn read(segment: &Segment<'_>, log: &mut MemberLog, damage: &mut Vec<String>) -> Result<usize, Error> {
    let header = SegmentHeader::decode(segment.bytes);
    let salt = match header {
        Ok((header, salt)) => {
            let owner = (header.cluster, header.member);
            if *log.owner.get_or_insert(owner) != owner {
                damage.push(format!("it belongs to member {:x} of cluster {:x}, and is not used", owner.1, owner.0));
                log.add_gap();
                return Ok(0);
            }
            salt
        }
        Err(HeaderFault::Newer(version)) if has_valid_checksum(segment.bytes) => {
            let what = format!("it was written by a newer release of Eyrie (format {version})");
            return Err(Error::new(ErrorKind::NewerFormat, what).advise("use that release"));
        }
        Err(_) => {
            damage.push("its header is damaged".into());
            log.add_gap();
            let Some(salt) = find_salt(segment) else { return Ok(0) };
            salt
        }
    };

    let (end, continuation) = read_records(segment, salt, log, damage);
    if end < segment.used {
        damage.push(format!("the bytes after {end} are damaged, or an incomplete write"));
        log.add_gap();
    } else if header.is_ok_and(|(header, _)| segment.bytes.len() < header.file_len as usize) {
        damage.push("it was truncated".into());
        log.add_gap();
    } else if header.is_err() && end >= segment.bytes.len() {
        log.add_gap();
    } else if segment.is_last && continuation != Continuation::SameSegment {
        damage.push(match continuation {
            Continuation::NextSegment => "the segment after it is missing".into(),
            _ => "an earlier release wrote its end, so nothing shows whether a later segment is lost".into(),
        });
        log.add_gap();
    }
    Ok(end)
}

/// Returns the offset after the last intact record, and where that record says that the log continues.
fn read_records(
    segment: &Segment<'_>,
    salt: u32,
    log: &mut MemberLog,
    damage: &mut Vec<String>,
) -> (usize, Continuation) {
    let mut at = HEADER_LEN;
    let mut end = HEADER_LEN;
    let mut previous = salt;
    let mut continuation = Continuation::Unknown;
    while at < segment.used {
        let frame = plausible_len(segment.bytes, at).and_then(|_| format::frame(segment.bytes, at, salt).ok());
        let Some((frame, record)) = frame.and_then(|frame| Some((frame, format::record(frame.body).ok()?))) else {
            at += ALIGN;
            continue;
        };

        if at != end || frame.previous != previous {
            damage.push(format!("bytes {end} to {at} are damaged"));
            log.add_gap();
        }
        match record {
            Record::Entry(entry) => log.add_entry(entry.index, translate(&entry)),
            Record::HardState(state) => log.add_commit(state.commit),
            Record::LogStart(start) => {
                if segment.sequence == 0 && at == HEADER_LEN && start.term == FOUNDING_TERM {
                    let voters = start.membership.voters;
                    log.founding = Some(Founding { index: start.index, voters, origin: Origin::Unknown });
                }
                log.add_snapshot(start.index, start.term);
            }
            Record::SyncMarker => {}
        }
        (at, end, previous) = (frame.end, frame.end, frame.crc);
        continuation = frame.continuation;
    }
    (end, continuation)
}

fn translate(entry: &Entry) -> LogEntry {
    let command = match entry.kind {
        _ if entry.data.is_empty() => None,
        EntryKind::Normal => Some(Ok(entry.data.clone())),
        EntryKind::Membership => Some(MembershipChange::decode(&entry.data).map(|(_, command)| command)),
    };
    let action = match command.map(|data| data.ok().and_then(|data| AuthoredCommand::decode(data).ok())) {
        None => Action::Nothing,
        Some(Some(command)) => Action::Apply(command),
        Some(None) => Action::Unknown("a command that this release does not know".into()),
    };
    LogEntry { term: entry.term, checksum: crc32c::crc32c(&entry.data), action }
}

/// The length of the body, if a record can begin here. It saves computing long checksums at every offset of damage.
fn plausible_len(bytes: &[u8], at: usize) -> Option<usize> {
    let len = u32_at(bytes, at)? as usize;
    let body = bytes.get(at + RECORD_HEADER_LEN..)?.get(..len)?;
    (matches!(body, [1..=4, ..]) && format::synced_of(bytes, at) as usize <= at).then_some(len)
}

fn has_valid_checksum(bytes: &[u8]) -> bool {
    u32_at(bytes, HEADER_LEN - 4).is_some_and(|crc| crc == crc32c::crc32c(&bytes[..HEADER_LEN - 4]))
}

/// Finds the header's checksum, from which those of the records continue. It is computed backwards from one record,
/// and must verify the next.
fn find_salt(segment: &Segment<'_>) -> Option<u32> {
    let bytes = segment.bytes;
    (HEADER_LEN..segment.used).step_by(ALIGN).find_map(|at| {
        let len = plausible_len(bytes, at)?;
        let crc = u32_at(bytes, at + 12)?;
        let next = at + (RECORD_HEADER_LEN + len).next_multiple_of(ALIGN);
        if u32_at(bytes, next + 8)? != crc {
            return None;
        }

        let salt = crc_before(crc_before(crc, &bytes[at + RECORD_HEADER_LEN..][..len]), &bytes[at..at + 12]);
        format::frame(bytes, next, salt).is_ok().then_some(salt)
    })
}

/// The inverse of [`crc32c::crc32c_append`].
fn crc_before(after: u32, bytes: &[u8]) -> u32 {
    let undo_bit = |crc: u32, _| if crc >> 31 == 1 { (crc ^ POLYNOMIAL) << 1 | 1 } else { crc << 1 };
    !bytes.iter().rev().fold(!after, |crc, byte| (0..8).fold(crc, undo_bit) ^ u32::from(*byte))
}
