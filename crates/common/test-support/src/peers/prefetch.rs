//! Fetches the peers of a whole tier side by side, so that no test waits for a download.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};

use crate::brokers::Product as Broker;
use crate::object_servers::Product;
use crate::peers::{self, ETCD_RELEASES};
use crate::tiers::Tier;

/// The peers that are fetched at a time. Some wait for the network, and others compile.
const LANES: usize = 6;

type Fetch = fn() -> Result<PathBuf>;

const STANDARD: &[Fetch] =
    &[peers::minio, peers::etcd, peers::milvus, peers::moto, peers::old_etcd, peers::python_client];

/// The slowest come first.
const HEAVY: &[Fetch] = &[
    peers::earlier_eyrie,
    || Broker::Pulsar.fetch(),
    peers::pods,
    peers::rust_client,
    || peers::etcd_release(ETCD_RELEASES[0]),
    || peers::etcd_release(ETCD_RELEASES[1]),
    || peers::woodpecker("v0.1.6"),
    || peers::woodpecker("v0.1.29"),
    || Broker::Kafka.fetch(),
    || peers::object_server(Product::FakeGcs),
    || peers::object_server(Product::Azurite),
    || peers::object_server(Product::SeaweedFs),
    || peers::object_server(Product::Rclone),
    peers::newer_milvus_python,
    peers::s3_client,
    peers::browser_tools,
    peers::kubernetes,
    peers::helm,
    peers::api_server,
    peers::actionlint,
    peers::cargo_deny,
];

/// Fetches the peers of the current tier, and prints their paths.
pub fn fetch_for_tier() -> Result<()> {
    let wanted = match Tier::current() {
        Tier::Quick => Vec::new(),
        Tier::Standard => STANDARD.to_vec(),
        Tier::All => [STANDARD, HEAVY].concat(),
    };

    let next = AtomicUsize::new(0);
    let failed = AtomicUsize::new(0);
    let run_lane = || {
        while let Some(fetch) = wanted.get(next.fetch_add(1, Ordering::Relaxed)) {
            match fetch() {
                Ok(path) => println!("{}", path.display()),
                Err(error) => {
                    eprintln!("{error:#}");
                    failed.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..LANES {
            scope.spawn(run_lane);
        }
    });

    let failed = failed.into_inner();
    ensure!(failed == 0, "{failed} of {} peers could not be fetched; the next run tries only those", wanted.len());
    Ok(())
}
