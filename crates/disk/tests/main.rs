//! The integration tests of this package, as one program: each further one would be compiled and linked by itself.

mod bbolt;
mod crash;
mod datadir;
mod full_disk;
mod interop;
mod interop_export;
mod interop_migrate;
mod interop_restore;
mod releases;
mod tables;
mod transfer;
mod wal;
