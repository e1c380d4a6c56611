//! Damage, remedies and usage on the recorded deployments.

use std::collections::BTreeMap;

use eyrie_milvus_formats::damage::{DamagedCollection, Sizes};
use eyrie_milvus_formats::instance::Instance;
use eyrie_milvus_formats::remedy::{self, Remedy};
use eyrie_milvus_formats::usage::UsageCounter;
use eyrie_milvus_formats::{Layout, ObjectClass};

use crate::common::Fixture;

/// A segment of `films` with 2225 rows, made by a compaction.
const COMPACTED: &str = "470639380016336273";

fn recorded() -> Fixture {
    Fixture::all().into_iter().find(|fixture| fixture.name == "v2_3").unwrap()
}

fn instance(fixture: &Fixture) -> Instance {
    Instance::read(Layout::detect(fixture.pairs()).remove(0), fixture.objects_at.clone(), fixture.pairs())
}

fn damage(fixture: &Fixture, present: &BTreeMap<String, u64>) -> Vec<DamagedCollection> {
    let instance = instance(fixture);
    instance.group_damage(instance.find_damage(&Sizes::from_iter(present.clone()), &|_| None))
}

#[test]
fn the_remedy_of_any_lost_file_ends_the_damage_and_only_rows_or_their_statistics_cost_a_segment() {
    let mut seen = Vec::new();
    for object in instance(&recorded()).needed() {
        let mut fixture = recorded();
        fixture.objects.remove(&object.path);
        let damaged = damage(&fixture, &fixture.objects);
        let segment = &damaged[0].segments[0];
        let file = &segment.files[0];
        let roots = instance(&fixture).layout.roots;
        let remedy = remedy::choose(segment, &[file])[0].0;
        assert_eq!(damaged[0].cannot_load, remedy != Remedy::ForgetStatistics);

        let key = remedy.key(file).unwrap();
        let pair = fixture.pairs.iter_mut().find(|(raw, _)| raw == key.print(&roots).as_bytes()).unwrap();
        pair.1 = remedy.edit(file, &key, &pair.1, 1).unwrap();
        assert_eq!(damage(&fixture, &fixture.objects), [], "{}", object.path);

        let rows =
            |fixture: &Fixture| instance(fixture).catalog.segments.values().map(|s| s.visible_rows()).sum::<i64>();
        let announced = if remedy == Remedy::GiveUpSegment { segment.rows } else { 0 };
        assert_eq!(rows(&recorded()) - rows(&fixture), announced, "{}", object.path);
        seen.push((object.class, remedy));
    }

    seen.sort();
    seen.dedup();
    let expected = [
        (ObjectClass::InsertLog, Remedy::GiveUpSegment),
        (ObjectClass::StatsLog, Remedy::ForgetStatistics),
        (ObjectClass::StatsLog, Remedy::GiveUpSegment),
        (ObjectClass::IndexFile, Remedy::RebuildIndex),
    ];
    assert_eq!(seen, expected);
}

#[test]
fn files_of_dropped_segments_and_collections_may_be_missing() {
    let mut fixture = recorded();
    let needed: Vec<String> = instance(&fixture).needed().map(|object| object.path).collect();
    assert!(needed.len() < fixture.objects.len());
    fixture.objects.retain(|path, _| needed.contains(path) && !path.contains(COMPACTED));
    assert_eq!(damage(&fixture, &fixture.objects).len(), 1);

    // the segments still count as flushed
    let is_of_films = |key: &[u8]| key.ends_with(b"/collection-info/1/470639380016136222");
    fixture.pairs.retain(|(key, _)| !is_of_films(key));
    assert_eq!(damage(&fixture, &fixture.objects), []);
}

#[test]
fn a_short_file_is_found_by_the_metadata_or_by_the_archive() {
    let fixture = recorded();
    let path_of = |words: [&str; 2]| {
        fixture.objects.keys().find(|path| path.contains(COMPACTED) && words.iter().all(|w| path.contains(w))).unwrap()
    };
    let found = |path: &String, bytes: u64, archived: Option<u64>| {
        let mut present = Sizes::from_iter(fixture.objects.clone());
        present.insert(path.clone(), bytes);
        instance(&fixture).find_damage(&present, &|other| archived.filter(|_| other == path)).len()
    };

    assert_eq!(found(path_of(["stats_log", ""]), 7, None), 1);
    assert_eq!(found(path_of(["index_files", "IVF_FLAT"]), 7, None), 1);
    let rows = path_of(["insert_log", "/100/"]);
    assert_eq!([found(rows, 0, None), found(rows, 7, None)], [1, 0]);
    assert_eq!([found(rows, 7, Some(8)), found(rows, 9, Some(8))], [1, 0]);
}

#[test]
fn usage_counts_every_object_once() {
    let fixture = recorded();
    let mut counter = UsageCounter::new(&[instance(&fixture)], &fixture.objects_at);
    fixture.objects.iter().for_each(|(path, bytes)| counter.add(path, *bytes, false));
    counter.add("insert_log/7/8/9/100/10", 1 << 30, false);
    counter.add("insert_log/7/8/9/100/11", 5, true);
    counter.add("backup/first/meta.json", 3, false);
    let usage = counter.finish();

    let parts = [usage.in_use, usage.dropped, usage.unreferenced, usage.recent, usage.other["backup/"]];
    assert_eq!(parts.iter().map(|sum| sum.bytes).sum::<u64>(), usage.total.bytes);
    assert_eq!(usage.in_use.objects, instance(&fixture).needed().count() as u64);
    assert_eq!(usage.databases.values().map(|sum| sum.bytes).sum::<u64>(), usage.in_use.bytes);
    assert!(usage.dropped.objects > 0 && usage.recent.bytes == 5, "{usage:?}");
    let largest = &usage.collections[0];
    assert_eq!((largest.id.0, &largest.name, largest.unreferenced.bytes), (7, &None, 1 << 30));
    assert_eq!(usage.collections[1].name.as_deref(), Some("default.films"));
}
