//! Where Woodpecker has its keys, and what they say. Sources: `meta/metadata_etcd.go` and `proto/meta.proto` of
//! Woodpecker v0.1.33.

use eyrie_milvus_formats::wal::{LogPositions, NewWoodpecker, WoodpeckerFormat, WoodpeckerState};
use eyrie_milvus_formats::{Generation, Key, Layout, RootFinder, Roots};

use crate::common::Fixture;

const MILVUS: &str = r#"a/meta/root-coord/database/db-info/1 = 2:"default" 3:1
a/meta/root-coord/database/collection-info/1/100 = 1:100 7:"dml_0_100v0""#;
const SERVERS: &str = r#"9:{2:3 3:3 4:2 5:"x:1" 5:"y:1" 5:"z:1"}"#;
const EMBEDDED: &str = r#"9:{2:1 3:1 4:1 5:"127.0.0.1:59456"}"#;

/// The keys of a Woodpecker with one log.
fn woodpecker(prefix: &str, log_id: u64) -> String {
    format!("{prefix}/logidgen 16\n{prefix}/quorumidgen 0\n{prefix}/logs/dml_0 = 1:{log_id}")
}

fn read(keys: &str) -> (Roots, LogPositions) {
    let fixture = Fixture::parse("woodpecker", &format!("{MILVUS}\n{keys}"));
    let roots = Layout::detect(fixture.pairs()).remove(0).roots;
    let positions = LogPositions::read(&roots, fixture.pairs());
    (roots, positions)
}

#[test]
fn any_prefix_below_the_root_is_found_and_moves_with_the_root() {
    for (setting, below) in [("woodpecker", "/woodpecker"), ("own", "/own"), ("queues/own", "/queues/own"), ("", "")] {
        let (roots, positions) = read(&woodpecker(&format!("a{below}"), 7));

        assert_eq!(roots.woodpecker_setting(), Some(setting));
        assert_eq!((positions.shards.len(), positions.log_id("dml_0")), (1, Some(7)), "{setting}");
        assert_eq!(roots.moved_to("b").woodpecker, Some(format!("b{below}")));
        assert_eq!(Key::parse(&roots, b"a/meta/session/version").ok(), Some(Key::Release));
    }
}

#[test]
fn top_level_keys_are_used_whatever_else_exists_and_do_not_move() {
    let (roots, _) = read(&format!("{}\n{}", woodpecker("a/woodpecker", 1), woodpecker("woodpecker", 2)));

    assert_eq!(roots.woodpecker_setting(), None);
    assert_eq!(roots.moved_to("b").woodpecker.as_deref(), Some("woodpecker"));
}

#[test]
fn the_keys_that_another_milvus_has_left_are_not_used() {
    assert_eq!(read(&woodpecker("gone/woodpecker", 1)).0.woodpecker, None);
}

#[test]
fn a_prefix_that_appears_later_is_no_unknown_part_and_can_be_searched() {
    let roots = Roots::new("a");
    assert!(!roots.may_own(b"a/own/logs/dml_0/segments/3") && !roots.may_own(b"a/own/quorumidgen"));
    assert!(roots.may_own(b"a/own/something"));

    let ranges = roots.list_other_ranges();
    let is_searched = |key: &str| ranges.iter().any(|(first, end)| (first.as_str()..end.as_str()).contains(&key));
    assert!(["a/a/quorumidgen", "a/log/quorumidgen", "a/own/quorumidgen"].into_iter().all(is_searched));
    assert!(!["a/kv/gid/timestamp", "a/meta/session/id", "b/own/quorumidgen"].into_iter().any(is_searched));

    let mut finder = RootFinder::default();
    for key in ["a/own/quorumidgen", "a/z/meta/root-coord/database/db-info/1", "a/z/wal/quorumidgen"] {
        finder.see(key.as_bytes());
    }
    assert_eq!(finder.find_woodpecker(&roots).as_deref(), Some("a/own"));
}

