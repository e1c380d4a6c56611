//! A store that cannot be reached gets the same decision with and without containers.

use eyrie_test_support::{assert_says, says};

use super::*;

fn with_signs(live: Result<Live, String>, follower: Option<&str>, listener: Option<&str>) -> FakeSite {
    let mut site = FakeSite::new(live);
    site.findings.signs_of_life =
        SignsOfLife { follower: follower.map(Into::into), listener: listener.map(Into::into), data_dir: None };
    site
}

fn plan_on_host(site: &FakeSite, at: Option<&str>, does_milvus_respond: bool) -> Result<(), String> {
    let options = options(at);
    Host::new("by-dev", None, &options)
        .plan(&site.findings, does_milvus_respond)
        .map(drop)
        .map_err(|error| error.to_string())
}

#[test]
fn a_store_from_which_the_archive_grows_is_not_lost() {
    for live in [Err("connection refused".to_owned()), Ok(Live::default())] {
        let site = with_signs(live, Some("far:7:a"), None);
        let on_host = plan_on_host(&site, None, false).unwrap_err();
        assert!(on_host.contains("far:7:a") && on_host.contains("eyrie backup drill"), "{on_host}");
        assert_eq!(plan_on_host(&site, Some("latest"), false).unwrap_err(), on_host);
        assert_eq!(site.refusal(&options(None)), on_host);
    }
}

#[test]
fn a_store_that_listens_is_replaced_only_on_request_or_without_its_volumes() {
    let site = |members_with_data| FakeSite {
        members_with_data,
        ..with_signs(Err("bad certificate".into()), None, Some("a:1"))
    };
    let on_host = plan_on_host(&site(3), None, false).unwrap_err();
    assert!(on_host.contains("bad certificate") && on_host.contains("--at latest"), "{on_host}");
    assert_eq!(site(3).refusal(&options(None)), on_host);

    plan_on_host(&site(3), Some("latest"), false).unwrap();
    assert!(site(3).recover(&options(Some("latest"))).unwrap().is_some());
    assert!(site(1).recover(&options(None)).unwrap().is_some());
}

#[test]
fn only_a_bucket_that_will_be_written_is_probed() {
    for writes_to_bucket in [false, true] {
        let mut site = FakeSite::new(Err("connection refused".into()));
        let options = options(None);
        site.findings.preview.as_mut().unwrap().as_mut().unwrap().writes_to_bucket = writes_to_bucket;

        let mut recovery = Recovery { site: &mut site, options: &options, progress: &|_| {} };
        let Prepared::Plan(journal) = recovery.prepare().unwrap() else { panic!("no plan") };
        recovery.probe_bucket(&journal).unwrap();
        assert_eq!(site.tasks.contains(&Task::ProbeBucket), writes_to_bucket);
    }
}

#[test]
fn a_stopped_store_with_data_is_not_lost_and_a_dry_run_warns_of_it() {
    let mut site = FakeSite::new(Err("connection refused".into()));
    site.findings.signs_of_life.data_dir = Some("/var/lib/etcd".into());
    assert_says!(plan_on_host(&site, None, false).unwrap_err(), "nothing_may_be_lost");
    plan_on_host(&site, Some("latest"), false).unwrap();

    let dry_run = Options { is_dry_run: true, ..options(None) };
    let (_, journal) = Host::new("by-dev", None, &dry_run).plan(&site.findings, false).unwrap();
    assert!(journal.unwrap().warnings.iter().any(|warning| says!(warning, "folder_has_data", "/var/lib/etcd")));
}

#[test]
fn a_milvus_that_responds_is_running_although_its_store_is_silent() {
    let site = FakeSite::new(Err("connection refused".into()));
    assert_says!(plan_on_host(&site, Some("latest"), true).unwrap_err(), "milvus_is_running");
    plan_on_host(&site, None, false).unwrap();
}
