//! The census of collections, and its rule for unflushed writes.

use eyrie_milvus_formats::catalog::CollectionState;
use eyrie_milvus_formats::census::{Census, IDLE_CHECKPOINT_AGE_MAX_MS};
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::value::TOMBSTONE;
use eyrie_milvus_formats::{Catalog, Layout, Roots};

use crate::common::Fixture;

const CREATED_MS: u64 = 1_800_000_000_000;
const BOOKS: CollectionId = CollectionId(100);
const BOOKS_KEY: &str = "by-dev/meta/root-coord/database/collection-info/1/100";
const GROWING: u32 = 2;
const SEALED: u32 = 3;
const FLUSHED: u32 = 4;

#[test]
fn census_agrees_with_the_catalog_in_any_order() {
    for fixture in Fixture::all() {
        let mut expected = Vec::new();
        for layout in Layout::detect(fixture.pairs()) {
            let catalog = Catalog::read(&layout.roots, fixture.pairs());
            for (id, collection) in &catalog.collections {
                let is_live = matches!(collection.state, CollectionState::Created | CollectionState::Creating);
                if is_live && !collection.name.is_empty() {
                    expected.push((*id, catalog.name_of(*id).trim_start_matches("default.").to_owned()));
                }
            }
        }
        expected.sort();
        assert!(!expected.is_empty(), "{}", fixture.name);

        let mut forward = Census::default();
        let mut backward = Census::default();
        fixture.pairs.iter().for_each(|(key, value)| forward.put(key, value));
        fixture.pairs.iter().rev().for_each(|(key, value)| backward.put(key, value));
        for census in [&forward, &backward] {
            let actual: Vec<_> = census.collections().map(|(id, name)| (id, name.to_owned())).collect();
            assert_eq!(actual, expected, "{}", fixture.name);
            assert_eq!(census.count(), expected.len() as u64);
        }
        assert_eq!(forward.unflushed(), backward.unflushed(), "{}", fixture.name);

        fixture.pairs.iter().for_each(|(key, _)| forward.delete(key));
        assert_eq!((forward.count(), forward.unflushed()), (0, vec![]));
    }
}

#[test]
fn dropped_collections_and_their_history_do_not_count() {
    let mut census = books();
    put(&mut census, "by-dev/meta/snapshots/root-coord/database/collection-info/1/100_ts7", "2:{1:\"books\"}");
    assert_eq!((census.count(), census.name(BOOKS), census.name(CollectionId(99))), (1, Some("books"), None));

    put(&mut census, BOOKS_KEY, "2:{1:\"books\"} 13:2");
    assert_eq!(census.count(), 0);

    let mut census = books();
    census.put(BOOKS_KEY.as_bytes(), &TOMBSTONE);
    assert_eq!((census.count(), census.name(BOOKS)), (0, None));
}

#[test]
fn a_replacement_never_changes_the_number_of_collections_in_service() {
    let mut census = books();
    let steps = [
        (101, "books_restoring_0123abcd"),
        (100, "books_replaced_20261122_120405"),
        (101, "books"),
        (102, "books_restoring_0123abcd"),
    ];
    for (id, name) in steps {
        put(
            &mut census,
            &format!("by-dev/meta/root-coord/database/collection-info/1/{id}"),
            &format!("2:{{1:\"{name}\"}}"),
        );
        assert_eq!(census.count_in_service(), 1, "{id} {name}");
    }

    put(&mut census, BOOKS_KEY, "2:{1:\"books_replaced_by_films\"}");
    assert_eq!((census.count(), census.count_in_service()), (3, 2));
}

#[test]
fn collection_that_moves_to_another_database_stays() {
    let mut census = books();
    put(&mut census, "by-dev/meta/root-coord/database/collection-info/7/100", "2:{1:\"books\"}");
    census.put(BOOKS_KEY.as_bytes(), &TOMBSTONE);
    put(&mut census, "by-dev/meta/root-coord/database/db-info/7", "2:\"library\" 3:7");
    assert_eq!(census.collections().collect::<Vec<_>>(), [(BOOKS, "library.books")]);
}

#[test]
fn idle_collection_is_unflushed_only_when_a_checkpoint_is_overdue() {
    let mut census = books();
    set_checkpoint(&mut census, 0, 1_000);
    set_checkpoint(&mut census, 1, 60_000);
    set_segment(&mut census, FLUSHED);
    set_clock(&mut census, "by-dev", 1_000 + IDLE_CHECKPOINT_AGE_MAX_MS);
    assert_eq!(census.unflushed(), []);

    set_clock(&mut census, "by-dev", 1_001 + IDLE_CHECKPOINT_AGE_MAX_MS);
    assert_eq!(census.unflushed(), [(BOOKS, IDLE_CHECKPOINT_AGE_MAX_MS + 1)]);
}

