//! A new Milvus with the archive of another one.

use eyrie_test_support::assert_says;

use super::*;

fn old() -> Neighbor {
    Neighbor { name: "old/r".into(), is_started: true, stop_agent: Some("scale".into()), ..Neighbor::default() }
}

/// An empty Milvus with a stopped agent, as `init` leaves it.
fn new_site(neighbors: Vec<Neighbor>) -> FakeSite {
    let mut site = FakeSite { neighbors, other_writer: Some("pod-1".into()), ..FakeSite::new(Ok(Live::default())) };
    site.started.remove(&Part::Agent);
    site.findings.archive.was_just_written = true;
    site
}

fn beside() -> Options {
    let mut options = options(None);
    options.choice.beside = Some("old/r".into());
    options
}

#[test]
fn a_copy_has_one_point_in_time_and_never_starts_its_agent() {
    for changes_left in 0..24 {
        let mut site = FakeSite { changes_left, ..new_site(vec![old()]) };
        site.findings.preview.as_mut().unwrap().as_mut().unwrap().fixed_at = Some("noon".into());
        site.recover(&beside()).unwrap_err();
        site.changes_left = usize::MAX;
        site.findings.is_bucket_used = !site.written.is_empty();

        // once data is written, also without the flag
        let again = if site.written.is_empty() { beside() } else { options(None) };
        let report = site.recover(&again).unwrap().unwrap().to_string();
        assert_says!(report, "no_backup", "ns/r");
        assert_eq!(site.started, [Part::Milvus, Part::Store].into());
        for task in &site.tasks {
            if let Task::RestoreData { point, .. } | Task::RestoreMember { point, .. } = task {
                assert!(point.is_beside && point.at.as_deref() == Some("noon"), "{task:?}");
            }
        }
    }
}

#[test]
fn advice_keeps_the_old_milvus_and_the_server_of_the_store() {
    let mut options = beside();
    options.choice.format = Some(StoreFormat::Etcd);
    assert!(options.command(&["--start-over"]).ends_with("--beside old/r --store etcd --start-over`"));
    assert!(options.command(&["--store", "SERVER"]).ends_with("--beside old/r --store SERVER`"));
}

#[test]
fn no_second_agent_is_started_on_an_archive() {
    assert!(new_site(vec![old()]).refusal(&options(None)).contains("--kubernetes ns/r --beside old/r`"));
    assert_says!(new_site(Vec::new()).refusal(&options(Some("latest"))), "another_agent", "pod-1");

    let mut site = FakeSite { other_writer: None, ..new_site(vec![Neighbor { stop_agent: None, ..old() }]) };
    site.recover(&options(None)).unwrap().unwrap();
    assert_eq!(site.started.len(), 3);
}

#[test]
fn nothing_that_another_milvus_uses_is_written() {
    let sharing = Neighbor { shared: vec!["the bucket b".into()], stop_agent: None, ..old() };
    let stopped = Neighbor { is_started: false, ..sharing.clone() };
    assert_says!(new_site(vec![stopped]).refusal(&beside()), "bucket_is_shared", "b");
    assert_says!(new_site(vec![sharing]).refusal(&options(None)), "bucket_is_shared", "b");

    // the same server under another name
    let mut site = new_site(vec![old()]);
    site.findings.is_bucket_used = true;
    assert_says!(site.refusal(&beside()), "bucket_has_rows");
    let mut site = new_site(vec![old()]);
    site.findings.live = Ok(healthy());
    assert_says!(site.refusal(&beside()), "store_has_collections");

    let mut site = new_site(Vec::new());
    site.layout.name = "old/r".into();
    assert_says!(site.refusal(&beside()), "beside_itself");
}

#[test]
fn a_copy_needs_the_archive_the_root_path_and_the_topics_of_the_old_milvus() {
    let other_topics = Neighbor { other_topic_prefix: Some("birds".into()), ..old() };
    assert_says!(new_site(vec![other_topics]).refusal(&beside()), "set_topic_prefix", "ns/r", "birds");

    let other_archive = Neighbor { other_archive: Some("s3://theirs".into()), ..old() };
    assert_says!(new_site(vec![other_archive]).refusal(&beside()), "archive_differs", "old/r", "s3://theirs");

    let mut site = new_site(vec![old()]);
    site.layout.root = "new".into();
    assert_says!(site.refusal(&beside()), "set_root_path", "by-dev");
}
