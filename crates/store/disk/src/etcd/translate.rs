//! Translates entries of etcd's log into commands.
//!
//! Unknown requests are rejected: ignoring one could lose a write.

use bytes::Bytes;
use eyrie_state::{
    AlarmKind, Command, Compare, CompareResult, CompareTarget, DeleteRange, KeyRange, LeaseId, MemberId, Op, Put,
    Range, Revision, SortOrder, SortTarget, Txn, parse_member_json,
};
use prost::Message;

use super::messages::{self, CompareValue, ConfChange, Entry, InternalRequest, OpKind, RequestV2};
use crate::storage_version::{self, StorageVersion};

/// Field number of a request without effect, which etcd 3.6 and later use in their own tests.
const DOWNGRADE_VERSION_TEST: u32 = 9900;

/// The minimum lease TTL that etcd grants with its default election timeout.
const LEASE_TTL_SECS_MIN: i64 = 2;

pub(crate) const ENTRY_NORMAL: i32 = 0;
const ENTRY_CONF_CHANGE: i32 = 1;

const CONF_ADD_NODE: i32 = 0;
const CONF_REMOVE_NODE: i32 = 1;
const CONF_UPDATE_NODE: i32 = 2;
const CONF_ADD_LEARNER: i32 = 3;

/// The effect of an entry.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Translated {
    /// None: an entry of a new leader, a read, a maintenance request, or a change of keys of the v2 API.
    Nothing,
    /// This command must be applied.
    Apply(Command),
    /// This release cannot apply the entry, for this reason.
    Unknown(String),
}

/// Translates a committed entry.
pub(crate) fn entry(entry: &Entry) -> Translated {
    let translated = match entry.kind {
        ENTRY_NORMAL if entry.data.is_empty() => Ok(Translated::Nothing),
        ENTRY_NORMAL => normal(&entry.data),
        ENTRY_CONF_CHANGE => conf_change(&entry.data),
        other => Err(format!("an entry of unknown kind {other}")),
    };
    translated.unwrap_or_else(Translated::Unknown)
}

/// The lowest etcd release that supports an entry; `None` if every supported release does.
pub(super) fn needs(entry: &Entry) -> Option<StorageVersion> {
    let request = InternalRequest::decode(entry.data.clone()).ok().filter(|_| entry.kind == ENTRY_NORMAL)?;
    let cluster = request.cluster_version_set.and_then(|set| set.ver.parse().ok());
    let of_3_7 = request.header.is_some_and(|header| header.requester_member_id != 0);
    let of_3_6 = messages::fields(&entry.data)?.contains(&DOWNGRADE_VERSION_TEST);
    let named = [(of_3_7, StorageVersion::new(3, 7)), (of_3_6, StorageVersion::new(3, 6))];
    named.into_iter().filter_map(|(needed, version)| needed.then_some(version)).chain(cluster).max()
}

fn normal(data: &Bytes) -> Result<Translated, String> {
    // Up to 3.6, v2 requests are written without an envelope. Like etcd, try the other format first.
    let Ok(request) = InternalRequest::decode(data.clone()) else {
        let request = RequestV2::decode(data.clone()).map_err(|_| "a request that cannot be read")?;
        return Ok(v2(&request));
    };
    let fields = messages::fields(data).unwrap_or_default();
    if let Some(field) = fields.iter().find(|n| !matches!(**n, 1..=11 | 100 | 1300..=1302 | DOWNGRADE_VERSION_TEST)) {
        return Err(format!("a request that etcd {} does not know (field {field})", storage_version::supported()));
    }
    internal(request)
}

fn internal(request: InternalRequest) -> Result<Translated, String> {
    if let Some(request) = &request.v2 {
        return Ok(v2(request));
    }
    let command = if let Some(put) = request.put {
        Command::Put(self::put(put))
    } else if let Some(delete) = request.delete_range {
        Command::DeleteRange(delete_range(delete))
    } else if let Some(txn) = request.txn {
        Command::Txn(self::txn(txn)?)
    } else if let Some(compaction) = request.compaction {
        Command::Compact { revision: Revision(compaction.revision) }
    } else if let Some(grant) = request.lease_grant {
        Command::LeaseGrant { id: LeaseId(grant.id), ttl_secs: grant.ttl.max(LEASE_TTL_SECS_MIN) }
    } else if let Some(revoke) = request.lease_revoke {
        Command::LeaseRevoke { id: LeaseId(revoke.id) }
    } else if let Some(list) = request.lease_checkpoint {
        let remaining = list.checkpoints.iter().map(|c| (LeaseId(c.id), c.remaining_ttl)).collect();
        Command::LeaseCheckpoint { remaining }
    } else if let Some(alarm) = request.alarm {
        return self::alarm(alarm);
    } else if let Some(set) = request.cluster_version_set {
        return Ok(cluster_version(set.ver));
    } else if let Some(set) = request.member_attr_set {
        let attributes = set.attributes.unwrap_or_default();
        Command::MemberPublish {
            id: MemberId(set.member_id),
            name: attributes.name,
            client_urls: attributes.client_urls,
        }
    } else {
        // Downgrade requests are ignored, too: they concern the binaries of the old cluster, not its data.
        return Ok(Translated::Nothing);
    };
    Ok(Translated::Apply(command))
}

