//! The Milvus whose metadata is in the cluster: its size, its release and special features.

use eyrie_api::client::{Client, Repeat};
use eyrie_api::etcdserverpb::RangeRequest;
use eyrie_api::mvccpb::KeyValue;
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::{Catalog, Description, Layout, Roots};
use eyrie_text::{ArchiveFlags, command};

use super::collect::deadline;
use super::model::{Metadata, Milvus};

/// Prefixes of Milvus's metadata, in order, that are skipped. They have most of the keys and nothing that is reported
/// here: lists of logs and indexes, and earlier values.
const PASSED_OVER: [&str; 6] = [
    "datacoord-meta/binlog",
    "datacoord-meta/bm25log",
    "datacoord-meta/deltalog",
    "datacoord-meta/statslog",
    "segment-index",
    "snapshots",
];
/// With more keys, only the version is read, to limit the load on the cluster.
const KEYS_READ_MAX: i64 = 100_000;

/// Counts the live collections and segments below a root path. Dropped ones keep their keys for hours.
pub(super) async fn size(client: &Client, root: &str) -> Option<Milvus> {
    let meta = format!("{root}/meta");
    let mut pairs = Vec::new();
    for collections in ["root-coord/database/collection-info", "root-coord/collection"] {
        read(client, folder(&meta, collections), &mut pairs).await?;
    }

    let segments = folder(&meta, "datacoord-meta/s");
    let segment_keys = count(client, &segments).await?;
    let milvus = if segment_keys <= KEYS_READ_MAX {
        read(client, segments, &mut pairs).await?;
        count_live(root, &pairs)
    } else {
        Milvus {
            segments: segment_keys.unsigned_abs(),
            counts_dropped_segments: true,
            rows: None,
            ..count_live(root, &pairs)
        }
    };
    (milvus.collections > 0).then_some(milvus)
}

fn count_live(root: &str, pairs: &[KeyValue]) -> Milvus {
    let pairs = || pairs.iter().map(|kv| (&kv.key[..], &kv.value[..]));
    let mut census = Census::default();
    pairs().for_each(|(key, value)| census.put(key, value));

    let catalog = Catalog::read(&Roots::new(root), pairs());
    let segments = catalog.segments.iter();
    let live = segments.filter(|(path, segment)| segment.is_live() && census.name(path.collection).is_some());
    let rows: Vec<u64> = live.map(|(_, segment)| segment.visible_rows().unsigned_abs()).collect();
    let segments = rows.len() as u64;
    let rows = Some(rows.into_iter().fold(0, u64::saturating_add));
    Milvus { collections: census.count(), segments, counts_dropped_segments: false, rows }
}

/// Reads the metadata below a root path. `None` if there is no Milvus or the cluster does not respond in time.
pub(super) async fn metadata(client: &Client, root: &str) -> Option<Metadata> {
    let meta = format!("{root}/meta");
    let mut spans = spans(&meta);
    let mut keys = 0;
    for span in &spans {
        keys += count(client, span).await?;
    }
    let all = keys <= KEYS_READ_MAX;
    if !all {
        spans = vec![folder(&meta, "session")];
    }
    // Milvus's clock
    spans.push(folder(root, "kv/gid"));
    let mut pairs = Vec::new();
    for span in spans {
        read(client, span, &mut pairs).await?;
    }
    let mut metadata = describe(&pairs)?;
    if !all {
        metadata.notes = vec![format!(
            "this Milvus has {keys} keys, so only its version was read; `{show}` describes the rest",
            show = command!("show").on(ArchiveFlags::NONE)
        )];
    }
    Some(metadata)
}

/// Describes the first Milvus in these keys.
fn describe(pairs: &[KeyValue]) -> Option<Metadata> {
    let pairs = || pairs.iter().map(|kv| (&kv.key[..], &kv.value[..]));
    let layout = Layout::detect(pairs()).into_iter().next()?;
    let description = Description::of(&layout, &Catalog::read(&layout.roots, pairs()));
    let mut census = Census::default();
    pairs().for_each(|(key, value)| census.put(key, value));

    Some(Metadata {
        unflushed_ms: census.unflushed().into_iter().map(|(_, behind_ms)| behind_ms).collect(),
        version: description.version(),
        notes: description.notes(),
        root: description.root,
        refusal: layout.check().err(),
    })
}

