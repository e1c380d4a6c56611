//! The smallest change of the metadata that lets a collection load although files are lost.
//!
//! Each remedy edits values in place and removes no key, so that it can be undone.

use prost::Message;
use serde::Serialize;

use crate::data::object::{Listed, ObjectName, is_full_stats_path};
use crate::metadata::damage::{DamagedFile, DamagedSegment};
use crate::metadata::key::{Key, LogKind};
use crate::metadata::rebuild::Rebuild;
use crate::metadata::value::{BadValue, STATE_OF_SEGMENT, SegmentState, bad};
use crate::metadata::wire::{retain_bytes, set_number};
use crate::proto;

/// Field number of the time at which a segment was dropped.
const DROPPED_AT: u32 = 16;

/// Field number of the list of a field's logs.
const LOGS_OF_FIELD: u32 = 2;

/// What can be done about lost files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    /// Milvus builds the index, the text index or the JSON statistics again from the rows. Nothing is lost.
    RebuildIndex,
    /// The reference is removed, since the segment's merged statistics have the same. Nothing is lost.
    ForgetStatistics,
    /// The segment is marked as dropped. Its rows are lost.
    GiveUpSegment,
    /// No change is known that loses less than the segment, or the file belongs to none.
    None,
}

/// The remedies for those files of a segment that have no copy, each with its files.
pub fn choose<'f>(segment: &DamagedSegment, lost: &[&'f DamagedFile]) -> Vec<(Remedy, Vec<&'f DamagedFile>)> {
    let remedy_of = |file: &DamagedFile| match &file.object.name {
        _ if segment.live.is_none() => Remedy::None,
        _ if Rebuild::of(&file.object).is_some() => Remedy::RebuildIndex,
        _ if is_full_stats_path(&file.path) => Remedy::None,
        _ if file.is_superseded => Remedy::ForgetStatistics,
        ObjectName::Listed(Listed::Index, _) => Remedy::None,
        _ => Remedy::GiveUpSegment,
    };
    if lost.iter().any(|file| remedy_of(file) == Remedy::GiveUpSegment) {
        return vec![(Remedy::GiveUpSegment, lost.to_vec())];
    }

    let files_of = |remedy| lost.iter().copied().filter(|file| remedy_of(file) == remedy).collect::<Vec<_>>();
    let groups = [Remedy::RebuildIndex, Remedy::ForgetStatistics, Remedy::None].map(|one| (one, files_of(one)));
    groups.into_iter().filter(|(_, files)| !files.is_empty()).collect()
}

impl Remedy {
    /// The key that this remedy changes because of a file.
    pub fn key(self, file: &DamagedFile) -> Option<Key> {
        match (self, &file.object.name) {
            (Remedy::RebuildIndex, _) => Rebuild::of(&file.object).map(Rebuild::key),
            (Remedy::ForgetStatistics, ObjectName::Log(LogKind::Stats, segment, field, _)) => {
                Some(Key::Logs(LogKind::Stats, *segment, *field))
            }
            (Remedy::GiveUpSegment, _) => file.object.segment.map(Key::Segment),
            _ => None,
        }
    }

    /// The new value of that key. From `now_ms` on, Milvus keeps the other files of a segment that is given up for
    /// `dataCoord.gc.dropTolerance`.
    ///
    /// # Errors
    /// [`BadValue`] if the value is not a protobuf message.
    pub fn edit(self, file: &DamagedFile, key: &Key, value: &[u8], now_ms: u64) -> Result<Vec<u8>, BadValue> {
        let edited = match (self, &file.object.name) {
            (Remedy::RebuildIndex, _) => {
                Rebuild::of(&file.object).map_or(Ok(value.to_vec()), |rebuild| rebuild.edit(value))
            }
            (Remedy::ForgetStatistics, ObjectName::Log(.., id)) => {
                let suffix = format!("/{id}");
                let is_lost = |log: proto::Binlog| log.log_id == id.0 || log.log_path.ends_with(&suffix);
                retain_bytes(value, LOGS_OF_FIELD, &|log| !proto::Binlog::decode(log).is_ok_and(is_lost))
            }
            (Remedy::GiveUpSegment, _) => set_number(value, STATE_OF_SEGMENT, SegmentState::DROPPED as u64)
                .and_then(|dropped| set_number(&dropped, DROPPED_AT, now_ms.saturating_mul(1_000_000))),
            _ => Ok(value.to_vec()),
        };
        edited.map_err(|error| bad(key, value, error.to_string()))
    }
}

/// Whether this key's value helps to tell two contents of an object's name apart: if all such keys have equal values
/// at two times, the object has the same meaning at both.
pub fn identifies(key: &Key, file: &DamagedFile) -> bool {
    let is_own = |path| file.object.segment == Some(path);
    match (&file.object.name, key) {
        (ObjectName::IndexFile(build, _), Key::SegmentIndex(path, id)) => is_own(*path) && build.build == *id,
        (ObjectName::Log(kind, ..), Key::Logs(of, path, _)) => is_own(*path) && (of == kind || *of == LogKind::Insert),
        (ObjectName::IndexFile(..) | ObjectName::Log(..), _) => false,
        (_, Key::Segment(path)) => is_own(*path),
        (_, Key::Snapshot(..) | Key::FileResource(_) | Key::PartitionStats(..)) => file.object.segment.is_none(),
        _ => false,
    }
}
