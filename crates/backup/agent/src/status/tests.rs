use eyrie_state::Revision;

use super::*;

fn at(millis: u64) -> Now {
    Now { wall: UnixMillis::from_unsigned(millis), steady_ms: millis }
}

fn report(status: &Status, event: Event, at_ms: u64) {
    status.update(&event, at(at_ms));
}

fn received(revision: i64) -> Event {
    Event::Received { revision: Revision(revision) }
}

fn cut(last: i64) -> Event {
    let first = Revision(last);
    let last = Revision(last);
    Event::TailCut { first, last, events: 1, lag_ms: 0, stored_len: 7, without_milvus: None }
}

fn recoverable(revision: i64) -> Event {
    Event::Recoverable { revision: Revision(revision) }
}

#[test]
fn the_lag_is_counted_from_the_first_change_that_cannot_be_restored() {
    let status = Status::default();
    let lag = |at_ms: u64| status.now().lag_ms(at(at_ms));
    report(&status, Event::Begun { revision: Revision(10) }, 0);
    report(&status, received(11), 1_000);
    report(&status, received(12), 1_500);
    assert_eq!(lag(2_000), 1_000);
    report(&status, cut(11), 2_100);
    assert_eq!(lag(2_100), 1_100, "its objects are still to be copied");
    report(&status, recoverable(11), 2_100);
    assert_eq!(lag(2_100), 600);
    report(&status, cut(12), 2_200);
    report(&status, recoverable(12), 2_200);
    assert_eq!(lag(2_200), 700, "nothing is waiting: since the source responded");
    report(&status, Event::UpToDate { revision: Revision(12), at: UnixMillis(2_300) }, 2_300);
    assert_eq!(lag(2_400), 100);
    let page = status.metrics(UnixMillis(2_400));
    assert!(page.contains("eyrie_backup_lag_revisions 0"), "{page}");
    assert!(page.contains("eyrie_backup_stored_bytes_total{what=\"tail\"} 14"), "{page}");
    assert!(page.contains("eyrie_backup_revision{of=\"archived\"} 12"), "{page}");
}

#[test]
fn objects_that_an_earlier_run_left_count_from_when_they_came() {
    let status = Status::default();
    report(&status, Event::Begun { revision: Revision(10) }, 900_000);
    let revision = Revision(10);
    let recoverable_to = Revision(7);
    report(&status, Event::Behind { revision, recoverable: recoverable_to, since: Some(UnixMillis(100_000)) }, 900_000);
    report(&status, Event::UpToDate { revision: Revision(10), at: UnixMillis(900_100) }, 900_100);
    assert_eq!(status.now().lag_ms(at(900_100)), 800_100);
    report(&status, recoverable(10), 900_200);
    assert_eq!(status.now().lag_ms(at(900_200)), 100);
}

#[test]
fn an_unresponsive_source_is_reported_until_it_responds() {
    let status = Status::default();
    report(&status, Event::Begun { revision: Revision(10) }, 1_000);
    report(&status, Event::UpToDate { revision: Revision(10), at: UnixMillis(1_000) }, 1_000);
    report(&status, Event::Silent { why: "connection refused".into() }, 2_000);
    // the wall clock was set back meanwhile
    let facts = status.facts(Now { wall: UnixMillis(0), steady_ms: 700_000 });
    assert_eq!((facts.silence_ms, facts.lag_ms, facts.is_disconnected), (Some(699_000), 699_000, true));
    assert!(facts.trouble.is_some_and(|why| why.contains("connection refused")));
    report(&status, received(11), 700_000);
    assert_eq!(status.now().trouble, None);
}

#[test]
fn damage_that_is_found_makes_less_recoverable() {
    let status = Status::default();
    report(&status, received(12), 1_000);
    report(&status, recoverable(12), 1_500);
    report(&status, Event::UpToDate { revision: Revision(12), at: UnixMillis(9_000) }, 9_000);
    report(&status, recoverable(5), 9_000);
    assert_eq!((status.now().recoverable_revision, status.now().lag_ms(at(10_000))), (5, 1_000));
}

#[test]
fn a_job_that_found_damage_has_not_succeeded() {
    let status = Status::default();
    assert_eq!(status.now().jobs["verify"].result, JobResult::Never);
    let good = status.job(Job::Verify).after(JobResult::Ok, None, UnixMillis(5_000));
    status.ended(Job::Verify, &good);
    let bad = status.job(Job::Verify).after(JobResult::Damaged, Some("one file".into()), UnixMillis(9_000));
    status.ended(Job::Verify, &bad);
    let state = status.now();
    assert_eq!((state.succeeded_at_ms["verify"], state.failures["verify"].as_str()), (5_000, "one file"));
    assert!(!state.succeeded_at_ms.contains_key("drill"));
    let page = status.metrics(UnixMillis(9_000));
    let last = r#"eyrie_backup_last_success_timestamp_seconds{job="verify",task="verify"} 5"#;
    assert!(page.contains(last), "{page}");
    let good = status.job(Job::Verify).after(JobResult::Ok, None, UnixMillis(12_000));
    status.ended(Job::Verify, &good);
    assert!(status.now().failures.is_empty());
}

#[test]
fn unknown_figures_are_not_zero() {
    let page = Status::default().metrics(UnixMillis::now());
    for series in [r#"rpo_seconds{of="rows"}"#, r#"rpo_seconds{of="metadata"}"#, r#"drill_seconds{of="rpo"}"#] {
        assert!(page.contains(&format!("{series} NaN")), "{series}: {page}");
    }
}

#[test]
fn a_long_copy_has_its_time_left_until_the_tail_fails() {
    let status = Status::default();
    report(&status, Event::Begun { revision: Revision(1) }, 0);
    for (objects, at_ms) in [(0, 0), (100, 60_000)] {
        report(&status, Event::Objects(Count { objects, open: 1000 - objects, ..Count::default() }), at_ms);
    }
    assert_eq!((status.now().objects_copied, status.now().objects_left_ms), (100, Some(540_000)));

    status.tail_failed("the bucket is gone".into(), Phase::Failed);
    assert_eq!(status.now().objects_left_ms, None);
}
