//! The mock follows `ReadNextBatchAdv` and `GetLastEntryID` of the staged storage in Woodpecker v0.1.33.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_test_support::assert_says;
use prost::Message as _;

use super::super::format::{Footer, Placement, encode_block};
use super::super::members::{Member, MembersRequest, MembersResponse};
use super::super::servers::{
    END_OF_SEGMENT, Entry, LastEntryRequest, LastEntryResponse, NO_ENTRY, ReadRequest, ReadResponse, ReadResult, Status,
};
use super::*;
use crate::ErrorKind;
use crate::message::Envelope;

const LOG: u64 = 7;
const ALL: [&str; 3] = ["a", "b", "c"];

/// A segment on one server. Each entry is a block.
#[derive(Clone, Copy)]
struct File {
    stored: i64,
    confirmed: i64,
    has_footer: bool,
}

#[derive(Default)]
struct State {
    files: BTreeMap<(String, i64), File>,
    stopped: BTreeSet<String>,
    /// The members beside [`ALL`].
    added: Vec<&'static str>,
    /// The most blocks that a request had to pass before its first entry.
    longest_search: i64,
}

#[derive(Clone)]
struct Service {
    state: Arc<Mutex<State>>,
    bucket: Bucket,
}

fn status(code: i32) -> Option<Status> {
    Some(Status { reason: String::new(), code })
}

fn envelope(segment: i64, entry: i64) -> Vec<u8> {
    Envelope { payload: format!("{segment}/{entry}").into(), properties: BTreeMap::new() }.encode_to_vec()
}

fn at(segment: i64, entry: i64) -> Position {
    Position { segment, entry }
}

/// The keys of segments, each with its number, state and last entry.
fn keys(all: &[(i64, WoodpeckerState, i64)]) -> Segments {
    let servers = ALL.map(str::to_owned).to_vec();
    let describe =
        |state, last_entry| WoodpeckerSegment { state, last_entry, servers: servers.clone(), read_quorum: 2 };
    all.iter().map(|(number, state, last_entry)| (*number, describe(*state, *last_entry))).collect()
}

fn current(segments: &Segments) -> Channel {
    Channel { segments: Arc::new(segments.clone()), ..Channel::new("dml_0".into(), Some(LOG)) }
}

fn archived(segments: &Segments, known: &[String]) -> Channel {
    Channel { later_servers: Some(known.to_vec()), ..current(segments) }
}

fn one_active() -> Segments {
    keys(&[(0, WoodpeckerState::Active, -1)])
}

fn contents(batch: &Batch) -> String {
    let payloads: Vec<_> = batch.messages.iter().map(|message| String::from_utf8_lossy(&message.payload)).collect();
    payloads.join(" ")
}

impl Service {
    fn new(bucket: &str) -> Self {
        Self { state: Arc::default(), bucket: Bucket::at(&format!("memory:{bucket}/files/wp")).unwrap() }
    }

    fn reader(&self) -> ServiceReader {
        ServiceReader::with_store(&self.bucket, Box::new(self.clone()))
    }

    fn put(&self, servers: &[&str], segment: i64, file: File) {
        let files = servers.iter().map(|server| (((*server).to_owned(), segment), file));
        self.state.lock().unwrap().files.extend(files);
    }

    fn write(&self, servers: &[&str], segment: i64, last: i64) {
        self.put(servers, segment, File { stored: last, confirmed: last, has_footer: false });
    }

    fn stop(&self, server: &str) {
        self.state.lock().unwrap().stopped.insert(server.to_owned());
    }

    async fn seal(&self, segment: i64, last: i64) {
        let format = eyrie_milvus_formats::wal::WoodpeckerFormat::V6;
        let entries: Vec<_> = (0..=last).map(|entry| envelope(segment, entry)).collect();
        let (index, block) = encode_block(format, 0, 0, &entries).unwrap();
        let footer = Footer { is_compacted: true, blocks: vec![index] }.encode(format, Placement::Objects).unwrap();
        self.bucket.put(&format!("{LOG}/{segment}/m_0.blk"), block).await.unwrap();
        self.bucket.put(&format!("{LOG}/{segment}/footer.blk"), footer).await.unwrap();
    }

