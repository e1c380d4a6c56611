//! The tests that take more than a minute.

#[allow(dead_code, reason = "the quick tests use the rest")]
#[path = "../environment/mod.rs"]
mod environment;
#[allow(unused_imports, reason = "the quick tests use the rest")]
#[path = "../fake_milvus/mod.rs"]
mod fake_milvus;
#[path = "../../../formats/tests/common/format_rules.rs"]
mod format_rules;

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::store::State;
use eyrie_milvus_logical::verify;
use eyrie_object_storage::progress::Reporter;
use futures::TryStreamExt;

use self::environment::{until, world_of_version};
use self::fake_milvus::Held;

/// Interrupted at every call to Milvus, the repeated backup is complete, and no snapshot remains that would keep files
/// forever.
#[tokio::test]
async fn heavy_exports_are_killed_at_every_call_to_milvus() {
    let mut calls = usize::MAX;
    for held in [Held::Before, Held::After] {
        for number in 1..calls {
            let world = world_of_version("v3.0.1").await;
            world.fake_milvus.add("birds", &[(4, 1)]).await;
            let done = until(&world, number, held, world.create("one")).await;
            let at_its_end = done.is_some();
            if let Some(done) = done {
                assert!(done.unwrap().failed.is_empty());
            } else {
                assert!(matches!(world.states().await.as_slice(), [] | [(_, State::Incomplete)]), "{held:?} {number}");
                world.create("one").await.unwrap();
            }
            assert_eq!(world.fake_milvus.snapshots(), Vec::<String>::new(), "{held:?} {number}");
            let name = BackupName::parse("one").unwrap();
            let found = verify::verify(&world.clients.store, &name, true, &Reporter::none()).await.unwrap();
            assert_eq!(found.faults, Vec::<String>::new(), "{held:?} {number}");
            let rows: Vec<_> = world.clients.store.bucket().list("one/bundle/").try_collect().await.unwrap();
            // Eight insert logs, one delta log, the segment file and the description: all from the same export.
            assert_eq!(rows.len(), 11, "{held:?} {number}: {rows:?}");
            // A read-only call is never held after it takes effect.
            if at_its_end && held == Held::Before {
                assert!(number > 12, "only {number} calls");
                calls = number;
                break;
            }
        }
    }
}
