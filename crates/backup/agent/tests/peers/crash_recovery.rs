//! A run that fails at any call to the archive's bucket is continued by the next one, and partial results are ignored.

#![allow(clippy::disallowed_methods, reason = "how long a test runs is set from outside")]

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::unguarded::index::read_index;
use eyrie_catalog::{PointInTime, RestoreRequest, Scope};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_test_support::says;
use futures::StreamExt;

use crate::common::{self, Etcd, Segment, backup, must_be_recoverable, start_source, take};

/// Parallel runs: each has its own archive, and waits between retries. They share one task, so the work of all others
/// counts towards the time limit of a call to etcd. For the same reason, their connections have threads of their own.
const AT_ONCE: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn the_next_run_converges() {
    let segment = Segment::recorded();
    assert!(segment.keys.len() >= 3 && segment.objects.len() >= 3, "{:?}", segment.objects);
    let (etcd, milvus, revision) = start_source(&segment).await;
    let (calls, wanted) = measure_clean_run(&etcd, &milvus).await;
    // the number of calls varies slightly between runs, so test a few more
    let deaths = (1..=calls + 4).flat_map(|call| Fault::DEATHS.map(|death| (call, death)));
    let etcd = &etcd;
    let milvus = &milvus;
    futures::stream::iter(deaths)
        .for_each_concurrent(AT_ONCE, |(call, death)| async move {
            let (archive, faults) = FaultInjector::over(&Bucket::memory());
            faults.at(call, death);
            let first = take(&backup(etcd, Some(milvus), &archive).await).await;
            assert!(first.is_err() || !faults.is_dead(), "dead at call {call}, and nobody noticed");
            faults.clear();
            let second = take(&backup(etcd, Some(milvus), &archive).await).await;
            assert!(second.is_ok(), "after {death:?} at call {call}: {}", second.unwrap_err());
            must_be_recoverable(&archive, revision, wanted).await;
        })
        .await;
}

#[tokio::test]
async fn passing_faults_change_nothing() {
    let segment = Segment::recorded();
    let (etcd, milvus, revision) = start_source(&segment).await;
    for seed in 0..4 {
        let (archive, faults) = FaultInjector::over(&Bucket::memory());
        faults.by_chance(seed, 100);
        take(&backup(&etcd, Some(&milvus), &archive).await).await.unwrap();
        faults.clear();
        let catalog = common::must_be_whole(&archive).await;
        // compare with what was written, not with the archive's own digest
        let at = PointInTime::Revision(eyrie_catalog::Revision(revision));
        let request = RestoreRequest { at, timeline: None, scope: Scope::Everything };
        let space = crate::common::read_keys(&archive, &catalog, request).await;
        let mut keys: BTreeMap<Vec<u8>, Vec<u8>> = segment.keys.iter().cloned().collect();
        keys.insert(b"ready".to_vec(), Vec::new());
        let found = space.pairs.iter().map(|(key, value)| (key.to_vec(), value.to_vec()));
        assert_eq!(found.collect::<BTreeMap<_, _>>(), keys, "seed {seed}");
        let index = read_index(&archive, &catalog).await.unwrap();
        let copied: BTreeSet<String> = index.entries().map(|entry| entry.source.to_string()).collect();
        let written: BTreeSet<String> = segment.needed().map(str::to_owned).collect();
        assert!(written.len() >= 3 && copied == written, "seed {seed}: {copied:?} instead of {written:?}");
        for entry in index.entries() {
            let there = milvus.read(entry.source.as_str()).await.unwrap();
            assert_eq!(archive.read(entry.stored.path.as_str()).await.unwrap(), there, "{}", entry.source);
        }
    }
}

/// Whatever fault the archive's bucket returns for any call, the run succeeds or reports an error, and the next one
/// completes it.
#[tokio::test(flavor = "multi_thread")]
async fn any_fault_at_any_call_is_survived_or_reported() {
    let segment = Segment::recorded();
    let (etcd, milvus, revision) = start_source(&segment).await;
    let (calls, wanted) = measure_clean_run(&etcd, &milvus).await;
    let step = if std::env::var_os("EYRIE_LONG").is_some() { 1 } else { 3 };
    let cases = (1..=calls).step_by(step).flat_map(|call| Fault::ANSWERED.map(|fault| (call, fault)));
    let etcd = &etcd;
    let milvus = &milvus;
    futures::stream::iter(cases)
        .for_each_concurrent(AT_ONCE, |(call, fault)| async move {
            let (archive, faults) = FaultInjector::over(&Bucket::memory());
            faults.at(call, fault);
            let first = take(&backup(etcd, Some(milvus), &archive).await).await;
            if let Err(error) = first {
                let words = error.to_string();
                assert!(says!(words, "advice"), "{fault:?} at call {call}: what is to be done? {words}");
                faults.clear();
                let second = take(&backup(etcd, Some(milvus), &archive).await).await;
                assert!(second.is_ok(), "after {fault:?} at call {call}: {}", second.unwrap_err());
            }
            // A run may make fewer calls than the clean one, so remove a fault that did not occur yet.
            faults.clear();
            must_be_recoverable(&archive, revision, wanted).await;
        })
        .await;
}

/// The calls to the archive's bucket of a run without faults and of its check, and the objects that it archives.
async fn measure_clean_run(etcd: &Etcd, milvus: &Bucket) -> (usize, usize) {
    let (clean, faults) = FaultInjector::over(&Bucket::memory());
    take(&backup(etcd, Some(milvus), &clean).await).await.unwrap();
    let wanted = read_index(&clean, &common::must_be_whole(&clean).await).await.unwrap().len();
    assert!(wanted >= 3, "only {wanted} objects are wanted");
    (faults.calls(), wanted)
}
