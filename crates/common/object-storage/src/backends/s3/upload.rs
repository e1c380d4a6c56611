//! Multipart uploads. The object becomes visible when the store completes the upload.

use std::collections::BTreeMap;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest, Md5};
use quick_xml::escape::escape;
use reqwest::{Method, Response};
use tokio::task::JoinSet;

use super::client::{Call, Client, Failure};
use super::response::{stat, value};
use crate::ErrorKind;
use crate::bucket::hash::crc32c_append;
use crate::bucket::part_buffers::SparePart;
use crate::bucket::retry::Attempts;
use crate::key::Key;
use crate::limits::{PARTS_AT_ONCE, SLOWEST_SERVER_COPY_BYTES_PER_SEC};
use crate::object_store::Parts;
use crate::store_error::StoreError;

const CRC_HEADER: &str = "x-amz-checksum-crc32c";

pub(super) struct Upload {
    client: Client,
    key: Key,
    id: String,
    attempts: Attempts,
    /// Uploads in flight, which return part number and entity tag.
    sending: JoinSet<Result<(usize, String), StoreError>>,
    /// Entity tags of completed parts.
    arrived: BTreeMap<usize, String>,
    begun: usize,
}

impl Upload {
    pub(super) async fn begin(
        client: &Client,
        key: &Key,
        headers: Vec<(&'static str, String)>,
        attempts: Attempts,
    ) -> Result<Self, StoreError> {
        let call = Call { headers, ..Call::new(Method::POST, key.as_str(), &[("uploads", "")]) };
        let text = client.text(&call).await?;
        // rclone has another name for the root element
        let of_rclone = |error| value(&text, "InitiateMultipartUpload", "UploadId").or(Err(error));
        Ok(Self {
            client: client.clone(),
            key: key.clone(),
            id: value(&text, "InitiateMultipartUploadResult", "UploadId").or_else(of_rclone)?,
            attempts,
            sending: JoinSet::new(),
            arrived: BTreeMap::new(),
            begun: 0,
        })
    }

    /// Copies `len` bytes server-side as the next part. `headers` specify the source.
    pub(super) async fn copy_part(&mut self, headers: Vec<(&'static str, String)>, len: u64) -> Result<(), StoreError> {
        self.begun += 1;
        let number = self.begun.to_string();
        let query = [("partNumber", number.as_str()), ("uploadId", self.id.as_str())];
        let call = Call { headers, ..Call::new(Method::PUT, self.key.as_str(), &query) };
        let attempts = self.attempts.waiting(10, len / SLOWEST_SERVER_COPY_BYTES_PER_SEC);
        let copied = attempts.run(|| async {
            let text = self.client.text(&call).await?;
            value(&text, "CopyPartResult", "ETag")
        });
        let mark = copied.await?;
        self.arrived.insert(self.begun, mark);
        Ok(())
    }

    /// Waits for one of the parts in flight.
    async fn wait(&mut self) -> Result<(), StoreError> {
        if let Some(joined) = self.sending.join_next().await {
            let (number, mark) = joined.map_err(|error| StoreError::of_task("an upload task", &error))??;
            self.arrived.insert(number, mark);
        }
        Ok(())
    }

    async fn complete(&self) -> Result<(), StoreError> {
        let part = |(number, mark): (&usize, &String)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", escape(mark))
        };
        let parts: String = self.arrived.iter().map(part).collect();
        let mut call = Call::new(Method::POST, self.key.as_str(), &[("uploadId", self.id.as_str())]);
        call.body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").into();
        let attempts = self.attempts.waiting(10, 0);
        let completed = attempts.run(|| async {
            match self.client.text(&call).await {
                // The response to an earlier attempt was lost, or the upload was aborted elsewhere.
                Err(Failure::Refused(refusal)) if refusal.code == "NoSuchUpload" => {
                    if self.is_there().await? {
                        return Ok(());
                    }
                    let cause = "the object store has lost the parts of this object";
                    Err(StoreError::permanent(ErrorKind::Unavailable, cause))
                }
                done => done.map(drop).map_err(StoreError::from),
            }
        });
        completed.await
    }

    /// Whether the object consists of these parts.
    async fn is_there(&self) -> Result<bool, StoreError> {
        match self.client.send(&Call::new(Method::HEAD, self.key.as_str(), &[])).await {
            Ok(response) => Ok(stat(response.headers())?.etag.is_some_and(|mark| self.is_mark_of_all(&mark))),
            Err(Failure::Refused(refusal)) if refusal.status == 404 => Ok(false),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Whether the entity tag matches the parts: S3 uses the MD5 of their MD5s and their number. With other formats the
    /// result is false.
    fn is_mark_of_all(&self, mark: &str) -> bool {
        let mut all = Md5::new();
        for mark in self.arrived.values() {
            let Some(sum) = sum_of(mark) else { return false };
            all.update(sum.to_be_bytes());
        }
        let all = u128::from_be_bytes(all.finalize().into());
        mark.trim_matches('"') == format!("{all:032x}-{}", self.arrived.len())
    }
}

/// The MD5 in the entity tag of a part.
fn sum_of(mark: &str) -> Option<u128> {
    let digits = mark.trim_matches('"');
    if digits.len() == 32 { u128::from_str_radix(digits, 16).ok() } else { None }
}

/// Sends a part with a checksum that the store checks. A CRC-32C is used where it can be: an MD5 takes more time than
/// encryption and SHA-256 together.
async fn send(client: &Client, key: &str, id: &str, number: usize, part: Bytes) -> Result<String, StoreError> {
    let number = number.to_string();
    let call = Call::new(Method::PUT, key, &[("partNumber", number.as_str()), ("uploadId", id)]);

    if client.checks_crc() {
        let sum = STANDARD.encode(crc32c_append(0, &part).to_be_bytes());
        let call = Call { headers: vec![(CRC_HEADER, sum.clone())], body: part.clone(), ..call.clone() };
        match client.send(&call).await {
            Ok(response) if response.headers().get(CRC_HEADER).is_some_and(|checked| checked == sum.as_str()) => {
                return entity_tag(&response);
            }
            Ok(_) => client.stop_sending_crc(),
            Err(Failure::Refused(refusal)) if matches!(refusal.status, 400 | 501) => {}
            Err(failure) => return Err(failure.into()),
        }
    }

    let call = call.with_checked_body(part).await?;
    entity_tag(&client.send(&call).await?)
}

fn entity_tag(response: &Response) -> Result<String, StoreError> {
    let mark = response.headers().get("etag").and_then(|mark| mark.to_str().ok()).map(str::to_owned);
    mark.ok_or_else(|| StoreError::transient("the object store did not confirm a part with its ETag"))
}

#[async_trait]
impl Parts for Upload {
    async fn push(&mut self, part: Bytes) -> Result<(), StoreError> {
        while self.sending.len() >= PARTS_AT_ONCE {
            self.wait().await?;
        }
        self.begun += 1;
        let client = self.client.clone();
        let key = self.key.clone();
        let id = self.id.clone();
        let number = self.begun;
        let attempts = self.attempts.sending(part.len());
        let spare = SparePart::try_take();
        let has_spare = spare.is_some();
        self.sending.spawn(async move {
            let _spare = spare;
            let sent = attempts.run(|| send(&client, key.as_str(), &id, number, part.clone()));
            Ok((number, sent.await?))
        });

        while !has_spare && !self.sending.is_empty() {
            self.wait().await?;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        while !self.sending.is_empty() {
            self.wait().await?;
        }
        self.complete().await
    }

    async fn abort(&mut self) -> Result<(), StoreError> {
        self.sending.shutdown().await;
        let call = Call::new(Method::DELETE, self.key.as_str(), &[("uploadId", self.id.as_str())]);
        Ok(self.client.text(&call).await.map(drop)?)
    }
}
