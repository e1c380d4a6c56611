//! What Woodpecker's keys say about its logs. Field numbers are those of `meta.proto` in Woodpecker v0.1.33.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use crate::metadata::key::Key;
use crate::metadata::layout::Generation;
use crate::metadata::roots::{Part, Roots, SHARED_WOODPECKER};
use crate::metadata::wire::{read_bytes, read_id, read_number};

/// The address that Woodpecker gives to the server inside Milvus's process.
pub const EMBEDDED_NODE: &str = "127.0.0.1:59456";

const ID_OF_LOG: u32 = 1;
const CREATION_OF_SEGMENT: u32 = 2;
const STATE_OF_SEGMENT: u32 = 4;
const LAST_ENTRY_OF_SEGMENT: u32 = 6;
const QUORUM_OF_SEGMENT: u32 = 9;
const ACKNOWLEDGMENTS_OF_QUORUM: u32 = 4;
const NODES_OF_QUORUM: u32 = 5;

/// The version of Woodpecker's files. Milvus 3.0 reads both; earlier releases of Woodpecker read only their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum WoodpeckerFormat {
    /// The format of v0.1.3 to v0.1.14, in Milvus 2.6.0 to 2.6.23.
    V5,
    /// The format of v0.1.29, of v0.1.33 in Milvus 3.0, and of v0.1.42 in later releases of 2.6. Its keys of segments name
    /// their servers.
    #[default]
    V6,
}

/// The segments of a log, by number.
pub type WoodpeckerSegments = Arc<BTreeMap<i64, WoodpeckerSegment>>;

/// What the key of a segment says.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WoodpeckerSegment {
    /// Whether the segment grows, and where it is.
    pub state: WoodpeckerState,
    /// The segment's last entry; -1 if it has none, or is active.
    pub last_entry: i64,
    /// The addresses of the servers that store it; none for the server inside Milvus.
    pub servers: Vec<String>,
    /// Among any so many of them, at least one has each acknowledged entry.
    pub read_quorum: usize,
}

/// The state of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WoodpeckerState {
    /// The segment may get more entries.
    Active,
    /// The segment gets no more. Its servers may not have copied it to the bucket.
    Completed,
    /// Milvus reads it from the bucket.
    Sealed,
}

/// The Woodpecker of a Milvus that had another queue.
#[derive(Clone, Debug)]
pub struct NewWoodpecker {
    /// The version of files that it reads.
    pub format: WoodpeckerFormat,
    /// The roots of the restored Milvus, with the prefix of Woodpecker's keys.
    pub roots: Roots,
    has_keys: bool,
}

/// The logs of one Milvus, and of those that share its etcd, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WoodpeckerLogs {
    own: BTreeMap<String, Log>,
    shared: BTreeMap<String, Log>,
}

/// One log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) id: Option<u64>,
    /// The prefix of the keys of its segments.
    segment_prefix: String,
    /// The number of its newest segment, and who has written that.
    newest: Option<(i64, Writer)>,
    /// When that was created.
    newest_ms: u64,
    /// The log's segments, whoever has written them.
    pub(super) segments: WoodpeckerSegments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Writer {
    Embedded(WoodpeckerFormat),
    Service,
}

impl WoodpeckerSegment {
    /// Whether this value of a segment's key says that the segment grows in the bucket or on the volume. Woodpecker
    /// compacts a segment only after its key has ceased to say so.
    pub fn is_active_and_embedded(value: &[u8]) -> bool {
        read_segment(value).state == WoodpeckerState::Active && read_writer(value) != Writer::Service
    }
}