    fn find(&self, server: &str, segment: i64) -> Result<Option<File>> {
        let state = self.state.lock().unwrap();
        if state.stopped.contains(server) {
            return Err(Error::unavailable("connection refused"));
        }
        Ok(state.files.get(&(server.to_owned(), segment)).copied())
    }
}

#[async_trait]
impl LogStore for Service {
    async fn read(&mut self, server: &str, request: ReadRequest) -> Result<ReadResponse> {
        let named = BucketUrl::Memory { bucket: request.bucket.clone(), prefix: request.root.clone() };
        assert_eq!(named.to_string(), self.bucket.to_string());
        let refuse = |code| Ok(ReadResponse { status: status(code), result: None });
        let Some(file) = self.find(server, request.segment)? else { return refuse(NO_ENTRY) };

        let start: Option<i64> = request.state.map(|state| std::str::from_utf8(&state).unwrap().parse().unwrap());
        let mut state = self.state.lock().unwrap();
        state.longest_search = state.longest_search.max(request.first_entry - start.unwrap_or(0));

        let readable = if file.has_footer && start.is_none() { file.stored } else { file.confirmed };
        let first = request.first_entry.max(start.unwrap_or(0));
        let last = readable.min(first + request.max_entries - 1);
        if last < first {
            return refuse(if file.has_footer { END_OF_SEGMENT } else { NO_ENTRY });
        }
        let entry = |number| Entry { number, envelope: envelope(request.segment, number).into() };
        let result = ReadResult { entries: (first..=last).map(entry).collect(), state: Some(last.to_string().into()) };
        Ok(ReadResponse { status: status(0), result: Some(result) })
    }

    async fn read_last_entry(&mut self, server: &str, request: LastEntryRequest) -> Result<LastEntryResponse> {
        Ok(match self.find(server, request.segment)?.filter(|_| request.log_id == LOG) {
            Some(file) => LastEntryResponse { status: status(0), last_entry: file.stored },
            None => LastEntryResponse { status: status(NO_ENTRY), last_entry: 0 },
        })
    }

    async fn list_members(&mut self, server: &str, _: MembersRequest) -> Result<MembersResponse> {
        self.find(server, 0)?;
        let state = self.state.lock().unwrap();
        let all = ALL.iter().chain(&state.added).filter(|name| !state.stopped.contains(**name));
        let members = all.map(|name| Member { address: (*name).to_owned() }).collect();
        Ok(MembersResponse { status: status(0), members })
    }
}

#[tokio::test]
async fn a_log_is_read_from_the_bucket_and_from_the_servers_up_to_the_last_acknowledged_entry() {
    use WoodpeckerState::{Active, Completed, Sealed};
    let service = Service::new("whole-log");
    service.seal(3, 1).await;
    service.put(&ALL, 5, File { stored: 1, confirmed: -1, has_footer: true });
    service.put(&ALL, 6, File { stored: 2, confirmed: 1, has_footer: false });
    let keys = keys(&[(3, Sealed, 1), (4, Sealed, -1), (5, Completed, 1), (6, Active, -1)]);

    let batch = service.reader().read(LOG, &current(&keys), at(0, 0), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "3/0 3/1 5/0 5/1 6/0 6/1");
    assert!(batch.is_at_end);
    assert_eq!(batch.messages[3].id, at(5, 1).id());
}