#[test]
fn a_new_woodpecker_has_the_format_and_the_prefix_of_its_release() {
    let new = |generation, setting| {
        let found = NewWoodpecker::of(generation, &Roots::new("a"), setting)?;
        Some((found.format, found.roots.woodpecker?))
    };
    assert_eq!(new(Generation::V2_5, None), None);
    assert_eq!(new(Generation::V2_6, Some("own")), Some((WoodpeckerFormat::V5, "woodpecker".to_owned())));
    assert_eq!(new(Generation::V3_0, None), Some((WoodpeckerFormat::V6, "a/woodpecker".to_owned())));
    assert_eq!(new(Generation::V3_0, Some("own")), Some((WoodpeckerFormat::V6, "a/own".to_owned())));
}

#[test]
fn the_segments_of_a_service_name_their_servers() {
    let log = woodpecker("a/own", 7);
    let segments = "a/own/logs/dml_0/segments";
    let (_, positions) = read(&format!("{log}\n{segments}/9 = 4:3 6:41 {EMBEDDED}\n{segments}/10 = 1:10 {SERVERS}"));

    let served = positions.served_segments("dml_0");
    assert_eq!((served[&9].state, served[&9].last_entry, served[&9].servers.len()), (WoodpeckerState::Sealed, 41, 0));
    assert_eq!((served[&10].state, served[&10].read_quorum), (WoodpeckerState::Active, 2));
    assert_eq!(positions.list_woodpecker_servers(), ["x:1", "y:1", "z:1"]);
    assert_eq!(Vec::from_iter(positions.list_next_segment_keys()), [format!("{segments}/11")]);
}

#[test]
fn only_a_log_that_a_service_may_continue_is_watched_for_its_next_segment() {
    for (segment, is_watched) in [(format!("4:3 {EMBEDDED}"), true), (EMBEDDED.into(), false), ("4:3".into(), false)] {
        let (_, positions) = read(&format!("{}\na/own/logs/dml_0/segments/1 = 1:1 {segment}", woodpecker("a/own", 7)));

        assert!(positions.served_segments("dml_0").is_empty());
        assert_eq!(positions.list_next_segment_keys().len(), usize::from(is_watched), "{segment}");
    }
}

fn service_setting(name: &str) -> Option<&'static str> {
    match name {
        "woodpecker.storage.type" => Some("service"),
        "woodpecker.client.quorum.quorumBufferPools" => Some(r#"[{"name":"a","seeds":["s:1"]},{"Seeds":["t:1"]}]"#),
        _ => None,
    }
}

#[test]
fn the_settings_name_the_servers_of_a_new_or_rebuilt_log() {
    let log = woodpecker("a/own", 7);
    let rebuilt = format!("{log}\na/own/logs/dml_0/segments/1 = 1:1 4:3 {EMBEDDED}");
    for (keys, segment_count) in [(&log, 0), (&rebuilt, 1)] {
        let (_, positions) = read(keys);
        assert_eq!(positions.find_woodpecker_service(|_| None), None);

        let servers = positions.find_woodpecker_service(service_setting);
        let archived = positions.with_later_servers(servers);
        assert_eq!(archived.later_servers("dml_0").unwrap(), ["s:1", "t:1"]);
        assert_eq!(archived.served_segments("dml_0").len(), segment_count);
    }

    let (_, embedded) = read(&format!("{log}\na/own/logs/dml_0/segments/1 = 1:1 {EMBEDDED}"));
    assert_eq!(embedded.find_woodpecker_service(service_setting), None);
}

#[test]
fn the_servers_of_one_log_may_have_the_first_segment_of_another() {
    let second = r#"a/meta/root-coord/database/collection-info/1/101 = 1:101 7:"dml_1_101v0""#;
    let logs = format!("{}\na/own/logs/dml_1 = 1:8", woodpecker("a/own", 7));
    let (_, positions) = read(&format!("{second}\n{logs}\na/own/logs/dml_0/segments/1 = 1:1 {SERVERS}"));

    let servers = positions.find_woodpecker_service(|_| None);
    assert_eq!(positions.with_later_servers(servers).later_servers("dml_1").unwrap(), ["x:1", "y:1", "z:1"]);
}
