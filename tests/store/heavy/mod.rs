//! The tests of `./scripts/test --all`: they need root or further programs, or take minutes.

mod cluster_faults;
mod etcd_pasts;
mod failover;
mod slow_log;