#[tokio::test]
async fn one_server_that_is_behind_or_stopped_hides_nothing_and_two_stopped_ones_prove_nothing() {
    let service = Service::new("quorum");
    service.write(&["a"], 0, 1);
    service.write(&["b", "c"], 0, 3);
    service.stop("b");
    let mut reader = service.reader();

    let batch = reader.read(LOG, &current(&one_active()), at(0, 1), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "0/1 0/2 0/3");
    assert!(batch.is_at_end);

    service.stop("c");
    let failure = reader.read(LOG, &current(&one_active()), at(0, 1), usize::MAX).await.unwrap_err();
    assert_eq!(failure.kind, ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_follower_makes_no_server_search_its_whole_segment() {
    let service = Service::new("bookmarks");
    let mut reader = service.reader();
    for last in (5..500).step_by(5) {
        service.write(&ALL, 0, last);
        let batch = reader.read(LOG, &current(&one_active()), at(0, last - 5), usize::MAX).await.unwrap();
        assert_eq!(batch.messages.len(), 6);
    }
    assert!(service.state.lock().unwrap().longest_search <= 5);
}

#[tokio::test]
async fn old_keys_lead_to_the_entries_and_segments_that_followed_them() {
    let service = Service::new("old-keys");
    service.put(&ALL, 0, File { stored: 2, confirmed: 1, has_footer: true });
    service.seal(1, 0).await;
    service.write(&ALL, 2, 0);

    let batch = service.reader().read(LOG, &current(&one_active()), at(0, 1), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "0/1 0/2 1/0 2/0");
}

#[tokio::test]
async fn restarted_servers_are_neither_a_loss_nor_the_end_unless_they_have_nothing_newer() {
    let service = Service::new("restarted");
    service.put(&ALL, 0, File { stored: 4, confirmed: -1, has_footer: false });
    let mut reader = service.reader();

    for (entry, is_last) in [(3, false), (4, true), (4, true)] {
        let failure = reader.read(LOG, &current(&one_active()), at(0, entry), 0).await.unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Withheld);
        assert_eq!(reader.ends_with(LOG, at(0, entry)), is_last, "{entry}");
    }
}

#[tokio::test]
async fn only_all_servers_show_that_a_message_is_lost() {
    let service = Service::new("emptied");
    let batch = service.reader().read(LOG, &current(&one_active()), at(0, 4), 0).await.unwrap();
    assert!(batch.messages.is_empty() && batch.is_at_end);

    service.stop("c");
    assert!(service.reader().read(LOG, &current(&one_active()), at(0, 4), 0).await.is_err());
}

#[tokio::test]
async fn a_sealed_segment_that_the_bucket_has_lost_is_a_gap() {
    let service = Service::new("lost-bucket");
    service.put(&ALL, 0, File { stored: 1, confirmed: 1, has_footer: true });
    service.write(&ALL, 1, 0);
    let keys = keys(&[(0, WoodpeckerState::Sealed, 1), (1, WoodpeckerState::Active, -1)]);

    assert_eq!(contents(&service.reader().read(LOG, &current(&keys), at(0, 1), usize::MAX).await.unwrap()), "1/0");
}

#[tokio::test]
async fn a_rebuilt_log_is_read_without_any_server() {
    let service = Service::new("rebuilt");
    service.seal(1, 1).await;
    ALL.into_iter().for_each(|server| service.stop(server));
    let keys = keys(&[(1, WoodpeckerState::Sealed, 1)]);

    let batch = service.reader().read(LOG, &current(&keys), at(0, 0), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "1/0 1/1");
    assert!(batch.is_at_end);
}

#[tokio::test]
async fn a_log_that_only_one_server_still_has_is_found() {
    let service = Service::new("used-ids");
    service.write(&["c"], 2, 0);
    service.stop("a");
    let mut servers = Servers::new(Box::new(service.clone()), &service.bucket);

    let addresses = ALL.map(str::to_owned);
    assert!(servers.has_any_log(&addresses, &[LOG - 1, LOG]).await);
    assert!(!servers.has_any_log(&addresses, &[LOG + 1]).await);
}

#[tokio::test]
async fn with_archived_keys_only_a_quorum_shows_that_no_segment_follows() {
    let service = Service::new("unseen-segment");
    service.seal(1, 1).await;
    let keys = keys(&[(1, WoodpeckerState::Sealed, 1)]);
    let mut reader = service.reader();
    let known = ALL.map(str::to_owned);

    service.stop("b");
    assert!(reader.read(LOG, &archived(&keys, &known), at(1, 0), usize::MAX).await.unwrap().is_at_end);

    service.write(&["b", "c"], 2, 0);
    for server in ["c", "a"] {
        service.stop(server);
        assert!(!reader.read(LOG, &archived(&keys, &known), at(1, 0), usize::MAX).await.unwrap().is_at_end, "{server}");
        let failure = reader.read(LOG, &archived(&keys, &known), at(1, 1), usize::MAX).await.unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Unavailable, "{server}");
    }
}

