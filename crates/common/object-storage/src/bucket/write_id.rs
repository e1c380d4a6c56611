//! Tells the writes of one name apart by their metadata, where the store allows that.

use std::time::{Duration, UNIX_EPOCH};

use super::Bucket;
use crate::object_store::{Stat, StoreId};

/// The coarsest times of a file system.
const COARSE_TIME_STEP: Duration = Duration::from_secs(2);
/// An MD5, or a random number in its place.
const DIGEST_DIGITS_MIN: usize = 32;

impl Bucket {
    /// Identifies the write that `stat` describes: another content of the same name has another ID. A listing and the
    /// headers of a response give the same one. `None` if this store might not show another write, or the object can't
    /// be read.
    pub fn write_id(&self, stat: &Stat) -> Option<String> {
        identify(&self.shared.body.store(), stat)
    }
}

fn identify(store: &StoreId, stat: &Stat) -> Option<String> {
    // Azure quotes a tag in headers only
    let tag = stat.etag.as_deref()?.trim_matches('"');
    let modified = stat.modified?;
    let time = modified.duration_since(UNIX_EPOCH).ok()?;
    if tag.is_empty() || tag.starts_with("W/") || stat.is_frozen {
        return None;
    }

    // headers have whole seconds
    let id = format!("{} {} {tag}", stat.len, time.as_secs());
    match store {
        // gateways to file systems have constant tags, or derive them from a time in seconds
        StoreId::S3 { .. } => is_digest(tag).then_some(id),
        // these tags count writes, so another bucket may have the same
        StoreId::Other { endpoint, bucket, .. } => Some(format!("{id} {endpoint} {bucket}")),
        // the tag of a file has its time, which a coarse clock may give to the next write, too
        StoreId::Unique => {
            let is_past = || modified.elapsed().is_ok_and(|age| age > COARSE_TIME_STEP);
            (time.subsec_nanos() != 0 || is_past()).then_some(id)
        }
    }
}

/// The entity tag of a multipart upload is followed by the number of parts.
fn is_digest(tag: &str) -> bool {
    let digits = tag.split('-').next().unwrap_or_default();
    digits.len() >= DIGEST_DIGITS_MIN
        && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        && digits.bytes().any(|digit| digit != b'0')
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    const MD5: &str = "9e107d9d372bb6826bd81d3542a419d6";

    fn stat(tag: &str, at_ms: u64) -> Stat {
        let modified = Some(UNIX_EPOCH + Duration::from_millis(at_ms));
        Stat { len: 3, etag: Some(tag.to_owned()), modified, ..Stat::default() }
    }

    fn s3() -> StoreId {
        StoreId::S3 { endpoint: "server".into(), bucket: "a".into(), access_key: String::new() }
    }

    fn azure(bucket: &str) -> StoreId {
        StoreId::Other { scheme: "az", endpoint: "server".into(), bucket: bucket.into() }
    }

    #[test]
    fn a_listing_and_a_header_identify_the_same_write() {
        for (store, tag) in [(s3(), MD5.to_owned()), (s3(), format!("{MD5}-12")), (azure("a"), "0x8D1".to_owned())] {
            let listed = identify(&store, &stat(&tag, 5_789));
            assert!(listed.is_some(), "{tag}");
            assert_eq!(listed, identify(&store, &stat(&format!("\"{tag}\""), 5_000)));
            assert_ne!(listed, identify(&store, &stat(&format!("1{tag}"), 5_789)));
            assert_ne!(listed, identify(&store, &stat(&tag, 4_789)));
        }
    }

    #[test]
    fn a_counted_tag_holds_for_its_own_bucket_only() {
        assert_ne!(identify(&azure("a"), &stat("0x8D1", 5_000)), identify(&azure("b"), &stat("0x8D1", 5_000)));
    }

    #[test]
    fn metadata_that_may_hide_a_write_identifies_none() {
        for tag in ["", "00000000000000000000000000000000-1", "65a1b2c3-3", &format!("W/\"{MD5}\"")] {
            assert_eq!(identify(&s3(), &stat(tag, 5_000)), None, "{tag}");
        }
        assert_eq!(identify(&s3(), &Stat { modified: None, ..stat(MD5, 5_000) }), None);
        assert_eq!(identify(&s3(), &Stat { is_frozen: true, ..stat(MD5, 5_000) }), None);

        let soon_secs = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 3600;
        assert_eq!(identify(&StoreId::Unique, &stat("file", soon_secs * 1000)), None);
        assert!(identify(&StoreId::Unique, &stat("file", 5_000)).is_some());
    }
}
