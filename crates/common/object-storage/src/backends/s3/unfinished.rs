//! Lists multipart uploads that were neither completed nor aborted, with the sizes of their parts.

use reqwest::Method;

use super::client::{Call, Client};
use super::store::collect_pages;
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
    let mut uploads = Vec::new();
    for name in collect_pages(attempts, |after| uploads_page(client, prefix, after)).await? {
        let sizes = collect_pages(attempts, |after| parts_page(client, &name, after)).await;
        match sizes {
            Ok(sizes) => {
                uploads.push(UnfinishedUpload { key: name.0, len: sizes.into_iter().fold(0, u64::saturating_add) })
            }
            // completed or aborted since it was listed
            Err(fault) if fault.kind == ErrorKind::NotFound => {}
            Err(fault) => return Err(fault),
        }
    }
    Ok(uploads)
}

/// One page of uploads, and where the next one begins.
async fn uploads_page(
    client: &Client,
    prefix: &str,
    after: Option<UploadName>,
) -> Result<(Vec<UploadName>, Option<UploadName>), StoreError> {
    let mut call = Call::new(Method::GET, "", &[("prefix", prefix), ("uploads", "")]);
    if let Some((key, id)) = &after {
        call.query.extend([("key-marker", key.as_str()), ("upload-id-marker", id.as_str())]);
    }
    let text = client.text(&call).await?;

    let mut names = Vec::new();
    let mut name = UploadName::default();
    let mut next = UploadName::default();
    let mut is_cut = false;
    let read = xml::read(&text, "ListMultipartUploadsResult", |element| match (element.parent, element.name) {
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

/// The sizes of one page of parts, and where the next one begins.
async fn parts_page(
    client: &Client,
    name: &UploadName,
    after: Option<String>,
) -> Result<(Vec<u64>, Option<String>), StoreError> {
    let mut call = Call::new(Method::GET, &name.0, &[("uploadId", name.1.as_str())]);
    call.query.extend(after.as_deref().map(|part| ("part-number-marker", part)));
    let text = client.text(&call).await?;

    let mut sizes = Vec::new();
    let mut next = String::new();
    let mut is_cut = false;
    let mut take = |element: xml::Element<'_>| match (element.parent, element.name) {
        ("Part", "Size") => sizes.push(element.text.trim().parse::<u64>()),
        (_, "NextPartNumberMarker") => next = element.text,
        (_, "IsTruncated") => is_cut = element.text == "true",
        _ => {}
    };
    // some stores name the root element after the response
    let root = if text.contains("<ListPartsResponse") { "ListPartsResponse" } else { "ListPartsResult" };
    xml::read(&text, root, &mut take).map_err(unreadable)?;
    let sizes: Result<Vec<u64>, _> = sizes.into_iter().collect();
    Ok((sizes.map_err(|error| unreadable(StoreError::transient(error.to_string())))?, is_cut.then_some(next)))
}

fn unreadable(error: StoreError) -> StoreError {
    error.context("the object store's list of uploads cannot be read")
}
