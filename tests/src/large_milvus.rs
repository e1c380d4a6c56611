//! The keys and the bucket of a Milvus with millions of objects. The objects are computed, so they need no disk.
//!
//! An S3 server has two buckets: `milvus` with all objects, and `restored`, which accepts only their right contents.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use anyhow::Result;
use eyrie_api::pb;
use eyrie_test_support::milvus_keys::{FLUSHED, SegmentPath, collection, encode_log, encode_logs, name_shard};

use crate::caller::{Caller, put_op};
use crate::store::Store;

/// IDs have as many digits as those of a real Milvus, so the names of the objects sort like their numbers.
const FIRST_ID: u64 = 450_000_000_000_000_000;
const FIRST_FIELD: u64 = 100;
const LOGS_PER_FIELD: u64 = 5;
const FIELDS: u64 = 10;
const LOGS_PER_SEGMENT: u64 = LOGS_PER_FIELD * FIELDS;
const SEGMENTS_PER_COLLECTION: u64 = 5000;
const OBJECT_LEN: usize = 100;
/// Their keys fit into one transaction.
const SEGMENTS_AT_ONCE: u64 = 10;
const LISTING_LEN: usize = 1000;

/// The server. It runs until the process ends.
pub struct LargeMilvus {
    /// The URL of the S3 server.
    pub endpoint: String,
    /// For each object, whether the bucket `restored` has it.
    restored: Arc<[AtomicBool]>,
    requests: Arc<AtomicU64>,
}

struct Request {
    method: String,
    bucket: String,
    key: String,
    query: HashMap<String, String>,
    body: Vec<u8>,
}

impl LargeMilvus {
    /// Writes the keys of about this many objects to the store, and starts the server. The objects of the last
    /// segment have no keys until [`LargeMilvus::flush`].
    pub fn start(store: &Store, objects: u64) -> Result<Self> {
        let segments = objects.div_ceil(LOGS_PER_SEGMENT);
        let caller = store.caller()?;
        caller.put("by-dev/meta/session/version", b"2.6.22")?;
        for first in (0..segments - 1).step_by(SEGMENTS_AT_ONCE as usize) {
            put_segments(&caller, first..(segments - 1).min(first + SEGMENTS_AT_ONCE))?;
        }

        // as in the store of a real Milvus; the hash of a compacted snapshot takes more work
        let revision = caller.status()?.header.map_or(0, |header| header.revision);
        let compaction = pb::CompactionRequest { revision, physical: false };
        caller.call(|channel| async { pb::kv_client::KvClient::new(channel).compact(compaction).await })?;

        let restored: Arc<[AtomicBool]> = (0..segments * LOGS_PER_SEGMENT).map(|_| AtomicBool::new(false)).collect();
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let requests = Arc::<AtomicU64>::default();
        let milvus = Self { endpoint, restored: restored.clone(), requests: requests.clone() };
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let restored = restored.clone();
                let requests = requests.clone();
                std::thread::spawn(move || serve(&connection, &restored, &requests));
            }
        });
        Ok(milvus)
    }

    /// Writes the keys of the last segment.
    pub fn flush(&self, store: &Store) -> Result<()> {
        let segments = self.objects() as u64 / LOGS_PER_SEGMENT;
        put_segments(&store.caller()?, segments - 1..segments)
    }

    /// The number of requests to both buckets so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    /// The number of objects.
    pub fn objects(&self) -> usize {
        self.restored.len()
    }

    /// The number of objects that were restored with their content.
    pub fn restored(&self) -> usize {
        self.restored.iter().filter(|is_there| is_there.load(Relaxed)).count()
    }
}

fn put_segments(caller: &Caller, segments: Range<u64>) -> Result<()> {
    let pairs = segments.flat_map(keys_of);
    let success = pairs.map(|(key, value)| put_op(&format!("by-dev/meta/{key}"), &value)).collect();
    caller.txn(pb::TxnRequest { success, ..Default::default() }).map(drop)
}

/// The IDs of the segment with this number.
fn path_of(segment: u64) -> SegmentPath {
    let collection = FIRST_ID + 2 * (segment / SEGMENTS_PER_COLLECTION);
    SegmentPath { collection, partition: collection + 1, segment: FIRST_ID + 1_000_000 + segment }
}

fn keys_of(segment: u64) -> Vec<(String, Vec<u8>)> {
    let path = path_of(segment);
    let mut pairs = Vec::new();
    if segment.is_multiple_of(SEGMENTS_PER_COLLECTION) {
        pairs.push(collection(path.collection, &format!("birds{}", segment / SEGMENTS_PER_COLLECTION)));
    }

    pairs.push((path.info_key(), path.encode_info(&name_shard(path.collection), 50, FLUSHED).0));
    for field in 0..FIELDS {
        let first = FIRST_ID + segment * LOGS_PER_SEGMENT + field * LOGS_PER_FIELD;
        let logs = encode_logs(FIRST_FIELD + field, (first..first + LOGS_PER_FIELD).map(encode_log));
        pairs.push((path.logs_key(FIRST_FIELD + field), logs));
    }
    pairs
}

