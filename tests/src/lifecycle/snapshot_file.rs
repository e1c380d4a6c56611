//! Reads the live keys and the users of an etcd snapshot file (`docs/dev/format/snapshot.md`).

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use eyrie_api::mvccpb::KeyValue;
use prost::Message;

use super::model::Keys;

const PAGE_LEN: usize = 4096;
const PAGE_HEADER_LEN: usize = 16;
const ELEMENT_LEN: usize = 16;
const BUCKET_HEADER_LEN: usize = 16;
const BRANCH: usize = 1;
/// Length of the row key of a revision; that of a deletion has one more byte.
const REVISION_LEN: usize = 17;

type Rows<'a> = Vec<(&'a [u8], &'a [u8])>;

/// What a store contains.
#[derive(Default)]
pub(super) struct StoreContent {
    pub(super) keys: Keys,
    pub(super) users: BTreeSet<String>,
    pub(super) needs_login: bool,
}

pub(super) fn read(file: &[u8]) -> Result<StoreContent> {
    let root = number(file, PAGE_HEADER_LEN + 16, 8)?;
    let buckets = rows(file, page(file, root)?)?;
    let bucket = |name: &str| {
        let (_, value) = buckets.iter().find(|(key, _)| *key == name.as_bytes()).context("a bucket is missing")?;
        match number(value, 0, 8)? {
            0 => rows(file, &value[BUCKET_HEADER_LEN..]),
            root => rows(file, page(file, root)?),
        }
    };

    let mut content = StoreContent::default();
    for (revision, record) in bucket("key")? {
        let record = KeyValue::decode(record)?;
        let key = String::from_utf8(record.key.to_vec())?;
        if revision.len() > REVISION_LEN {
            content.keys.remove(&key);
        } else if !key.is_empty() {
            content.keys.insert(key, record.value.to_vec());
        }
    }

    content.users = bucket("authUsers")?.iter().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect();
    content.needs_login = bucket("auth")?.iter().any(|(key, value)| *key == b"authEnabled" && *value == [1]);
    Ok(content)
}

/// The rows of the tree that begins with this page.
fn rows<'a>(file: &'a [u8], root: &'a [u8]) -> Result<Rows<'a>> {
    let mut all = Rows::new();
    for index in 0..number(root, 10, 2)? {
        let element = root.get(PAGE_HEADER_LEN + index * ELEMENT_LEN..).context("an element is outside the file")?;
        if number(root, 8, 2)? == BRANCH {
            all.extend(rows(file, page(file, number(element, 8, 8)?)?)?);
            continue;
        }
        let start = number(element, 4, 4)?;
        let key_len = number(element, 8, 4)?;
        let row = element.get(start..start + key_len + number(element, 12, 4)?);
        all.push(row.context("a row is outside the file")?.split_at(key_len));
    }
    Ok(all)
}

fn page(file: &[u8], id: usize) -> Result<&[u8]> {
    file.get(id * PAGE_LEN..).context("a page is outside the file")
}

fn number(bytes: &[u8], at: usize, len: usize) -> Result<usize> {
    let bytes = bytes.get(at..at + len).context("a number is outside the file")?;
    Ok(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}
