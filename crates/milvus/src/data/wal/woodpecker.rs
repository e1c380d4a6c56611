//! What Woodpecker's keys say about its logs. Field numbers are those of `meta.proto` in Woodpecker v0.1.29.

use std::collections::BTreeMap;

use crate::metadata::key::Key;
use crate::metadata::layout::Generation;
use crate::metadata::roots::{Part, Roots};
use crate::metadata::wire::{read_bytes, read_number};

/// The address that Woodpecker gives to the server inside Milvus's process.
pub const EMBEDDED_NODE: &str = "127.0.0.1:59456";

/// The prefix of Woodpecker's keys before its release 0.1.30.
const SHARED_PREFIX: &str = "woodpecker";
const ID_OF_LOG: u32 = 1;
const QUORUM_OF_SEGMENT: u32 = 9;
const NODES_OF_QUORUM: u32 = 5;

/// The version of Woodpecker's files. Each release of Woodpecker reads only its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum WoodpeckerFormat {
    /// That of v0.1.3 to v0.1.14, in Milvus 2.6.0 to 2.6.23.
    V5,
    /// That of v0.1.29. Its keys of segments name their servers.
    #[default]
    V6,
}

/// The Woodpecker of a Milvus that had another queue.
#[derive(Clone, Debug)]
pub struct NewWoodpecker {
    /// The version of files that it reads.
    pub format: WoodpeckerFormat,
    /// That Milvus's roots, with the prefix of Woodpecker's keys.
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
    /// The number of its newest segment, and who has written that.
    newest: Option<(i64, Writer)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Writer {
    Embedded(WoodpeckerFormat),
    Service,
}

impl NewWoodpecker {
    /// `None` for a release without Woodpecker. Later releases than 2.6 read its files, and keep the prefix that they find.
    pub fn of(generation: Generation, roots: &Roots) -> Option<Self> {
        let woodpecker = roots.woodpecker.clone().or_else(|| Some(SHARED_PREFIX.to_owned()));
        (generation >= Generation::V2_6).then(|| Self {
            format: WoodpeckerFormat::V5,
            has_keys: roots.woodpecker == woodpecker,
            roots: Roots { woodpecker, ..roots.clone() },
        })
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
        let woodpecker = roots.woodpecker.clone().filter(|prefix| prefix != SHARED_PREFIX);
        let own = Roots { woodpecker, ..roots.clone() }.prefix(Part::Woodpecker);
        [format!("{own}/logs/"), format!("{SHARED_PREFIX}/logs/")]
    }

    /// Reads a key, if it is below one of these prefixes.
    pub(super) fn observe(&mut self, prefixes: &[String; 2], key: &[u8], value: &[u8]) {
        let Ok(key) = str::from_utf8(key) else { return };
        for (prefix, logs) in prefixes.iter().zip([&mut self.own, &mut self.shared]) {
            let Some(rest) = key.strip_prefix(prefix) else { continue };
            match rest.split('/').collect::<Vec<_>>()[..] {
                [name] => logs.entry(name.to_owned()).or_default().id = Some(read_number(value, ID_OF_LOG)),
                [name, "segments", number] => {
                    let log = logs.entry(name.to_owned()).or_default();
                    log.newest = log.newest.max(number.parse().ok().map(|number| (number, read_writer(value))));
                }
                _ => {}
            }
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Log> {
        self.own.get(name).or_else(|| self.shared.get(name))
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

    /// Whether its newest messages are on the disks of Woodpecker's own servers.
    pub(super) fn is_of_service(&self) -> bool {
        matches!(self.newest, Some((_, Writer::Service)))
    }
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
