//! Lists multipart uploads that were neither completed nor aborted, with the sizes of their parts.

use reqwest::Method;

use super::client::{Call, Client};
use super::store::repeated_page;
use crate::ErrorKind;
use crate::backends::xml;
use crate::bucket::retry::Attempts;
use crate::object_store::UnfinishedUpload;
use crate::store_error::StoreError;

/// The name of an upload's object, and the upload's ID.
type UploadName = (String, String);

/// The uploads of names that start with `prefix`.
pub(super) async fn list(
    client: &Client,
    prefix: &str,
    attempts: Attempts,
) -> Result<Vec<UnfinishedUpload>, StoreError> {
    let (mut uploads, mut after) = (Vec::new(), None);
    loop {
        let (names, next) = attempts.run(|| uploads_page(client, prefix, after.as_ref())).await?;
        for name in names {
            match parts_len(client, &name, attempts).await {
                Ok(len) => uploads.push(UnfinishedUpload { key: name.0, len }),
                // completed or aborted since it was listed
                Err(fault) if fault.kind == ErrorKind::NotFound => {}
                Err(fault) => return Err(fault),
            }
        }
        match next {
            None => return Ok(uploads),
            Some(_) if next == after => return Err(repeated_page()),
            Some(_) => after = next,
        }
    }
}

/// One page of uploads, and where the next one begins.
async fn uploads_page(
    client: &Client,
    prefix: &str,
    after: Option<&UploadName>,
) -> Result<(Vec<UploadName>, Option<UploadName>), StoreError> {
    let mut call = Call::new(Method::GET, "");
    call.query = vec![("prefix", prefix), ("uploads", "")];
    if let Some((key, id)) = after {
        call.query.extend([("key-marker", key.as_str()), ("upload-id-marker", id.as_str())]);
    }
    let text = client.text(&call).await?;

    let (mut names, mut name, mut next, mut is_cut) = (Vec::new(), UploadName::default(), UploadName::default(), false);
    let read = xml::read(&text, "ListMultipartUploadsResult", |element| match (element.parent(), element.name) {
        ("Upload", "Key") => name.0 = element.text,
        ("Upload", "UploadId") => name.1 = element.text,
        (_, "Upload") => names.push(std::mem::take(&mut name)),
        (_, "NextKeyMarker") => next.0 = element.text,
        (_, "NextUploadIdMarker") => next.1 = element.text,
        (_, "IsTruncated") => is_cut = element.text == "true",
        _ => {}
    });
    read.map_err(unreadable)?;
    Ok((names, is_cut.then_some(next)))
}

async fn parts_len(client: &Client, name: &UploadName, attempts: Attempts) -> Result<u64, StoreError> {
    let (mut total, mut after) = (0u64, None::<String>);
    loop {
        let (len, next) = attempts.run(|| parts_page(client, name, after.as_deref())).await?;
        total = total.saturating_add(len);
        match next {
            None => return Ok(total),
            Some(_) if next == after => return Err(repeated_page()),
            Some(_) => after = next,
        }
    }
}

/// The length of one page of parts, and where the next one begins.
async fn parts_page(
    client: &Client,
    name: &UploadName,
    after: Option<&str>,
) -> Result<(u64, Option<String>), StoreError> {
    let mut call = Call::new(Method::GET, &name.0);
    call.query = vec![("uploadId", name.1.as_str())];
    call.query.extend(after.map(|part| ("part-number-marker", part)));
    let text = client.text(&call).await?;

    let (mut sizes, mut next, mut is_cut) = (Vec::new(), String::new(), false);
    let mut take = |element: xml::Element<'_>| match (element.parent(), element.name) {
        ("Part", "Size") => sizes.push(element.text.trim().parse::<u64>()),
        (_, "NextPartNumberMarker") => next = element.text,
        (_, "IsTruncated") => is_cut = element.text == "true",
        _ => {}
    };
    // some stores name the root element after the response
    let root = if text.contains("<ListPartsResponse") { "ListPartsResponse" } else { "ListPartsResult" };
    xml::read(&text, root, &mut take).map_err(unreadable)?;
    let len = sizes.into_iter().try_fold(0u64, |sum, size| size.map(|size| sum.saturating_add(size)));
    Ok((len.map_err(|error| unreadable(StoreError::transient(error.to_string())))?, is_cut.then_some(next)))
}

fn unreadable(error: StoreError) -> StoreError {
    error.context("the object store's list of uploads cannot be read")
}