#[test]
fn open_segment_is_unflushed_since_the_oldest_checkpoint() {
    let mut census = books();
    set_checkpoint(&mut census, 0, 4_000);
    set_checkpoint(&mut census, 1, 1_000);
    set_clock(&mut census, "by-dev", 6_000);
    for state in [GROWING, SEALED] {
        set_segment(&mut census, state);
        assert_eq!(census.unflushed(), [(BOOKS, 5_000)]);
    }

    set_segment(&mut census, FLUSHED);
    assert_eq!(census.unflushed(), []);
}

#[test]
fn channel_without_a_checkpoint_is_unflushed_since_the_creation() {
    let mut census = books();
    set_checkpoint(&mut census, 0, 500_000);
    set_clock(&mut census, "by-dev", 500_000);
    assert_eq!(census.unflushed(), [(BOOKS, 500_000)]);
}

#[test]
fn each_instance_has_its_own_clock_and_the_longest_period_is_first() {
    let mut census = books();
    let created = HybridTs::from_unix_ms(CREATED_MS).0;
    put(&mut census, "by-dev/b/meta/root-coord/collection/200", &format!("2:{{1:\"films\"}} 3:{created} 7:\"v0\""));
    set_clock(&mut census, "by-dev/b", 900_000);
    assert_eq!(census.unflushed(), [(CollectionId(200), 900_000)]);

    set_clock(&mut census, "by-dev", 100_000);
    assert_eq!(census.unflushed(), [(CollectionId(200), 900_000), (BOOKS, 100_000)]);
}

#[test]
fn write_states_have_the_current_names_of_one_instance() {
    let mut census = books();
    put(&mut census, "copy/meta/root-coord/collection/100", "2:{1:\"books\"} 7:\"v0\"");
    set_checkpoint(&mut census, 0, 4_000);
    set_checkpoint(&mut census, 1, 1_000);
    let state = |census: &Census| {
        let [only] = census.write_states(&Roots::new("by-dev")).try_into().unwrap();
        (only.name.to_string(), only.behind_ms(), only.is_clock_saved, only.has_open_segment)
    };
    assert_eq!(state(&census), ("default.books".into(), 3_000, false, false));

    put(&mut census, "by-dev/meta/root-coord/database/db-info/7", "2:\"library\" 3:7");
    put(&mut census, "by-dev/meta/root-coord/database/collection-info/7/100", "2:{1:\"novels\"} 7:\"dml_100v1\"");
    census.put(BOOKS_KEY.as_bytes(), &TOMBSTONE);
    set_clock(&mut census, "by-dev", 6_000);
    set_segment(&mut census, GROWING);
    assert_eq!(state(&census), ("library.novels".into(), 5_000, true, true));
}

/// A census with one collection of two shards.
fn books() -> Census {
    let mut census = Census::default();
    let created = HybridTs::from_unix_ms(CREATED_MS).0;
    put(&mut census, BOOKS_KEY, &format!("1:100 2:{{1:\"books\"}} 3:{created} 7:\"dml_100v0\" 7:\"dml_100v1\""));
    census
}

fn set_segment(census: &mut Census, state: u32) {
    put(census, "by-dev/meta/datacoord-meta/s/100/101/102", &format!("1:102 2:100 4:\"dml_100v0\" 6:{state}"));
}

fn set_checkpoint(census: &mut Census, shard: u32, since_creation_ms: u64) {
    let at = HybridTs::from_unix_ms(CREATED_MS + since_creation_ms).0;
    put(census, &format!("by-dev/meta/datacoord-meta/channel-cp/dml_100v{shard}"), &format!("4:{at}"));
}

fn set_clock(census: &mut Census, root: &str, since_creation_ms: u64) {
    let nanoseconds = (CREATED_MS + since_creation_ms) * 1_000_000;
    census.put(format!("{root}/kv/gid/timestamp").as_bytes(), &nanoseconds.to_be_bytes());
}

/// Puts a protobuf value, given in the notation of the fixtures.
fn put(census: &mut Census, key: &str, fields: &str) {
    Fixture::parse("", &format!("{key} = {fields}")).pairs().for_each(|(key, value)| census.put(key, value));
}
