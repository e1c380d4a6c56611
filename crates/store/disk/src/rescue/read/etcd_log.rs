//! Reads the intact records of etcd's log, also after a damaged place.
//!
//! Each record stores the running checksum. After damage, a record that can be parsed supplies the checksum from which
//! the next one is verified. The checksum does not cover a record's kind, so its fields must fit that kind.

use prost::Message;

use super::Segment;
use crate::etcd::messages::{self, Entry, HardState, Metadata, Record, SnapshotMark};
use crate::etcd::requests;
use crate::etcd::translate::ENTRY_NORMAL;
use crate::etcd::wal::{CRC, ENTRY, FRAME_WORD_LEN, METADATA, SNAPSHOT, STATE, frame_at};
use crate::rescue::log::{Founding, LogEntry, MemberLog, Origin};

/// The metadata is the second record of a segment, and the first has at most this many bytes.
const METADATA_OFFSET_MAX: usize = 16;
/// The term of the entries that add the first members.
const FOUNDING_TERM: u64 = 1;

/// Reads the segments of one log, in order.
#[derive(Debug, Default)]
pub(super) struct EtcdLogReader {
    /// The running checksum, as stored in the previous record and as computed from its data. They differ after damage.
    checksums: Option<[u32; 2]>,
    /// Whether everything since the beginning of the log was read, and no leader was elected yet.
    is_founding: bool,
}

impl EtcdLogReader {
    /// Adds a segment to `log`, and returns the offset after its last intact record.
    pub(super) fn read(&mut self, segment: &Segment<'_>, log: &mut MemberLog, damage: &mut Vec<String>) -> usize {
        self.is_founding = segment.sequence == 0;
        let mut at = 0;
        let mut end = 0;
        while at < segment.used {
            let Some((record, next)) = frame_at(segment.bytes, at) else {
                at += FRAME_WORD_LEN;
                continue;
            };
            let Some(content) = self.verify(record, at, log) else {
                at += FRAME_WORD_LEN;
                continue;
            };

            if at != end {
                damage.push(format!("bytes {end} to {at} are damaged"));
                self.is_founding = false;
                log.add_gap();
            }
            if let Content::Owner(owner) = content
                && *log.owner.get_or_insert(owner) != owner
            {
                damage.push(format!("it belongs to member {:x} of cluster {:x}, and is not used", owner.1, owner.0));
                log.add_gap();
                return 0;
            }
            self.add(content, log);
            (at, end) = (next, next);
        }

        if end < segment.used {
            damage.push(format!("the bytes after {end} are damaged, or an incomplete write"));
            log.add_gap();
        } else if segment.is_last && end >= segment.bytes.len() {
            // etcd preallocates a segment, and cuts off the zeros only when it begins the next one.
            damage.push("it was truncated, or the next segment is missing".into());
            log.add_gap();
        }
        end
    }

    /// The content of a record, if it is intact.
    fn verify(&mut self, record: Record, at: usize, log: &mut MemberLog) -> Option<Content> {
        if record.kind == CRC {
            if at != 0 || !record.data.is_empty() {
                return None;
            }
            if self.checksums.replace([record.crc; 2]).is_some_and(|[stored, _]| stored != record.crc) {
                log.add_gap();
            }
            return Some(Content::Nothing);
        }

        let computed = self.checksums.unwrap_or_default().map(|before| crc32c::crc32c_append(before, &record.data));
        let is_intact = computed.contains(&record.crc);
        self.checksums = Some([record.crc, if is_intact { record.crc } else { computed[0] }]);
        if is_intact { decode(record, at) } else { None }
    }

    fn add(&mut self, content: Content, log: &mut MemberLog) {
        match content {
            Content::Nothing | Content::Owner(_) => {}
            Content::Commit(commit) => log.add_commit(commit),
            Content::Snapshot(mark) => {
                // A restore writes the same first entries as a new cluster, and then a snapshot that covers them.
                if mark.term == FOUNDING_TERM && mark.index > 0 {
                    log.founding = Some(Founding { index: 0, voters: Vec::new(), origin: Origin::Restored });
                }
                log.add_snapshot(mark.index, mark.term);
            }
            Content::Entry(entry) => {
                if entry.index == 1 {
                    log.founding.get_or_insert(Founding { index: 0, voters: Vec::new(), origin: Origin::Unknown });
                }
                if entry.term > FOUNDING_TERM
                    && std::mem::take(&mut self.is_founding)
                    && let Some(founding) = &mut log.founding
                {
                    founding.origin = founding.origin.max(Origin::Empty);
                }

                let action = requests::translate(&entry);
                log.add_entry(
                    entry.index,
                    LogEntry { term: entry.term, checksum: crc32c::crc32c(&entry.data), action },
                );
            }
        }
    }
}

enum Content {
    Nothing,
    /// IDs of the cluster and the member.
    Owner((u64, u64)),
    Entry(Entry),
    Commit(u64),
    Snapshot(SnapshotMark),
}

fn decode(record: Record, at: usize) -> Option<Content> {
    let fields = messages::fields(&record.data)?;
    let has_numbers = |count: usize| fields.iter().copied().eq((1..).take(count));
    match record.kind {
        METADATA if at <= METADATA_OFFSET_MAX && has_numbers(2) => {
            Metadata::decode(record.data).ok().map(|ids| Content::Owner((ids.cluster_id, ids.node_id)))
        }
        ENTRY if fields.contains(&3) => {
            let entry = Entry::decode(record.data).ok()?;
            (entry.kind == ENTRY_NORMAL || !entry.data.is_empty()).then_some(Content::Entry(entry))
        }
        STATE if has_numbers(3) => HardState::decode(record.data)
            .ok()
            .filter(|state| state.term > 0)
            .map(|state| Content::Commit(state.commit)),
        SNAPSHOT if at > METADATA_OFFSET_MAX && (has_numbers(2) || is_followed_by_members(&record.data)) => {
            SnapshotMark::decode(record.data).ok().map(Content::Snapshot)
        }
        _ => None,
    }
}

/// Whether field 3 is a message, as in the mark of a snapshot, and not a number, as in an entry or a hard state.
fn is_followed_by_members(data: &[u8]) -> bool {
    #[derive(Message)]
    struct Members {
        #[prost(bytes = "vec", tag = "3")]
        members: Vec<u8>,
    }
    Members::decode(data).is_ok()
}
