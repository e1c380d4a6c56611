//! Maintenance of an archive: detection of tampering, interrupted retention, rebuilding the index, and consistency
//! of metadata and objects.

mod deploy;
mod expiry;
mod fast_milvus;
mod holds;
mod index;
mod large_index;
mod old_age;
mod pack_upkeep;
mod packs;
mod pair;
mod proofs;
mod replaced;
mod replica;
mod replica_rows;
mod shards;
mod slices;
mod tampering;
mod target_check;
mod traffic;