/// Translates member attributes and the cluster version from the v2 store. User data in it isn't imported.
fn v2(request: &RequestV2) -> Translated {
    match request.method.as_str() {
        "PUT" if request.path == "/0/version" => cluster_version(request.val.clone()),
        "PUT" => member_attributes(request).map_or(Translated::Nothing, Translated::Apply),
        _ => Translated::Nothing,
    }
}

fn member_attributes(request: &RequestV2) -> Option<Command> {
    let id = request.path.strip_prefix("/0/members/")?.strip_suffix("/attributes")?;
    let attributes: serde_json::Value = serde_json::from_str(&request.val).ok()?;
    let urls = attributes["clientURLs"].as_array().into_iter().flatten();
    Some(Command::MemberPublish {
        id: MemberId(u64::from_str_radix(id, 16).ok()?),
        name: attributes["name"].as_str().unwrap_or_default().to_owned(),
        client_urls: urls.filter_map(|url| url.as_str().map(str::to_owned)).collect(),
    })
}

/// Ignores the cluster version of a later etcd, like [`storage_version::belongs`].
fn cluster_version(version: String) -> Translated {
    match storage_version::is_written(version.as_bytes()) {
        true => Translated::Apply(Command::ClusterVersion(version)),
        false => Translated::Nothing,
    }
}

fn conf_change(data: &Bytes) -> Result<Translated, String> {
    let change = ConfChange::decode(data.clone()).map_err(|_| "a membership change that cannot be read")?;
    let id = MemberId(change.node_id);
    let member = || parse_member_json(&change.context).map_err(|error| error.to_string());
    let command = match change.kind {
        CONF_ADD_NODE | CONF_ADD_LEARNER => {
            let json: serde_json::Value =
                serde_json::from_slice(&change.context).map_err(|_| "a member that cannot be read")?;
            if json["isPromote"].as_bool() == Some(true) {
                Command::MemberPromote { id }
            } else {
                Command::MemberAdd(member()?)
            }
        }
        CONF_UPDATE_NODE => Command::MemberUpdate { id, peer_urls: member()?.peer_urls },
        CONF_REMOVE_NODE => Command::MemberRemove { id },
        other => return Err(format!("a membership change of unknown kind {other}")),
    };
    Ok(Translated::Apply(command))
}

fn alarm(request: messages::Alarm) -> Result<Translated, String> {
    let member = MemberId(request.member_id);
    let kind = match request.alarm {
        1 => AlarmKind::NoSpace,
        2 => AlarmKind::Corrupt,
        _ if request.action == 0 => return Ok(Translated::Nothing),
        other => return Err(format!("an alarm of unknown kind {other}")),
    };
    Ok(match request.action {
        0 => Translated::Nothing,
        1 => Translated::Apply(Command::AlarmActivate { member, kind }),
        2 => Translated::Apply(Command::AlarmDeactivate { member, kind }),
        other => return Err(format!("an alarm request of unknown kind {other}")),
    })
}

fn put(put: messages::Put) -> Put {
    Put {
        key: put.key,
        value: put.value,
        lease: LeaseId(put.lease),
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    }
}

fn delete_range(delete: messages::DeleteRange) -> DeleteRange {
    DeleteRange { keys: keys(delete.key, delete.range_end), prev_kv: delete.prev_kv }
}

fn keys(key: Bytes, end: Bytes) -> KeyRange {
    match &end[..] {
        [] => KeyRange::One(key),
        [0] => KeyRange::From(key),
        _ => KeyRange::Span(key, end),
    }
}

fn range(range: messages::Range) -> Result<Range, String> {
    Ok(Range {
        keys: keys(range.key, range.range_end),
        limit: usize::try_from(range.limit).unwrap_or(0),
        revision: (range.revision > 0).then_some(Revision(range.revision)),
        order: match range.sort_order {
            0 => SortOrder::None,
            1 => SortOrder::Ascend,
            2 => SortOrder::Descend,
            other => return Err(format!("a read in unknown order {other}")),
        },
        target: match range.sort_target {
            0 => SortTarget::Key,
            1 => SortTarget::Version,
            2 => SortTarget::Create,
            3 => SortTarget::Mod,
            4 => SortTarget::Value,
            other => return Err(format!("a read sorted by unknown field {other}")),
        },
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
        min_create_revision: range.min_create_revision,
        max_create_revision: range.max_create_revision,
    })
}

fn txn(txn: messages::Txn) -> Result<Txn, String> {
    let ops =
        |ops: Vec<messages::Op>| ops.into_iter().filter_map(|op| op.kind).map(op).collect::<Result<Vec<_>, String>>();
    Ok(Txn {
        compare: txn.compare.into_iter().map(compare).collect::<Result<_, _>>()?,
        success: ops(txn.success)?,
        failure: ops(txn.failure)?,
    })
}

