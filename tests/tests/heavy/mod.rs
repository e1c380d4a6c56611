//! The tests of `./scripts/test --all`: they need root or further programs, or take minutes.

mod alerts;
mod ci_script;
mod cluster_faults;
mod deploy;
mod disaster;
mod disaster_rounds;
mod etcd_pasts;
mod every_command;
mod failover;
pub(crate) mod foreign_stores;
mod init;
mod life;
mod logical;
mod machine;
mod pods;
mod rolling_upgrade;
mod salvage;
mod scale;
mod slow_log;
mod story;
