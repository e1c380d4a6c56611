//! No step gives up writes that only the queue has without saying so.

use eyrie_test_support::assert_says;

use super::*;

fn with_broker(live: Live) -> FakeSite {
    let mut site = FakeSite::new(Ok(live));
    site.layout.queue = QueueLayout::External("delete the topics".into());
    site
}

#[test]
fn an_external_queue_must_be_emptied_while_milvus_is_stopped() {
    let mut site = with_broker(Live::default());
    let too_early = Options { is_queue_empty: true, ..options(None) };
    assert_says!(site.recover(&too_early).unwrap_err(), "empty_the_queue", "delete the topics");
    assert!(site.written.is_empty() && !site.started.contains(&Part::Milvus));
    assert!(site.recover(&Options { is_queue_empty: true, ..options(None) }).unwrap().is_some());
}

#[test]
fn topics_are_deleted_without_a_pause_unless_they_have_the_only_copy_of_a_write() {
    let reached = || {
        let mut site = with_broker(healthy());
        site.findings.preview.as_mut().unwrap().as_mut().unwrap().has_broker = true;
        site
    };
    assert!(reached().recover(&options(Some("7"))).unwrap().is_some());

    let mut site = FakeSite { unarchived_write: Some("dml_0 has a write".into()), ..reached() };
    let pause = site.recover(&options(Some("7"))).unwrap_err().to_string();
    assert!(pause.contains("dml_0 has a write") && pause.contains("--queue-is-empty"), "{pause}");
    assert!(site.written.is_empty());
}

#[test]
fn keeping_a_broker_is_offered_before_its_deletion_but_not_in_a_rollback() {
    let mut site = with_broker(Live::default());
    let pause = site.recover(&options(None)).unwrap_err().to_string();
    assert!(
        pause.find("--start-over --keep-queue").is_some_and(|at| Some(at) < pause.find("delete the topics")),
        "{pause}"
    );

    let mut keeping = Options { starts_over: true, ..options(None) };
    keeping.choice.keeps_queue = true;
    assert!(site.recover(&keeping).unwrap().is_some());

    let pause = with_broker(healthy()).recover(&options(Some("7"))).unwrap_err().to_string();
    assert!(!pause.contains("--keep-queue"), "{pause}");
}

#[test]
fn a_broker_can_be_kept_for_the_newest_point_of_a_store_that_has_the_same_collections() {
    let mut keeping = options(Some("latest"));
    keeping.choice.keeps_queue = true;
    assert!(with_broker(Live { is_archived: false, ..healthy() }).recover(&keeping).unwrap().is_some());

    let mut restored = with_broker(healthy());
    restored.findings.archive.timeline = 2;
    assert_says!(restored.refusal(&keeping), "queue_cannot_be_kept");

    let collections = vec![birds(3), Collection { id: 99, ..birds(1) }];
    let refusal = with_broker(Live { collections, ..healthy() }).refusal(&keeping);
    assert_says!(refusal, "queue_cannot_be_kept");
}

#[test]
fn a_milvus_without_a_row_log_is_flushed_before_a_rollback() {
    for has_row_log in [false, true] {
        let mut site = FakeSite::new(Ok(Live { has_row_log, ..healthy() }));
        site.recover(&options(Some("7"))).unwrap().unwrap();
        assert_eq!(site.tasks.iter().any(|task| matches!(task, Task::ArchiveRows)), !has_row_log);
    }
}

#[test]
fn a_milvus_that_would_look_for_woodpecker_at_another_prefix_is_refused() {
    let archived_at = |prefix: &str| {
        let mut site = FakeSite::new(Ok(healthy()));
        site.findings.preview.as_mut().unwrap().as_mut().unwrap().woodpecker_prefix = Some(prefix.into());
        site
    };
    assert!(archived_at("woodpecker").recover(&options(Some("7"))).unwrap().is_some());

    let refusal = archived_at("own").refusal(&options(Some("7")));
    assert_says!(refusal, "set_woodpecker_prefix", "own");
}
