//! The integration tests of this package, as one program: each further one would be compiled and linked by itself.

mod bbolt;
mod datadir;
mod releases;
mod tables;
mod transfer;
mod wal;
mod wal_bounds;
mod wal_records;
