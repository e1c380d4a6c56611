//! The hash that `Maintenance.Hash` returns, used in tests to compare members.

use eyrie_state::{Bucket, TableFault, record};

use super::Source;

/// CRC-32C over the names, keys and values of all buckets, except for the applied log position, which may differ
/// between equal members.
///
/// # Errors
/// [`TableFault`] if the tables are corrupt.
pub fn hash_all(source: &impl Source) -> Result<u32, TableFault> {
    let mut crc = 0;
    for bucket in Bucket::ALL {
        // In etcd's order, bucket `key` is between `cluster` and `lease`.
        if bucket == Bucket::Lease {
            crc = crc32c::crc32c_append(crc, b"key");
            source.history(&mut |at, tombstone, value| {
                let (key, len) = record::position_key(at, tombstone);
                crc = crc32c::crc32c_append(crc, &key[..len]);
                crc = crc32c::crc32c_append(crc, value);
                true
            })?;
        }
        crc = crc32c::crc32c_append(crc, bucket.name().as_bytes());
        source.small(bucket, &mut |key, value| {
            let is_log_position = bucket == Bucket::Meta && matches!(key, b"consistent_index" | b"term");
            if !is_log_position {
                crc = crc32c::crc32c_append(crc, key);
                crc = crc32c::crc32c_append(crc, value);
            }
        })?;
    }
    Ok(crc)
}
