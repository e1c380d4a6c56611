//! Deletes many objects with one request.

use quick_xml::escape::escape;
use reqwest::Method;

use super::client::{Call, Client};
use super::place::no_address;
use crate::backends::xml;
use crate::key::Key;
use crate::store_error::StoreError;

/// Returns `false` if any object may remain.
pub(super) async fn delete_batch(client: &Client, keys: &[Key]) -> Result<bool, StoreError> {
    // a store may trim or normalize these names, and delete another object
    let is_ambiguous = |key: &Key| {
        no_address(key.as_str()).is_some() || key.as_str().contains(|c: char| c.is_whitespace() || c.is_control())
    };
    if keys.iter().any(is_ambiguous) {
        return Ok(false);
    }

    let mut body = String::from("<Delete><Quiet>true</Quiet>");
    for key in keys {
        body.extend(["<Object><Key>", &*escape(key.as_str()), "</Key></Object>"]);
    }
    let call = Call::new(Method::POST, "", &[("delete", "")]).with_checked_body((body + "</Delete>").into()).await?;

    let response = client.text(&call).await?;
    let mut has_errors = false;
    let parsed = xml::read(&response, "DeleteResult", |element| has_errors |= element.name == "Error");
    Ok(parsed.is_ok() && !has_errors)
}
