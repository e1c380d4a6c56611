//! Extends the Object Lock retention of an existing object.

use chrono::{DateTime, Utc};
use eyrie_basics::UnixMillis;
use reqwest::Method;

use super::client::{Call, Client};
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
    if may_last_longer && read_end(client, key).await.is_some_and(|end| end.timestamp() >= until.timestamp()) {
        return Ok(());
    }
    Err(fault)
}

/// The end of the present lock; `None` if there is none, or it can't be read.
async fn read_end(client: &Client, key: &Key) -> Option<DateTime<Utc>> {
    let response = client.text(&Call::new(Method::GET, key.as_str(), &[("retention", "")])).await.ok()?;

    let mut end = None;
    let parsed = xml::read(&response, "Retention", |element| {
        if element.name == "RetainUntilDate" {
            end = DateTime::parse_from_rfc3339(&element.text).ok();
        }
    });
    parsed.ok().and(end).map(|end| end.to_utc())
}
