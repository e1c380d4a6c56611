//! The tests that need a real etcd, or mount a small disk.

mod full_disk;
mod interop;
mod interop_export;
mod interop_migrate;
mod interop_restore;