impl NewWoodpecker {
    /// `None` for a release without Woodpecker. `prefix_setting` is Milvus's `woodpecker.meta.prefix`, if that is
    /// known. It counts since 3.0, unless Woodpecker has keys already.
    pub fn of(generation: Generation, roots: &Roots, prefix_setting: Option<&str>) -> Option<Self> {
        let format = match generation {
            Generation::V2_3 | Generation::V2_4 | Generation::V2_5 => return None,
            // later releases of 2.6 read this version too, and use keys at the top level if there are any
            Generation::V2_6 => WoodpeckerFormat::V5,
            Generation::V3_0 => WoodpeckerFormat::V6,
        };

        let has_keys = roots.woodpecker.is_some();
        let roots = match format {
            _ if has_keys => roots.clone(),
            WoodpeckerFormat::V5 => Roots { woodpecker: Some(SHARED_WOODPECKER.to_owned()), ..roots.clone() },
            WoodpeckerFormat::V6 => roots.clone().with_woodpecker_setting(prefix_setting.unwrap_or(SHARED_WOODPECKER)),
        };
        Some(Self { format, roots, has_keys })
    }

    /// The keys that it would write at its first start, unless they exist. With its own, new logs would get the IDs of the
    /// rebuilt ones.
    pub fn list_first_keys(&self, last_log_id: u64) -> Vec<(Key, Vec<u8>)> {
        let keys = [
            ("instance", format!("00000000-0000-4000-8000-{last_log_id:012x}").into_bytes()),
            // the major version 1, as a protobuf
            ("version", vec![8, 1]),
            ("logidgen", last_log_id.to_string().into_bytes()),
            ("quorumidgen", b"0".to_vec()),
        ];
        keys.into_iter().filter(|_| !self.has_keys).map(|(name, value)| (Key::Woodpecker(name.into()), value)).collect()
    }
}

impl WoodpeckerLogs {
    /// The prefixes of the keys of logs: the one below Milvus's root, and the shared one.
    pub(super) fn prefixes(roots: &Roots) -> [String; 2] {
        let woodpecker = roots.woodpecker.clone().filter(|prefix| prefix != SHARED_WOODPECKER);
        let own = Roots { woodpecker, ..roots.clone() }.prefix(Part::Woodpecker);
        [format!("{own}/logs/"), format!("{SHARED_WOODPECKER}/logs/")]
    }

    /// Reads a key, if it is below one of these prefixes.
    pub(super) fn observe(&mut self, prefixes: &[String; 2], key: &[u8], value: &[u8]) {
        let Ok(key) = str::from_utf8(key) else { return };
        for (prefix, logs) in prefixes.iter().zip([&mut self.own, &mut self.shared]) {
            let Some(rest) = key.strip_prefix(prefix) else { continue };
            match rest.split('/').collect::<Vec<_>>()[..] {
                [name] => {
                    let log = logs.entry(name.to_owned()).or_default();
                    log.id = Some(read_number(value, ID_OF_LOG));
                    log.segment_prefix = format!("{key}/segments/");
                }
                [name, "segments", number] => {
                    if let Ok(number) = number.parse() {
                        logs.entry(name.to_owned()).or_default().add_segment(number, value);
                    }
                }
                _ => {}
            }
        }
    }

    /// Milvus leaves its own prefix for the shared one at its first start after that has got keys.
    pub(super) fn get(&self, name: &str) -> Option<&Log> {
        [self.shared.get(name), self.own.get(name)].into_iter().flatten().max_by_key(|log| log.newest_ms)
    }
}

impl Log {
    /// The version of its newest files, if it has any.
    pub(super) fn format(&self) -> Option<WoodpeckerFormat> {
        self.newest.map(|(_, writer)| match writer {
            Writer::Embedded(format) => format,
            Writer::Service => WoodpeckerFormat::V6,
        })
    }

    /// Whether the log's newest messages are on the disks of Woodpecker's own servers.
    pub(super) fn is_of_service(&self) -> bool {
        matches!(self.newest, Some((_, Writer::Service)))
    }

    /// The log's segments if it is of a service; otherwise none, since its files show them.
    pub(super) fn served_segments(&self) -> WoodpeckerSegments {
        if self.is_of_service() { self.segments.clone() } else { WoodpeckerSegments::default() }
    }