#[tokio::test]
async fn a_restarted_server_hides_no_entry_that_another_one_returns() {
    let service = Service::new("one-restarted");
    service.write(&["a"], 0, 1);
    service.put(&["b"], 0, File { stored: 3, confirmed: -1, has_footer: false });
    service.write(&["c"], 0, 3);

    let batch = service.reader().read(LOG, &current(&one_active()), at(0, 1), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "0/1 0/2 0/3");
    assert!(batch.is_at_end);
}

#[tokio::test]
async fn restarted_servers_show_the_end_only_if_they_have_stored_nothing_after_it() {
    for (stored, expected) in [(1, Ok(true)), (2, Err(ErrorKind::Withheld))] {
        let service = Service::new("two-restarted");
        service.write(&ALL, 0, 1);
        let mut reader = service.reader();
        assert!(reader.read(LOG, &current(&one_active()), at(0, 1), usize::MAX).await.unwrap().is_at_end);

        service.put(&["b", "c"], 0, File { stored, confirmed: -1, has_footer: false });
        let read = reader.read(LOG, &current(&one_active()), at(0, 1), usize::MAX).await;
        assert_eq!(read.map(|batch| batch.is_at_end).map_err(|error| error.kind), expected);
    }
}

#[tokio::test]
async fn a_log_whose_archived_keys_name_no_server_is_found_through_a_seed() {
    let service = Service::new("no-keys");
    service.write(&["b", "c"], 0, 1);
    let none = Segments::new();
    let seeds = ["a".to_owned()];

    let batch = service.reader().read(LOG, &archived(&none, &seeds), at(0, 0), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "0/0 0/1");
    assert!(batch.is_at_end);

    let failure = service.reader().read(LOG, &archived(&none, &[]), at(0, 0), usize::MAX).await.unwrap_err();
    assert_says!(failure.cause, "servers_are_unknown");
}

#[tokio::test]
async fn a_later_segment_is_found_on_servers_that_no_key_names() {
    let service = Service::new("six-servers");
    service.state.lock().unwrap().added = vec!["d", "e", "f"];
    service.put(&ALL, 0, File { stored: 1, confirmed: 1, has_footer: true });
    service.write(&["d", "e", "f"], 1, 1);
    service.stop("a");
    let keys = one_active();
    let known = ALL.map(str::to_owned);

    let batch = service.reader().read(LOG, &archived(&keys, &known), at(0, 1), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "0/1 1/0 1/1");
    assert!(batch.is_at_end);

    // these two may have a further segment
    service.stop("b");
    let failure = service.reader().read(LOG, &archived(&keys, &known), at(1, 1), usize::MAX).await.unwrap_err();
    assert_eq!(failure.kind, ErrorKind::Unavailable);
}

#[tokio::test]
async fn neither_an_unfinished_nor_a_missing_segment_is_taken_for_the_end_of_an_archived_log() {
    let service = Service::new("unfinished");
    for segment in [0, 1, 3] {
        service.write(&ALL, segment, 1);
    }
    let keys = one_active();
    let known = ALL.map(str::to_owned);
    let mut reader = service.reader();

    let before_gap = reader.read(LOG, &archived(&keys, &known), at(0, 1), usize::MAX).await.unwrap();
    assert_eq!(contents(&before_gap), "0/1 1/0 1/1");
    assert!(!before_gap.is_at_end);

    let after_gap = reader.read(LOG, &archived(&keys, &known), at(1, 1), usize::MAX).await.unwrap();
    assert_eq!(contents(&after_gap), "3/0 3/1");
    assert!(after_gap.is_at_end);
}

#[tokio::test]
async fn a_rescue_reads_a_sealed_segment_from_the_servers_if_the_bucket_has_lost_it() {
    let service = Service::new("rescued-from-servers");
    service.put(&ALL, 0, File { stored: 1, confirmed: 1, has_footer: true });
    service.write(&ALL, 1, 0);
    let keys = keys(&[(0, WoodpeckerState::Sealed, 1)]);
    let known = ALL.map(str::to_owned);

    let batch = service.reader().read(LOG, &archived(&keys, &known), at(0, 1), usize::MAX).await.unwrap();
    assert_eq!(contents(&batch), "0/1 1/0");
}
