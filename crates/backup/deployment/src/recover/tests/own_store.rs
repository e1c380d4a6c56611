//! A store whose data the user replaces.

use eyrie_test_support::assert_says;

use super::*;

fn with_external_store(live: Result<Live, String>) -> FakeSite {
    let mut site = FakeSite { is_store_restored: false, ..FakeSite::new(live) };
    site.layout.store = Err(crate::Error::unsupported("it is elsewhere"));
    site
}

#[test]
fn milvus_stays_stopped_until_the_snapshot_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let options = Options { snapshot_folder: folder.path().into(), ..options(None) };
    let mut site = with_external_store(Ok(Live::default()));
    for _ in 0..2 {
        let pause = site.recover(&options).unwrap_err().to_string();
        assert!(pause.contains("etcdutl snapshot restore"), "{pause}");
        assert_eq!(
            (&site.written[..], &site.started),
            (&["data".into(), "snapshot".into()][..], &[Part::Store].into())
        );
    }
    assert_eq!(std::fs::read(folder.path().join("eyrie-snapshot-1000.db")).unwrap(), b"keys");

    site.is_store_restored = true;
    assert!(site.recover(&options).unwrap().is_some_and(|report| report.ok));
}

#[test]
fn a_silent_one_does_not_count_as_lost() {
    let refusal = with_external_store(Err("no response".into())).refusal(&options(None));
    assert_says!(refusal, "if_data_is_lost");
    assert!(refusal.contains("--at latest"), "{refusal}");
}