/// A key range from the first key (inclusive) to the second (exclusive).
#[derive(Debug, Clone, PartialEq)]
struct Span(String, String);

/// All keys below a prefix.
fn folder(meta: &str, folder: &str) -> Span {
    Span(format!("{meta}/{folder}/"), format!("{meta}/{folder}0"))
}

/// The key ranges of the metadata without the skipped prefixes.
fn spans(meta: &str) -> Vec<Span> {
    let starts = std::iter::once(format!("{meta}/")).chain(PASSED_OVER.iter().map(|one| folder(meta, one).1));
    let ends = PASSED_OVER.iter().map(|one| folder(meta, one).0).chain([format!("{meta}0")]);
    starts.zip(ends).map(|(start, end)| Span(start, end)).collect()
}

async fn count(client: &Client, span: &Span) -> Option<i64> {
    let request = RangeRequest { count_only: true, ..request(span) };
    let reply = client.call(deadline(), Repeat::Read, request);
    reply.await.ok().map(|reply| reply.count)
}

async fn read(client: &Client, span: Span, into: &mut Vec<KeyValue>) -> Option<()> {
    let mut pairs = client.read_range(deadline(), request(&span));
    while let Some(kvs) = pairs.next().await.ok()? {
        into.extend(kvs);
    }
    Some(())
}

fn request(span: &Span) -> RangeRequest {
    let key = span.0.clone().into();
    let range_end = span.1.clone().into();
    RangeRequest { key, range_end, serializable: true, ..RangeRequest::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(all: &[(&'static str, &'static [u8])]) -> Vec<KeyValue> {
        let pair = |(key, value): &(&'static str, &'static [u8])| KeyValue {
            key: (*key).into(),
            value: (*value).into(),
            ..KeyValue::default()
        };
        all.iter().map(pair).collect()
    }

    /// Field 21 of a segment is its storage version; state 4 is flushed.
    const SEGMENT: (&str, &[u8]) = ("a/meta/datacoord-meta/s/1/2/3", b"\x08\x03\x30\x04\xa8\x01\x02");
    const DATABASE: (&str, &[u8]) = ("a/meta/root-coord/database/db-info/1", b"\x12\x01x");

    #[test]
    fn version_storage_and_unknown_keys_are_reported() {
        let version = ("a/meta/session/version", &b"3.0.1"[..]);
        let metadata = describe(&pairs(&[SEGMENT, DATABASE, version])).unwrap();
        assert_eq!((metadata.version.as_str(), metadata.root.as_str(), metadata.refusal), ("3.0.1", "a", None));
        assert_eq!(metadata.notes, ["storage version 2 (1 segment)"]);
        let metadata = describe(&pairs(&[("a/meta/datacoord-meta/next-task/7", b""), SEGMENT, DATABASE])).unwrap();
        assert!(metadata.refusal.unwrap().to_string().contains("next-task/7"));
        assert_eq!(describe(&pairs(&[("another/program", b"")])), None);
    }

    #[test]
    fn every_key_but_those_passed_over_is_in_one_span() {
        let spans = spans("a/meta");
        let holders = |key: &str| spans.iter().filter(|span| *span.0 <= *key && *key < *span.1).count();
        for key in [
            "a/meta/channelwatch/1/x",
            SEGMENT.0,
            DATABASE.0,
            "a/meta/session/version",
            "a/meta/datacoord-meta/snapshot/1/7",
        ] {
            assert_eq!(holders(key), 1, "{key}");
        }
        for key in [
            "a/meta/datacoord-meta/binlog/1/2/3/0",
            "a/meta/segment-index/1/2/3/4",
            "a/metadata/x",
            "a/kv/gid/timestamp",
        ] {
            assert_eq!(holders(key), 0, "{key}");
        }
        assert!(spans.iter().all(|span| span.0 < span.1), "{spans:?}");
    }
}
