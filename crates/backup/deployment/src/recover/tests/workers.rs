//! Several workers for the objects.

use eyrie_test_support::assert_says;

use super::*;

fn with_workers() -> Options {
    let mut options = options(None);
    options.choice.workers = Some(2);
    options
}

#[test]
fn workers_copy_one_revision_and_are_repeated_after_a_kill() {
    let new_site = |changes_left| {
        let mut site = FakeSite { changes_left, ..FakeSite::new(Ok(Live::default())) };
        site.findings.preview.as_mut().unwrap().as_mut().unwrap().revision = 7;
        site
    };
    let mut whole = new_site(usize::MAX);
    assert_eq!(whole.recover(&with_workers()).unwrap().unwrap().objects_copied, 20);
    assert_eq!(whole.written, ["1/2", "2/2", "data", "m0", "m1", "m2"]);
    let Task::CopyShare { point: Some(point), .. } = &whole.tasks[1] else { panic!("{:?}", whole.tasks) };
    assert_eq!((point.at.as_deref(), point.timeline), (Some("7"), Some(1)));
    assert!(matches!(whole.tasks[3], Task::RestoreData { follows_shares: true, .. }));

    for changes in 0..usize::MAX - whole.changes_left {
        let mut site = new_site(changes);
        site.recover(&with_workers()).unwrap_err();
        site.changes_left = usize::MAX;
        assert_eq!(site.recover(&with_workers()).unwrap().unwrap().objects_copied, 20, "killed after {changes}");
        assert!(whole.written.iter().all(|part| site.written.contains(part)) && site.started.len() == 3);
    }
}

#[test]
fn workers_fill_a_lost_bucket_and_leave_an_intact_one() {
    let mut site = FakeSite::new(Ok(Live { damage: Some(Damage::default()), ..healthy() }));
    site.recover(&with_workers()).unwrap();
    assert_eq!(site.written, ["1/2", "2/2", "objects"]);
    assert!(matches!(site.tasks[1], Task::CopyShare { point: None, .. }));

    let mut site = FakeSite::new(Ok(Live::default()));
    site.findings.preview.as_mut().unwrap().as_mut().unwrap().has_objects = true;
    site.recover(&with_workers()).unwrap();
    assert_eq!(site.written, ["data", "m0", "m1", "m2"]);
}

#[test]
fn workers_are_refused_where_one_machine_has_the_files() {
    let mut site = FakeSite::new(Ok(Live::default()));
    site.layout.one_worker_because = Some("one machine");
    assert_says!(site.refusal(&with_workers()), "leave_out_flag", "--workers");

    let mut site = FakeSite::new(Ok(Live::default()));
    site.findings.archive.folder = Some("/archive".into());
    assert_says!(site.refusal(&with_workers()), "archive_is_a_folder");
}

fn take_shares(site: &mut FakeSite) -> Result<task::Taken> {
    Recovery { site, options: &options(None), progress: &|_| {} }.take_shares(3)
}

#[test]
fn the_shards_of_a_first_backup_are_repeated_after_a_kill_and_stop_nothing() {
    for changes_left in 0..4 {
        let started = [Part::Milvus, Part::Store].into();
        let mut site = FakeSite { changes_left, started, ..FakeSite::new(Ok(healthy())) };
        take_shares(&mut site).unwrap_err();

        site.changes_left = usize::MAX;
        site.written.clear();
        assert_eq!(take_shares(&mut site).unwrap().objects, 30);
        assert_eq!(site.written, ["1/3", "2/3", "3/3"]);
        assert!(site.journal.is_none() && site.started.len() == 2);
    }
}

#[test]
fn shards_run_neither_beside_the_agent_nor_beside_a_recovery() {
    for (mut site, cause) in [(FakeSite::new(Ok(healthy())), "the agent is running"), (killed_after(11), "unfinished")]
    {
        assert!(take_shares(&mut site).unwrap_err().to_string().contains(cause));
        assert_eq!(site.changes_left, usize::MAX, "no worker was ended or started");
    }
}

#[test]
fn the_journal_gets_the_present_time_while_a_worker_runs() {
    let journal = killed_after(11).journal.unwrap();
    let heartbeat = Heartbeat::of(&journal).earlier_by(Duration::from_secs(2));
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    let store = move |stored: &Journal| {
        let _ = sender.try_send(stored.clone());
    };

    let stored = heartbeat.during(Duration::from_millis(1), store, || receiver.recv().unwrap());
    assert!(stored.continued_secs >= journal.continued_secs + 2);
    assert_eq!(Journal { continued_secs: journal.continued_secs, ..stored }, journal);
}
