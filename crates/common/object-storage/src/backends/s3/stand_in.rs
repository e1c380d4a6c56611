//! An S3 server for tests, with switches for the differences between real stores.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use eyrie_basics::hex;
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;
use quick_xml::escape::escape;

const CRC_HEADER: &str = "x-amz-checksum-crc32c";

/// How the server treats `If-None-Match: *`.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Conditions {
    #[default]
    Enforced,
    /// Ignores the condition and overwrites, as MinIO did for some years.
    Ignored,
    /// Returns 404 for each new name, as MinIO RELEASE.2023-03-20 does.
    NoSuchKey,
    /// Returns 501, as Alibaba OSS and Backblaze B2 do.
    NotImplemented,
}

/// How a server that calls itself MinIO treats a CRC-32C.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Crc {
    Checked,
    Ignored,
    Rejected,
}

/// How the server treats the lock of a write, and a request for it.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Locks {
    /// Ignores both: it returns the object.
    #[default]
    Unknown,
    /// Ignores the lock, and returns 501 for the request, as Garage does.
    NotImplemented,
    Applied,
    /// Applies the lock, but the client may not read it.
    Denied,
}

/// Behavior of the server.
#[derive(Default)]
pub(crate) struct Quirks {
    pub(crate) conditions: Conditions,
    pub(crate) locks: Locks,
    /// Rejects writes without a checksum, like a bucket with Object Lock.
    pub(crate) wants_checksum: bool,
    /// Set if the server calls itself MinIO.
    pub(crate) minio: Option<Crc>,
    /// Number of following parts that arrive with a changed byte.
    pub(crate) damaged_parts: u32,
    /// The only valid session token.
    pub(crate) token: Option<String>,
    /// Number of following requests to throttle.
    pub(crate) busy: u32,
    /// Rejects copies, although reads and writes are permitted.
    pub(crate) denies_copies: bool,
    /// The status of each response to a copy.
    pub(crate) fails_copies: Option<u16>,
    /// Number of copies and completed uploads that return status 200 with an error in the body.
    pub(crate) errors_in_success: u32,
    /// Number of uploads that are completed without a response.
    pub(crate) lost_completions: u32,
    /// The bucket's region. Requests for another region are redirected.
    pub(crate) region: Option<String>,
    /// Names per listing page.
    pub(crate) page: Option<usize>,
}

#[derive(Default)]
struct Store {
    ways: Quirks,
    /// Objects by path, including the bucket.
    objects: BTreeMap<String, (Bytes, String)>,
    uploads: BTreeMap<String, BTreeMap<usize, Bytes>>,
    /// The end of each object's lock.
    lock_ends: BTreeMap<String, String>,
    requests: usize,
}

/// A running server.
#[derive(Clone)]
pub(crate) struct StandIn {
    store: Arc<Mutex<Store>>,
    pub(crate) endpoint: String,
}

impl StandIn {
    pub(crate) async fn start(ways: Quirks) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let server = Self { store: Arc::new(Mutex::new(Store { ways, ..Store::default() })), endpoint };
        let app = axum::Router::new().fallback(respond).with_state(server.clone());
        tokio::spawn(async move { axum::serve(listener, app).await });
        server
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Quirks)) {
        change(&mut self.store().ways);
    }

    /// The paths of all objects.
    pub(crate) fn paths(&self) -> Vec<String> {
        self.store().objects.keys().cloned().collect()
    }

    pub(crate) fn requests(&self) -> usize {
        self.store().requests
    }

    fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn respond(State(server): State<StandIn>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    let mut store = server.store();
    let mut response = store.respond(&parts.method, &parts.uri, &parts.headers, body);
    if store.ways.minio.is_some() {
        response.headers_mut().insert("server", "MinIO".parse().unwrap());
    }
    if let Some(sum) = parts.headers.get(CRC_HEADER)
        && store.ways.minio == Some(Crc::Checked)
    {
        response.headers_mut().insert(CRC_HEADER, sum.clone());
    }
    response
}

fn error(status: u16, code: &str, message: &str) -> Response {
    let text =
        format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{}</Message></Error>", escape(message));
    (StatusCode::from_u16(status).unwrap(), text).into_response()
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8().unwrap().into_owned()
}

