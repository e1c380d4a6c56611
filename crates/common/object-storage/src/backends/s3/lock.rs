//! Reads and extends the Object Lock retention of an existing object.

use chrono::DateTime;
use eyrie_basics::UnixMillis;
use reqwest::Method;

use super::client::{Call, Client, Failure};
use super::response::ErrorResponse;
use crate::ErrorKind;
use crate::backends::xml;
use crate::key::Key;
use crate::store_error::StoreError;
use crate::write_settings::{ObjectLock, lock_date};

/// Locks the current version as a new one would be. A lock that lasts longer stays.
pub(super) async fn extend_lock(client: &Client, key: &Key, lock: ObjectLock) -> Result<(), StoreError> {
    let until = lock.end(UnixMillis::now());
    let body = format!(
        "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{}</Mode>\
         <RetainUntilDate>{}</RetainUntilDate></Retention>",
        lock.mode.as_str(),
        lock_date(until)
    );
    let call = Call::new(Method::PUT, key.as_str(), &[("retention", "")]).with_checked_body(body.into()).await?;

    let fault = match client.text(&call).await {
        Ok(_) => return Ok(()),
        Err(failure) => StoreError::from(failure),
    };
    // stores refuse to shorten a lock
    let may_last_longer = matches!(fault.kind, ErrorKind::Locked | ErrorKind::Denied);
    let is_later = |end: UnixMillis| end.0 / 1000 >= until.timestamp();
    if may_last_longer && read_end(client, key).await.ok().flatten().is_some_and(is_later) {
        return Ok(());
    }
    Err(fault)
}

/// The end of the present lock; `None` if there is none.
pub(super) async fn read_end(client: &Client, key: &Key) -> Result<Option<UnixMillis>, StoreError> {
    let response = match client.text(&Call::new(Method::GET, key.as_str(), &[("retention", "")])).await {
        Err(Failure::Refused(refusal)) if means_no_lock(&refusal) => return Ok(None),
        response => response?,
    };

    let mut end = None;
    let parsed = xml::read(&response, "Retention", |element| {
        if element.name == "RetainUntilDate" {
            end = DateTime::parse_from_rfc3339(&element.text).ok();
        }
    });
    // a store that does not know the request may return the object
    Ok(parsed.ok().and(end).map(|end| UnixMillis(end.timestamp_millis())))
}

/// Whether the object, the bucket or the store has no Object Lock.
fn means_no_lock(refusal: &ErrorResponse) -> bool {
    const CODES: [&str; 5] = [
        "NoSuchObjectLockConfiguration",
        "ObjectLockConfigurationNotFoundError",
        "InvalidRequest",
        "InvalidBucketState",
        "NotImplemented",
    ];
    CODES.contains(&refusal.code.as_str())
        || matches!(refusal.status, 404 | 405 | 501) && refusal.code != "NoSuchBucket"
}