fn op(kind: OpKind) -> Result<Op, String> {
    Ok(match kind {
        OpKind::Range(range) => Op::Range(self::range(range)?),
        OpKind::Put(put) => Op::Put(self::put(put)),
        OpKind::DeleteRange(delete) => Op::DeleteRange(delete_range(delete)),
        OpKind::Txn(txn) => Op::Txn(self::txn(txn)?),
    })
}

fn compare(compare: messages::Compare) -> Result<Compare, String> {
    Ok(Compare {
        result: match compare.result {
            0 => CompareResult::Equal,
            1 => CompareResult::Greater,
            2 => CompareResult::Less,
            3 => CompareResult::NotEqual,
            _ => CompareResult::Unknown,
        },
        target: match (compare.target, compare.value) {
            (0, Some(CompareValue::Version(n))) => CompareTarget::Version(n),
            (1, Some(CompareValue::Create(n))) => CompareTarget::Create(n),
            (2, Some(CompareValue::Mod(n))) => CompareTarget::Mod(n),
            (3, Some(CompareValue::Value(value))) => CompareTarget::Value(value),
            (4, Some(CompareValue::Lease(n))) => CompareTarget::Lease(n),
            (target, _) => return Err(format!("a compare of field {target} without a value of its kind")),
        },
        keys: keys(compare.key, compare.range_end),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normal_entry(data: Vec<u8>) -> Entry {
        Entry { kind: 0, term: 1, index: 1, data: data.into() }
    }

    #[test]
    fn bare_v2_requests_are_recognized() {
        let text = r#"{"name":"n1","clientURLs":["http://a:1"]}"#;
        let request =
            RequestV2 { method: "PUT".into(), path: "/0/members/8e9e05c52164694d/attributes".into(), val: text.into() };
        let mut bytes = vec![0x08, 0x96, 0x01];
        bytes.extend(request.encode_to_vec());
        let Translated::Apply(Command::MemberPublish { id, name, client_urls }) = entry(&normal_entry(bytes)) else {
            panic!("a publication")
        };
        assert_eq!((id.0, name.as_str(), client_urls.len()), (0x8e9e_05c5_2164_694d, "n1", 1));
        let user = RequestV2 { method: "PUT".into(), path: "/1/foo".into(), val: "x".into() };
        assert_eq!(entry(&normal_entry(user.encode_to_vec())), Translated::Nothing);
        let sync = RequestV2 { method: "SYNC".into(), path: String::new(), val: String::new() };
        assert_eq!(entry(&normal_entry(sync.encode_to_vec())), Translated::Nothing);
    }

    #[test]
    fn unknown_requests_are_rejected() {
        // Field 1400: unknown.
        assert!(
            matches!(entry(&normal_entry(vec![0xc2, 0x57, 0x00])), Translated::Unknown(why) if why.contains("1400"))
        );
        assert!(matches!(entry(&Entry { kind: 2, ..normal_entry(Vec::new()) }), Translated::Unknown(_)));
    }

    #[test]
    fn metadata_of_later_releases_is_ignored() {
        let version = |ver: &str| {
            let set = messages::ClusterVersionSet { ver: ver.into() };
            let request = InternalRequest { cluster_version_set: Some(set), ..Default::default() };
            entry(&normal_entry(request.encode_to_vec()))
        };
        assert_eq!(version("3.5.0"), Translated::Apply(Command::ClusterVersion("3.5.0".into())));
        assert_eq!(version("3.6.0"), Translated::Nothing);
        assert_eq!(version("3.7.0"), Translated::Nothing);
        // Field 1302: start of a downgrade to 3.6.0; field 9900; field 100 with the requesting member's id (3.7).
        for bytes in [&b"\xb2\x51\x09\x08\x01\x12\x053.6.0"[..], b"\xe2\xea\x04\x00", b"\xa2\x06\x04\x08\x01\x20\x07"] {
            assert_eq!(entry(&normal_entry(bytes.to_vec())), Translated::Nothing, "{bytes:?}");
        }
    }

    #[test]
    fn puts_and_deletes_are_translated() {
        let put = messages::Put { key: "k".into(), value: "v".into(), lease: 5, ..Default::default() };
        let request = InternalRequest { put: Some(put), ..Default::default() };
        let Translated::Apply(Command::Put(put)) = entry(&normal_entry(request.encode_to_vec())) else {
            panic!("a put")
        };
        assert_eq!((&put.key[..], &put.value[..], put.lease), (&b"k"[..], &b"v"[..], LeaseId(5)));
        let delete = messages::DeleteRange { key: "a".into(), range_end: "\0".into(), prev_kv: false };
        let request = InternalRequest { delete_range: Some(delete), ..Default::default() };
        let Translated::Apply(Command::DeleteRange(delete)) = entry(&normal_entry(request.encode_to_vec())) else {
            panic!("a delete")
        };
        assert_eq!(delete.keys, KeyRange::From("a".into()));
    }
}
