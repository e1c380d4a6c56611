//! No field of a request is ignored. The fields come from the API's definitions, so a new one is checked too.

use std::collections::BTreeSet;
use std::path::Path;

use eyrie_api::pb;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};

use crate::convert;

#[test]
fn every_field_of_a_key_request_changes_the_command() {
    // `serializable` decides about the wait for the leader, before the range is read.
    assert_eq!(ignored_fields("RangeRequest", |request| convert::range(request).ok()), ["serializable"]);
    assert!(ignored_fields("PutRequest", |request| convert::put(request).ok()).is_empty());
    assert!(ignored_fields("DeleteRangeRequest", |request| convert::delete_range(request).ok()).is_empty());

    // As in etcd, only the value that `target` names counts, which is `version` by default.
    let compare = |compare| convert::txn(pb::TxnRequest { compare: vec![compare], ..Default::default() }, 1).ok();
    assert_eq!(ignored_fields("Compare", compare), ["create_revision", "mod_revision", "value", "lease"]);
}

#[test]
fn the_services_name_every_field_of_every_request() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut words = BTreeSet::new();
    for path in ["convert.rs", "grpc", "watch"] {
        collect_words(&source.join(path), &mut words);
    }

    let mut messages: Vec<MessageDescriptor> = pool()
        .services()
        .flat_map(|service| service.methods().map(|method| method.input()).collect::<Vec<_>>())
        .collect();
    let mut seen = BTreeSet::new();
    while let Some(message) = messages.pop() {
        for field in message.fields().filter(|field| seen.insert(field.full_name().to_owned())) {
            assert!(words.contains(&normalize(field.name())), "no service reads {}", field.full_name());
            messages.extend(field.kind().as_message().cloned());
        }
    }
    assert!(seen.len() > 100, "only {} fields", seen.len());
}

fn pool() -> DescriptorPool {
    DescriptorPool::decode(eyrie_api::DESCRIPTORS).unwrap()
}

/// The fields of a message with a key whose value makes no difference to `convert`.
fn ignored_fields<M: prost::Message + Default, C: PartialEq>(
    name: &str,
    convert: impl Fn(M) -> Option<C>,
) -> Vec<String> {
    let descriptor = pool().get_message_by_name(&format!("etcdserverpb.{name}")).unwrap();
    let mut plain = DynamicMessage::new(descriptor.clone());
    plain.set_field_by_name("key", Value::Bytes("a".into()));
    let convert = |message: &DynamicMessage| convert(message.transcode_to().unwrap()).expect("a valid request");

    let ignored = descriptor.fields().filter(|field| {
        let value = match field.kind() {
            Kind::Bool => Value::Bool(true),
            Kind::Int64 => Value::I64(7),
            Kind::Bytes => Value::Bytes("b".into()),
            Kind::Enum(_) => Value::EnumNumber(1),
            other => panic!("add a value of type {other:?} for {}", field.full_name()),
        };
        let mut changed = plain.clone();
        changed.set_field(field, value);
        convert(&changed) == convert(&plain)
    });
    ignored.map(|field| field.name().to_owned()).collect()
}

/// Adds the identifiers of a file or folder, without comments and tests.
fn collect_words(path: &Path, words: &mut BTreeSet<String>) {
    if path.is_dir() {
        return path.read_dir().unwrap().for_each(|entry| collect_words(&entry.unwrap().path(), words));
    }
    if path.to_string_lossy().ends_with("tests.rs") {
        return;
    }

    let text = std::fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    for line in code.lines().filter_map(|line| line.split("//").next()) {
        words.extend(line.split(|letter: char| !letter.is_alphanumeric() && letter != '_').map(normalize));
    }
}

/// Makes `hashedPassword`, `hashed_password` and `HashedPassword` equal.
fn normalize(name: &str) -> String {
    name.replace('_', "").to_lowercase()
}