fn name_of(number: usize) -> String {
    let number = number as u64;
    let field = FIRST_FIELD + number % LOGS_PER_SEGMENT / LOGS_PER_FIELD;
    format!("files/{}", path_of(number / LOGS_PER_SEGMENT).log_name(field, FIRST_ID + number))
}

fn number_of(name: &str) -> Option<usize> {
    let number = name.rsplit('/').next()?.parse::<u64>().ok()?.checked_sub(FIRST_ID)?;
    usize::try_from(number).ok().filter(|number| name_of(*number) == name)
}

fn content_of(number: usize) -> Vec<u8> {
    format!("{number:0OBJECT_LEN$}").into_bytes()
}

fn serve(mut connection: &TcpStream, restored: &[AtomicBool], requests: &AtomicU64) -> io::Result<()> {
    connection.set_nodelay(true)?;
    let mut reader = BufReader::new(connection);
    while let Some(request) = read_request(&mut reader)? {
        requests.fetch_add(1, Relaxed);
        let (status, body) = respond(&request, restored);
        let headers = "ETag: \"e\"\r\nLast-Modified: Mon, 01 Jan 2024 00:00:00 GMT";
        let mut response =
            format!("HTTP/1.1 {status}\r\n{headers}\r\nContent-Length: {}\r\n\r\n", body.len()).into_bytes();
        if request.method != "HEAD" {
            response.extend(body);
        }
        connection.write_all(&response)?;
    }
    Ok(())
}

fn read_request(reader: &mut BufReader<&TcpStream>) -> io::Result<Option<Request>> {
    let head = reader.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head: Vec<String> = head.collect::<io::Result<_>>()?;
    let Some((method, target)) = head.first().and_then(|line| line.strip_suffix(" HTTP/1.1")?.split_once(" /")) else {
        return Ok(None);
    };
    let len = head.iter().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; len.unwrap_or(0)];
    reader.read_exact(&mut body)?;

    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let query = pairs.map(|(name, value)| (name.to_owned(), value.replace("%2F", "/"))).collect();
    Ok(Some(Request { method: method.into(), bucket: bucket.into(), key: key.into(), query, body }))
}

fn respond(request: &Request, restored: &[AtomicBool]) -> (&'static str, Vec<u8>) {
    let exists =
        |number: &usize| restored.get(*number).is_some_and(|flag| request.bucket == "milvus" || flag.load(Relaxed));
    let error = |status, code: &str| (status, format!("<Error><Code>{code}</Code></Error>").into_bytes());
    let number = number_of(&request.key).filter(|number| *number < restored.len());

    match (request.method.as_str(), number) {
        ("GET", _) if request.query.contains_key("list-type") => {
            let from = request.query.get("continuation-token").and_then(|token| token.parse().ok()).unwrap_or(0);
            ("200 OK", list(&request.query, (from..restored.len()).filter(exists)).into_bytes())
        }
        (_, _) if request.key.is_empty() => ("200 OK", Vec::new()),
        ("GET" | "HEAD", Some(number)) if exists(&number) => ("200 OK", content_of(number)),
        ("GET" | "HEAD", _) => error("404 Not Found", "NoSuchKey"),
        ("PUT", Some(number)) if request.bucket == "restored" && request.body == content_of(number) => {
            restored[number].store(true, Relaxed);
            ("200 OK", Vec::new())
        }
        _ => error("403 Forbidden", "AccessDenied"),
    }
}

/// A page of a listing. Folders are not listed.
fn list(query: &HashMap<String, String>, numbers: impl Iterator<Item = usize>) -> String {
    let prefix = query.get("prefix").map_or("", String::as_str);
    let named = numbers.take_while(|_| !query.contains_key("delimiter")).map(|number| (number, name_of(number)));
    let mut named =
        named.skip_while(|(_, name)| name.as_str() < prefix).take_while(|(_, name)| name.starts_with(prefix));

    let mut page = String::from("<ListBucketResult>");
    for (_, name) in named.by_ref().take(LISTING_LEN) {
        let time = "<LastModified>2024-01-01T00:00:00.000Z</LastModified>";
        page += &format!("<Contents><Key>{name}</Key>{time}<Size>{OBJECT_LEN}</Size></Contents>");
    }
    page += &match named.next() {
        Some((next, _)) => {
            format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{next}</NextContinuationToken>")
        }
        None => "<IsTruncated>false</IsTruncated>".into(),
    };
    page + "</ListBucketResult>"
}
