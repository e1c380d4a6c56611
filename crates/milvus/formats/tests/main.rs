//! The integration tests of this package, as one program: each further one would be compiled and linked by itself.

mod census;
mod common;
mod damage;
mod doubts;
mod downgrade;
mod file_ends;
mod generated;
mod golden;
mod histories;
mod imports;
mod layouts;
mod logical;
mod restores;
mod salvage;
mod snapshot_jobs;
mod transactions;
mod version_3;
mod wal;
mod wal_release_3;
mod wal_segments;
mod woodpecker;
