//! Receives the body of an upload, and compares it with every checksum that the client sent.

use std::io;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::{StreamExt, TryStreamExt};
use s3s::checksum::ChecksumHasher;
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Request, S3Result, StdError, s3_error};

use super::Api;
use crate::overlay::Blob;

const CRC32: &str = "x-amz-checksum-crc32";
const CRC32C: &str = "x-amz-checksum-crc32c";
const CRC64: &str = "x-amz-checksum-crc64nvme";
const SHA1: &str = "x-amz-checksum-sha1";
const SHA256: &str = "x-amz-checksum-sha256";

impl Api {
    pub(super) async fn receive<T>(&self, body: Option<StreamingBlob>, request: &S3Request<T>) -> S3Result<Arc<Blob>> {
        let header = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
        let trailers = header("x-amz-trailer").unwrap_or_default();
        let is_announced =
            |name: &str| header(name).is_some() || trailers.split(',').any(|one| one.trim().eq_ignore_ascii_case(name));
        let mut hasher = ChecksumHasher {
            crc32: is_announced(CRC32).then(Default::default),
            crc32c: is_announced(CRC32C).then(Default::default),
            crc64nvme: is_announced(CRC64).then(Default::default),
            sha1: is_announced(SHA1).then(Default::default),
            sha256: is_announced(SHA256).then(Default::default),
        };
        let content = futures::stream::iter(body).flatten().map_err(invalid_body).boxed();
        let content = content.inspect_ok(|block| hasher.update(block));
        let blob = self.bucket.overlay.write_blob(content).await.map_err(|error| self.write_failed(error))?;
        let len = header("x-amz-decoded-content-length").or(header("content-length"));
        if len.is_some_and(|len| len.parse() != Ok(blob.record.len)) {
            return Err(s3_error!(IncompleteBody));
        }
        let sums = hasher.finalize();
        let trailers = request.trailing_headers.as_ref().and_then(|all| all.take());
        let computed = [
            ("content-md5", header("content-md5").map(|_| BASE64_STANDARD.encode(blob.record.md5))),
            (CRC32, sums.checksum_crc32),
            (CRC32C, sums.checksum_crc32c),
            (CRC64, sums.checksum_crc64nvme),
            (SHA1, sums.checksum_sha1),
            (SHA256, sums.checksum_sha256),
        ];
        for (name, computed) in computed {
            let sent = header(name).or_else(|| trailers.as_ref()?.get(name)?.to_str().ok());
            if computed.is_some() && computed.as_deref() != sent {
                return Err(s3_error!(BadDigest, "The data does not match {name}."));
            }
        }
        Ok(blob)
    }
}

/// `s3s` does not export the types of these errors.
fn invalid_body(error: StdError) -> io::Error {
    let cause = error.to_string();
    let response: S3Error = if cause.contains("SignatureMismatch") {
        s3_error!(SignatureDoesNotMatch)
    } else if cause.contains("Sha256Mismatch") {
        s3_error!(BadDigest, "The data does not match x-amz-content-sha256.")
    } else {
        s3_error!(IncompleteBody, "{cause}")
    };
    io::Error::other(response)
}
