//! Maintenance of an archive: detection of tampering, interrupted retention, rebuilding the index, consistency of
//! metadata and objects, outages, and stores without conditional writes.

mod deploy;
mod expiry;
mod fast_milvus;
mod holds;
mod index;
mod large_index;
mod old_age;
mod outages;
mod pack_upkeep;
mod packs;
mod pair;
mod proofs;
mod recipients;
mod replica;
mod replica_rows;
mod requests;
mod sample;
mod shards;
mod slices;
mod tampering;
mod traffic;
mod unconditional;
