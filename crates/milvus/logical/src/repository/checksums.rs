//! Content hashes in manifests: BLAKE3 in new manifests, SHA-256 in older ones.

use eyrie_basics::hex;
use eyrie_milvus_formats::logical::manifest::Object;
use eyrie_object_storage::bucket::Hash;
use sha2::Digest;

/// The hash algorithm of new manifests. Without support by the CPU, SHA-256 takes longer than the copy.
pub(crate) const HASH: Hash = Hash::Blake3;

/// The hash that a manifest records for an object, with its algorithm.
pub(crate) fn listed(object: &Object) -> Option<(Hash, &str)> {
    let blake3 = object.blake3.as_deref().map(|sum| (Hash::Blake3, sum));
    blake3.or_else(|| object.sha256.as_deref().map(|sum| (Hash::Sha256, sum)))
}

/// Whether the bytes match the hash in the manifest.
pub(crate) fn matches(object: &Object, bytes: &[u8]) -> bool {
    listed(object).is_some_and(|(hash, sum)| hex(&hash.of(bytes)) == sum)
}

/// 16 characters that stand for these bytes in stored names.
pub(crate) fn short_hash(bytes: impl AsRef<[u8]>) -> String {
    hex(&sha2::Sha256::digest(bytes)[..8])
}