    /// What precedes the number in the keys of its segments.
    pub(super) fn segment_prefix(&self) -> Option<&str> {
        self.id.is_some().then_some(self.segment_prefix.as_str())
    }

    /// Whether a service may write its next segment.
    pub(super) fn may_be_served(&self) -> bool {
        self.next_served_key().is_some()
    }

    /// The key of its next segment, if that may be one of a service. A rebuilt log does not show who will continue it.
    pub(super) fn next_served_key(&self) -> Option<String> {
        let next = match self.newest {
            None => 0,
            Some((_, Writer::Embedded(WoodpeckerFormat::V5))) => return None,
            Some((number, Writer::Embedded(_))) if self.segments.get(&number)?.state == WoodpeckerState::Active => {
                return None;
            }
            Some((number, _)) => number.checked_add(1)?,
        };
        self.id.is_some().then(|| format!("{}{next}", self.segment_prefix))
    }

    fn add_segment(&mut self, number: i64, value: &[u8]) {
        self.newest = self.newest.max(Some((number, read_writer(value))));
        self.newest_ms = self.newest_ms.max(read_number(value, CREATION_OF_SEGMENT));
        Arc::make_mut(&mut self.segments).insert(number, read_segment(value));
    }
}

/// The seeds of all pools in Milvus's settings; `None` unless these choose the mode `service`.
pub(super) fn read_seeds<'s>(setting: impl Fn(&str) -> Option<&'s str>) -> Option<Vec<String>> {
    if setting("woodpecker.storage.type") != Some("service") {
        return None;
    }

    let text = setting("woodpecker.client.quorum.quorumBufferPools").unwrap_or_default();
    let pools: Vec<BTreeMap<String, Value>> = serde_json::from_str(text).unwrap_or_default();
    // Go matches the names of fields in any case
    let lists = pools.iter().flatten().filter(|(name, _)| name.eq_ignore_ascii_case("seeds"));
    let seeds = lists.filter_map(|(_, list)| list.as_array()).flatten();
    Some(seeds.filter_map(Value::as_str).map(str::to_owned).collect())
}

fn read_segment(value: &[u8]) -> WoodpeckerSegment {
    let state = match read_number(value, STATE_OF_SEGMENT) {
        0 => WoodpeckerState::Active,
        3 => WoodpeckerState::Sealed,
        // a truncated one may have been completed or sealed before
        _ => WoodpeckerState::Completed,
    };

    let quorum = read_bytes(value, QUORUM_OF_SEGMENT).next().filter(|quorum| !is_embedded(quorum)).unwrap_or_default();
    let servers: Vec<String> =
        read_bytes(quorum, NODES_OF_QUORUM).map(|node| String::from_utf8_lossy(node).into_owned()).collect();
    let acknowledgments = usize::try_from(read_number(quorum, ACKNOWLEDGMENTS_OF_QUORUM)).unwrap_or(0).max(1);
    let read_quorum = servers.len().saturating_sub(acknowledgments) + 1;

    let last_entry = read_id(value, LAST_ENTRY_OF_SEGMENT);
    WoodpeckerSegment { state, last_entry, servers, read_quorum }
}

fn read_writer(segment: &[u8]) -> Writer {
    match read_bytes(segment, QUORUM_OF_SEGMENT).next() {
        None => Writer::Embedded(WoodpeckerFormat::V5),
        Some(quorum) if is_embedded(quorum) => Writer::Embedded(WoodpeckerFormat::V6),
        Some(_) => Writer::Service,
    }
}

/// The embedded server is alone and on the loopback, whichever port a release gives it.
fn is_embedded(quorum: &[u8]) -> bool {
    let mut nodes = read_bytes(quorum, NODES_OF_QUORUM);
    nodes.next().is_none_or(|first| first.starts_with(b"127.0.0.1:") && nodes.all(|node| node == first))
}