impl Store {
    fn respond(&mut self, method: &Method, uri: &Uri, headers: &HeaderMap, body: Bytes) -> Response {
        self.requests += 1;
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap().to_owned());
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let query: BTreeMap<String, String> = pairs
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .map(|(k, v)| (k.to_owned(), decoded(v)))
            .collect();
        let path = decoded(uri.path().strip_prefix('/').unwrap());
        let authorization = header("authorization").unwrap_or_default();
        assert!(authorization.starts_with("AWS4-HMAC-SHA256 Credential="), "{method} {uri} is not signed");
        if self.ways.token.is_some() && header("x-amz-security-token") != self.ways.token {
            return error(400, "ExpiredToken", "The provided token has expired.");
        }
        if let Some(region) =
            self.ways.region.clone().filter(|region| !authorization.contains(&format!("/{region}/s3/")))
        {
            let wrong = error(400, "AuthorizationHeaderMalformed", "the region is wrong");
            return ([("x-amz-bucket-region", region)], wrong).into_response();
        }
        if self.ways.busy > 0 {
            self.ways.busy -= 1;
            return error(503, "SlowDown", "Please reduce your request rate.");
        }
        self.lock_ends.extend(header("x-amz-object-lock-retain-until-date").map(|end| (path.clone(), end)));
        match method.as_str() {
            "GET" if query.contains_key("retention") => self.read_lock(&path),
            "GET" if !path.contains('/') => self.list(&path, &query),
            "GET" | "HEAD" => self.read(&path, header("range")),
            "PUT" => self.put(&path, &query, &header, body),
            "POST" => self.upload(&path, &query),
            "DELETE" => {
                match query.get("uploadId") {
                    Some(id) => drop(self.uploads.remove(id)),
                    None => drop(self.objects.remove(&path)),
                }
                StatusCode::NO_CONTENT.into_response()
            }
            _ => error(405, "MethodNotAllowed", ""),
        }
    }

    fn read_lock(&self, path: &str) -> Response {
        match (self.ways.locks, self.lock_ends.get(path)) {
            (Locks::Unknown, _) => self.read(path, None),
            (Locks::NotImplemented, _) => error(501, "NotImplemented", "GetObjectRetention"),
            (Locks::Denied, _) => error(403, "AccessDenied", "no right to perform s3:GetObjectRetention"),
            (Locks::Applied, None) => error(404, "NoSuchObjectLockConfiguration", "The object has no lock."),
            (Locks::Applied, Some(end)) => {
                format!("<Retention><RetainUntilDate>{end}</RetainUntilDate></Retention>").into_response()
            }
        }
    }

    fn read(&self, path: &str, range: Option<String>) -> Response {
        let Some((body, etag)) = self.objects.get(path) else {
            return error(404, "NoSuchKey", "The specified key does not exist.");
        };
        let mut response =
            Response::builder().header("etag", etag).header("last-modified", "Sat, 19 Dec 2026 10:00:00 GMT");
        let Some(range) = range else { return response.body(Body::from(body.clone())).unwrap() };
        let (start, end) = range.strip_prefix("bytes=").unwrap().split_once('-').unwrap();
        let start: usize = start.parse().unwrap();
        if start >= body.len() {
            return error(416, "InvalidRange", "The requested range is not satisfiable");
        }
        let end = end.parse().map_or(body.len(), |end: usize| (end + 1).min(body.len()));
        response = response.status(206).header("content-range", format!("bytes {start}-{}/{}", end - 1, body.len()));
        response.body(Body::from(body.slice(start..end))).unwrap()
    }

    fn put(
        &mut self,
        path: &str,
        query: &BTreeMap<String, String>,
        header: &dyn Fn(&str) -> Option<String>,
        mut body: Bytes,
    ) -> Response {
        let source = header("x-amz-copy-source");
        if let Some(source) = &source {
            if let Some(status) = self.ways.fails_copies {
                return error(status, "", "no copy");
            }
            if self.ways.denies_copies {
                return error(403, "AccessDenied", "no right to perform s3:GetObjectVersion");
            }
            if self.ways.errors_in_success > 0 {
                self.ways.errors_in_success -= 1;
                return error(200, "InternalError", "We encountered an internal error. Please try again.");
            }
            let Some((found, etag)) = self.objects.get(&decoded(&source[1..])) else {
                return error(404, "NoSuchKey", "The specified key does not exist.");
            };
            if header("x-amz-copy-source-if-match").is_some_and(|wanted| wanted != *etag) {
                return error(412, "PreconditionFailed", "a condition did not hold");
            }
            body = found.clone();
        } else {
            if header("if-none-match").is_some() {
                let is_there = self.objects.contains_key(path);
                match self.ways.conditions {
                    Conditions::Enforced if is_there => {
                        return error(412, "PreconditionFailed", "a condition did not hold");
                    }
                    Conditions::NoSuchKey if !is_there => {
                        return error(404, "NoSuchKey", "The specified key does not exist.");
                    }
                    Conditions::NotImplemented => return error(501, "NotImplemented", "a header is not implemented"),
                    _ => {}
                }
            }
            if query.contains_key("uploadId") && self.ways.damaged_parts > 0 {
                self.ways.damaged_parts -= 1;
                body = [&[!body[0]][..], &body[1..]].concat().into();
            }
            if let Some(refusal) = self.check_sums(header, &body) {
                return refusal;
            }
        }
        let etag = format!("\"{}\"", hex(&Md5::digest(&body)));
        match query.get("uploadId") {
            Some(id) => {
                let number = query["partNumber"].parse().unwrap();
                self.uploads.get_mut(id).unwrap().insert(number, body);
            }
            None => drop(self.objects.insert(path.to_owned(), (body, etag.clone()))),
        }
        let result = if query.contains_key("uploadId") { "CopyPartResult" } else { "CopyObjectResult" };
        let text = source.map(|_| format!("<{result}><ETag>{}</ETag></{result}>", escape(&etag))).unwrap_or_default();
        ([("etag", etag)], text).into_response()
    }

    /// The refusal of a body whose checksums are missing or wrong.
    fn check_sums(&self, header: &dyn Fn(&str) -> Option<String>, body: &Bytes) -> Option<Response> {
        match (header(CRC_HEADER), self.ways.minio) {
            (Some(_), None) => panic!("only MinIO gets a CRC"),
            (Some(_), Some(Crc::Rejected)) => return Some(error(501, "NotImplemented", "a header is not implemented")),
            (Some(sum), Some(Crc::Checked)) if sum != STANDARD.encode(crc32c::crc32c(body).to_be_bytes()) => {
                return Some(error(400, "XAmzContentChecksumMismatch", "the body is not what was sent"));
            }
            _ => {}
        }
        let sum = header("content-md5");
        if self.ways.wants_checksum && sum.is_none() {
            return Some(error(
                400,
                "InvalidRequest",
                "Content-MD5 is required for requests with Object Lock parameters",
            ));
        }
        if sum.is_some_and(|sum| sum != crate::backends::s3::tests::base64_md5(body)) {
            return Some(error(400, "BadDigest", "the body is not what was sent"));
        }
        None
    }

    fn upload(&mut self, path: &str, query: &BTreeMap<String, String>) -> Response {
        let Some(id) = query.get("uploadId") else {
            let id = format!("upload-{}", self.requests);
            self.uploads.insert(id.clone(), BTreeMap::new());
            let text =
                format!("<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>");
            return text.into_response();
        };
        if self.ways.errors_in_success > 0 {
            self.ways.errors_in_success -= 1;
            return error(200, "InternalError", "We encountered an internal error. Please try again.");
        }
        let Some(parts) = self.uploads.remove(id) else {
            return error(404, "NoSuchUpload", "The specified upload does not exist.");
        };
        let mut all = Md5::new();
        parts.values().for_each(|part| all.update(Md5::digest(part)));
        let etag = format!("\"{}-{}\"", hex(&all.finalize()), parts.len());
        let body: Vec<u8> = parts.into_values().flatten().collect();
        self.objects.insert(path.to_owned(), (body.into(), etag.clone()));
        if self.ways.lost_completions > 0 {
            self.ways.lost_completions -= 1;
            return error(500, "InternalError", "We encountered an internal error. Please try again.");
        }
        format!("<CompleteMultipartUploadResult><ETag>{}</ETag></CompleteMultipartUploadResult>", escape(&etag))
            .into_response()
    }

    fn list(&self, bucket: &str, query: &BTreeMap<String, String>) -> Response {
        let prefix = query.get("prefix").map_or("", String::as_str);
        let after = query.get("continuation-token").or(query.get("start-after")).map_or("", String::as_str);
        let names = self
            .objects
            .iter()
            .filter_map(|(path, object)| Some((path.strip_prefix(bucket)?.strip_prefix('/')?, object)));
        let mut text = String::new();
        let mut folders = Vec::new();
        let mut count = 0;
        let mut last = "";
        let mut is_cut = false;
        for (name, (body, etag)) in names.filter(|(name, _)| name.starts_with(prefix) && *name > after) {
            if query.contains_key("delimiter")
                && let Some((folder, _)) = name[prefix.len()..].split_once('/')
            {
                folders.push(format!("{prefix}{folder}/"));
                continue;
            }
            if count == self.ways.page.unwrap_or(1000) {
                is_cut = true;
                break;
            }
            (count, last) = (count + 1, name);
            text += &format!(
                "<Contents><Key>{}</Key><LastModified>2026-12-19T10:00:00.000Z</LastModified><ETag>{}</ETag><Size>{}</Size></Contents>",
                percent_encoding::utf8_percent_encode(name, percent_encoding::NON_ALPHANUMERIC),
                escape(etag),
                body.len(),
            );
        }
        folders.dedup();
        for folder in folders {
            text += &format!("<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>", escape(folder.as_str()));
        }
        if is_cut {
            text += &format!("<NextContinuationToken>{}</NextContinuationToken>", escape(last));
        }
        text += "<EncodingType>url</EncodingType>";
        format!("<ListBucketResult><IsTruncated>{is_cut}</IsTruncated>{text}</ListBucketResult>").into_response()
    }
}
