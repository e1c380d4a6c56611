//! Keys at a point in time, and their changes.

use std::collections::{BTreeMap, VecDeque};

use eyrie_archive::point_in_time::{parse_at, parse_until};
use eyrie_basics::hex;
use eyrie_milvus_formats::readable::{Format, Readable};
use eyrie_restore::history::{EntryContent, History, HistoryEntry, HistoryQuery, KeySelection};
use eyrie_text::printable;
use serde_json::{Value, json};

use super::{Call, Json, Problem, RouteResult};
use crate::limits::{KEYS_MAX, PAGE_LEN, VALUE_LEN_MAX};

/// Lists what follows a prefix up to the next slash; with `find`, the keys that contain it.
pub(super) async fn keys(call: Call) -> RouteResult {
    let prefix = bytes(&call, "prefix")?;
    let find = call.text("find");
    let mut sizes = BTreeMap::<Box<[u8]>, usize>::new();
    let mut is_partial = false;
    let moment = call.moment().await?;
    let read = moment
        .visit(&prefix, &mut |(key, value)| match value {
            _ if !contains(key, find) => {}
            Some(_) if sizes.len() >= KEYS_MAX && !sizes.contains_key(key) => is_partial = true,
            Some(value) => drop(sizes.insert(key.into(), value.len())),
            None => drop(sizes.remove(key)),
        })
        .await?;
    let mut entries = BTreeMap::<(&[u8], bool), (usize, usize)>::new();
    for (key, len) in &sizes {
        let slash = if find.is_empty() { key[prefix.len()..].iter().position(|byte| *byte == b'/') } else { None };
        let (count, bytes) =
            entries.entry((slash.map_or(key, |at| &key[..=prefix.len() + at]), slash.is_some())).or_default();
        (*count, *bytes) = (*count + 1, *bytes + len);
    }
    let mut selected = entries.into_iter().skip(call.offset()?);
    let page = selected.by_ref().take(PAGE_LEN).map(|((key, is_prefix), (count, bytes))| {
        json!({"key": name(key), "is_prefix": is_prefix, "count": count, "bytes": bytes})
    });
    Ok(Json(json!({
        "read": read,
        "prefix": name(&prefix),
        "count": sizes.len(),
        "partial": is_partial,
        "entries": page.collect::<Vec<_>>(),
        "more": selected.next().is_some(),
    })))
}

pub(super) async fn key(call: Call) -> RouteResult {
    let wanted = bytes(&call, "key")?;
    let mut found = None;
    if wanted.is_empty() {
        return Err(Problem::invalid("`key` or `key_hex` is required"));
    }
    let moment = call.moment().await?;
    let read = moment
        .visit(&wanted, &mut |(key, value)| {
            if key == wanted {
                found = value.map(<[u8]>::to_vec);
            }
        })
        .await?;
    Ok(Json(json!({"read": read, "key": name(&wanted), "value": found.map(|found| value(&wanted, &found))})))
}

/// The newest changes of a key, or of the keys with a prefix.
pub(super) async fn changes(call: Call) -> RouteResult {
    let keys = match bytes(&call, "key")? {
        key if key.is_empty() => KeySelection::Prefix(bytes(&call, "prefix")?.into()),
        key => KeySelection::Key(key.into()),
    };
    let since = call.parse("since", parse_at)?;
    let until = call.parse("until", parse_until)?;
    let query = HistoryQuery { since, until, timeline: call.timeline()?, keys: Some(keys), ..HistoryQuery::default() };
    let known = call.shared.archive.known().await;
    let catalog = known.required_catalog()?;
    let mut newest = VecDeque::new();
    let mut count = 0;
    let mut sink = |entry: HistoryEntry| {
        if !matches!(&entry.what, EntryContent::Key(change) if !contains(&change.key, call.text("find"))) {
            count += 1;
            newest.push_front(entry);
            newest.truncate(PAGE_LEN);
        }
    };
    History::new(call.shared.archive.reader(), query, catalog)?.advance(catalog, &mut sink).await?;
    let changes = newest.into_iter().map(|entry| {
        let (key, value, note) = match &entry.what {
            EntryContent::Key(change) => {
                (Some(name(&change.key)), change.value.as_ref().map(|new| value(&change.key, new)), None)
            }
            _ => (None, None, Some(entry.text)),
        };
        json!({"read": entry.at, "exact": entry.exact, "key": key, "value": value, "note": note})
    });
    Ok(Json(json!({"count": count, "changes": changes.collect::<Vec<_>>()})))
}

/// A parameter that is text, or hexadecimal under the name with `_hex`.
fn bytes(call: &Call, name: &str) -> Result<Vec<u8>, Problem> {
    let decode = |text: &str| {
        let bytes = (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok());
        bytes.collect::<Option<Vec<u8>>>().ok_or("it is not hexadecimal")
    };
    Ok(call.parse(&format!("{name}_hex"), decode)?.unwrap_or_else(|| call.text(name).into()))
}

fn contains(key: &[u8], part: &str) -> bool {
    part.is_empty() || key.windows(part.len()).any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
}

fn name(key: &[u8]) -> Value {
    json!({"text": printable(key), "hex": hex(key)})
}

fn value(key: &[u8], value: &[u8]) -> Value {
    let Readable { format, text } = Readable::without_secrets(key, value);
    let shown = if format == Format::Hidden { &[][..] } else { &value[..value.len().min(VALUE_LEN_MAX)] };
    let end = text.floor_char_boundary(2 * VALUE_LEN_MAX);
    let is_cut = end < text.len() || value.len() > VALUE_LEN_MAX;
    json!({"format": format, "text": text[..end], "hex": hex(shown), "bytes": value.len(), "cut": is_cut})
}
