//! Parses the responses of a store: errors, listings and results.

use std::time::{Duration, SystemTime};

use percent_encoding::percent_decode_str;
use reqsign_core::time::Timestamp;
use reqwest::header::HeaderMap;

use crate::ErrorKind;
use crate::backends::xml;
use crate::object_store::{Entry, Stat};
use crate::store_error::StoreError;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ErrorResponse {
    pub(super) status: u16,
    /// Empty if there is none, as in responses to HEAD.
    pub(super) code: String,
    pub(super) message: String,
    /// The bucket's region, if the error names another one.
    pub(super) region: Option<String>,
    pub(super) retry_after: Option<Duration>,
}

impl ErrorResponse {
    /// Parses headers and body. Without a readable body, only the status is used.
    pub(super) fn read(status: u16, headers: &HeaderMap, body: &str) -> Self {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let seconds = header("retry-after").and_then(|value| value.trim().parse().ok());
        let mut refusal = Self {
            status,
            region: header("x-amz-bucket-region").map(str::to_owned),
            retry_after: seconds.map(Duration::from_secs),
            ..Self::default()
        };
        let read = xml::read(body, "Error", |element| match (element.parent, element.name) {
            ("Error", "Code") => refusal.code = element.text,
            ("Error", "Message") => refusal.message = element.text,
            ("Error", "Region") => refusal.region = Some(element.text),
            _ => {}
        });
        if read.is_err() && refusal.code.is_empty() {
            // An HTML page of a proxy or an unknown format: include its beginning.
            refusal.message = body.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(200).collect();
        }
        refusal
    }

    /// Whether other credentials may be accepted because the current ones have expired or were replaced. HEAD has no
    /// code.
    pub(super) fn concerns_credentials(&self) -> bool {
        match &*self.code {
            "" => matches!(self.status, 400 | 401 | 403),
            "AccessDenied" => !self.is_lock(),
            code => matches!(kind_of(code), Some((ErrorKind::Expired | ErrorKind::Denied, _))),
        }
    }

    /// Whether the object is locked. The phrases come from the stores. User-defined names can't occur at the start of a
    /// message.
    fn is_lock(&self) -> bool {
        const BEGINNINGS: [&str; 4] = [
            "Access Denied because object protected by object lock",
            "Object is WORM protected",
            "forbidden by object lock",
            "The object is protected by object lock",
        ];
        BEGINNINGS.iter().any(|words| self.message.starts_with(words))
    }

    fn cause(&self) -> String {
        match (self.code.is_empty(), self.message.is_empty()) {
            (true, true) => format!("HTTP status {}", self.status),
            (true, false) => format!("HTTP status {}: {}", self.status, self.message),
            (false, true) => self.code.clone(),
            (false, false) => format!("{} ({})", self.message.trim_end_matches('.'), self.code),
        }
    }

    /// A plain 503 is also what a proxy returns for a store that is down, and MinIO's `SlowDownRead` and
    /// `SlowDownWrite` mean that too few of its disks work.
    fn is_throttling(&self) -> bool {
        let may_be_down = matches!(&*self.code, "ServiceUnavailable" | "SlowDownRead" | "SlowDownWrite");
        self.status == 429 || is_busy(&self.code) && !may_be_down
    }

    /// Converts the response. Common codes get a plain cause, which ends with the code, as users search for that.
    pub(super) fn fault(&self) -> StoreError {
        let plain = match &*self.code {
            "NoSuchBucket" => "the bucket does not exist",
            "NoSuchKey" => "the object does not exist",
            "InvalidAccessKeyId" => "the object store does not know this access key",
            "SignatureDoesNotMatch" => "the secret key is probably wrong",
            "RequestTimeTooSkewed" => "the clocks of this machine and of the object store differ too much",
            _ => return self.classify(),
        };
        self.classify().explained_as(format!("{plain} ({})", self.code))
    }

    /// Classifies the error by its code, else by its status. Message text is not used where it may contain names.
    fn classify(&self) -> StoreError {
        let cause = self.cause();
        if self.is_lock() {
            return StoreError::permanent(ErrorKind::Locked, cause);
        }
        if self.code == "NoSuchBucket" {
            return StoreError::missing_bucket(cause);
        }
        let busy = |cause: String| StoreError {
            retry_after: Some(self.retry_after.unwrap_or_default()),
            is_throttled: self.is_throttling(),
            ..StoreError::transient(cause)
        };
        if is_busy(&self.code) {
            return busy(cause);
        }
        if let Some((kind, advice)) = kind_of(&self.code) {
            return StoreError { advice, ..StoreError::permanent(kind, cause) };
        }
        match (self.status, &*self.code) {
            (
                _,
                "InternalError" | "RequestTimeout" | "OperationAborted" | "ConditionalRequestConflict" | "BadDigest",
            ) => StoreError::transient(cause),
            (_, "InvalidObjectState") => StoreError::frozen(cause),
            (429 | 503, _) => busy(cause),
            (401 | 403, _) => StoreError::permanent(ErrorKind::Denied, cause),
            (404, _) => StoreError::permanent(ErrorKind::NotFound, cause),
            (412, _) => StoreError::permanent(ErrorKind::Conflict, cause),
            (416, _) => StoreError::permanent(ErrorKind::Damaged, cause),
            (507, _) => StoreError::permanent(ErrorKind::Full, cause),
            (501, _) => StoreError::config(cause),
            (408 | 500.., _) => StoreError::transient(cause),
            _ => StoreError::config(cause),
        }
    }
}

fn is_busy(code: &str) -> bool {
    const CODES: [&str; 8] = [
        "SlowDown",
        "SlowDownRead",
        "SlowDownWrite",
        "ServiceUnavailable",
        "RequestLimitExceeded",
        "TooManyRequests",
        "Throttling",
        "ThrottlingException",
    ];
    CODES.contains(&code)
}

/// Returns the kind for an error code, and specific advice if the kind's is insufficient.
fn kind_of(code: &str) -> Option<(ErrorKind, Option<&'static str>)> {
    const CLOCK: &str = "set this machine's clock (`timedatectl` shows whether it is synchronized), then run again";
    const KEYS: &str = "check the access key and the secret key for this bucket, then run again";
    Some(match code {
        "InvalidBucketName" | "AllAccessDisabled" => (ErrorKind::Config, None),
        "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" | "InvalidToken" | "RequestExpired" => {
            (ErrorKind::Expired, None)
        }
        "RequestTimeTooSkewed" => (ErrorKind::Config, Some(CLOCK)),
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" => (ErrorKind::Denied, Some(KEYS)),
        "AuthorizationHeaderMalformed" | "AccountProblem" => (ErrorKind::Denied, None),
        "ObjectLocked" | "FileImmutable" | "ObjectLockedByRetention" => (ErrorKind::Locked, None),
        "QuotaExceeded"
        | "XMinioStorageFull"
        | "XMinioAdminBucketQuotaExceeded"
        | "InsufficientCapacity"
        | "InsufficientStorage" => (ErrorKind::Full, None),
        _ => return None,
    })
}

/// A listing page.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) objects: Vec<Entry>,
    /// Common prefixes up to the next slash.
    pub(super) folders: Vec<String>,
    /// Continuation token for the next page.
    pub(super) next: Option<String>,
}

impl Page {
    /// Parses a page.
    ///
    /// # Errors
    /// If the text is not a complete listing.
    pub(super) fn read(text: &str) -> Result<Self, StoreError> {
        let mut page = Self::default();
        let mut key = String::new();
        let mut stat = Stat::default();
        let mut is_escaped = false;
        let mut is_cut = false;
        let mut wrong = None;
        xml::read(text, "ListBucketResult", |element| match (element.parent, element.name) {
            ("Contents", "Key") => key = element.text,
            ("Contents", "ETag") => stat.etag = Some(element.text),
            ("Contents", "LastModified") => stat.modified = time(element.text.parse()),
            ("Contents", "StorageClass") => stat.is_frozen = is_archive_tier(&element.text),
            ("Contents", "Size") => match element.text.trim().parse() {
                Ok(len) => stat.len = len,
                Err(_) => wrong = Some(format!("an object has the length `{}`", element.text)),
            },
            ("ListBucketResult", "Contents") => {
                page.objects.push(Entry { key: std::mem::take(&mut key), stat: std::mem::take(&mut stat) });
            }
            ("CommonPrefixes", "Prefix") => page.folders.push(element.text),
            ("ListBucketResult", "EncodingType") => is_escaped = element.text == "url",
            ("ListBucketResult", "IsTruncated") => is_cut = element.text == "true",
            ("ListBucketResult", "NextContinuationToken") => page.next = Some(element.text),
            _ => {}
        })?;
        if let Some(wrong) = wrong {
            return Err(StoreError::transient(wrong));
        }
        if is_escaped {
            for name in page.objects.iter_mut().map(|entry| &mut entry.key).chain(&mut page.folders) {
                *name = unescaped(name)?;
            }
        }
        match (is_cut, &page.next) {
            (true, None) => Err(StoreError::transient("the listing is truncated and has no continuation token")),
            (true, Some(_)) => Ok(page),
            (false, _) => Ok(Self { next: None, ..page }),
        }
    }
}

/// Decodes a form-encoded name.
pub(super) fn unescaped(name: &str) -> Result<String, StoreError> {
    let spaced = name.replace('+', " ");
    let plain = percent_decode_str(&spaced).decode_utf8().map(String::from);
    plain.map_err(|_| StoreError::transient(format!("the name {name} is not UTF-8")))
}

/// Returns the text of an element directly below `root`, such as an upload ID.
pub(super) fn value(text: &str, root: &str, name: &str) -> Result<String, StoreError> {
    let mut found = None;
    let read = xml::read(text, root, |element| {
        if (element.parent, element.name) == (root, name) {
            found = Some(element.text);
        }
    });
    let value = read.and_then(|()| found.ok_or_else(|| StoreError::transient(format!("{name} is missing"))));
    value.map_err(|error| error.context("the object store's response cannot be read"))
}

/// Reads an object's metadata from the headers.
pub(super) fn stat(headers: &HeaderMap) -> Result<Stat, StoreError> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // In responses to range requests, the total length follows the slash.
    let whole = header("content-range").and_then(|range| range.rsplit_once('/')).map(|(_, len)| len);
    let len = whole.or_else(|| header("content-length")).and_then(|len| len.parse().ok());
    let len = len.ok_or_else(|| StoreError::transient("the object store did not report the object's size"))?;
    let modified = header("last-modified").and_then(|at| time(Timestamp::parse_rfc2822(at)));

    let is_archived =
        header("x-amz-storage-class").is_some_and(is_archive_tier) || header("x-amz-archive-status").is_some();
    let is_thawed = header("x-amz-restore").is_some_and(|state| state.contains("ongoing-request=\"false\""));
    let is_etag_opaque = header("x-amz-server-side-encryption").is_some_and(|kind| kind != "AES256");
    Ok(Stat {
        len,
        etag: header("etag").map(str::to_owned),
        modified,
        is_frozen: is_archived && !is_thawed,
        is_etag_opaque,
    })
}

/// Whether objects of this storage class of AWS, Alibaba or Tencent must be thawed. Google's `ARCHIVE` need not be, so
/// Tencent's class of that name is noticed only by a read.
pub(super) fn is_archive_tier(class: &str) -> bool {
    matches!(class, "GLACIER" | "DEEP_ARCHIVE" | "Archive" | "ColdArchive" | "DeepColdArchive")
}

/// Whether a response has these bytes of an object of `len` bytes. Some stores send a part with the status 200.
pub(super) fn has_range(status: u16, headers: &HeaderMap, asked: std::ops::Range<u64>, len: u64) -> bool {
    let exact = format!("bytes {}-{}/{len}", asked.start, asked.end.saturating_sub(1));
    status == 206 || asked == (0..len) || headers.get("content-range").is_some_and(|range| *range == *exact)
}

pub(super) fn time(read: reqsign_core::Result<Timestamp>) -> Option<SystemTime> {
    read.ok().map(Timestamp::as_system_time)
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::assert_says;

    use super::*;

    fn refusal(status: u16, code: &str, message: &str) -> ErrorResponse {
        let body = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>");
        ErrorResponse::read(status, &HeaderMap::new(), &body)
    }

    #[test]
    fn a_part_with_the_status_of_a_whole_needs_its_exact_range() {
        let with = |range: &str| HeaderMap::from_iter([("content-range".parse().unwrap(), range.parse().unwrap())]);
        assert!(has_range(200, &with("bytes 5-9/20"), 5..10, 20));
        assert!(!has_range(200, &with("bytes 0-19/20"), 5..10, 20) && !has_range(200, &HeaderMap::new(), 5..10, 20));
    }

    #[test]
    fn codes_say_what_an_error_means_and_names_in_messages_do_not() {
        for (status, code, message, kind) in [
            (400, "ExpiredToken", "The provided token has expired.", ErrorKind::Expired),
            (403, "AccessDenied", "Access Denied because object protected by object lock.", ErrorKind::Locked),
            (400, "InvalidRequest", "Object is WORM protected and cannot be overwritten", ErrorKind::Locked),
            (
                507,
                "XMinioStorageFull",
                "Storage backend has reached its minimum free drive threshold.",
                ErrorKind::Full,
            ),
            (403, "SignatureDoesNotMatch", "check your key", ErrorKind::Denied),
            (404, "NoSuchKey", "The specified key does not exist.", ErrorKind::NotFound),
            (404, "NoSuchBucket", "The specified bucket does not exist", ErrorKind::Config),
            (404, "NoSuchKey", "No such object: worm-retention/legal hold/ExpiredToken", ErrorKind::NotFound),
            (403, "AccessDenied", "no right to put on arn:aws:s3:::retention/QuotaExceeded", ErrorKind::Denied),
            (503, "SlowDown", "Please reduce your request rate.", ErrorKind::Unavailable),
        ] {
            assert_eq!(refusal(status, code, message).fault().kind, kind, "{code}: {message}");
        }
        let of_code = |code| refusal(404, code, "NoSuchBucket").fault().at("s3://b", crate::bucket::Action::Read, "a");
        assert!(of_code("NoSuchBucket").is_missing_bucket() && !of_code("InvalidBucketName").is_missing_bucket());
        let clock = refusal(403, "RequestTimeTooSkewed", "The difference is too large.").fault();
        assert_says!(clock.advice.unwrap(), "set_the_clock");
        let glacier = refusal(403, "InvalidObjectState", "not valid for the object's storage class").fault();
        assert!(glacier.advice.unwrap().contains("Glacier"));
    }

    #[test]
    fn a_wrong_key_is_named_and_other_messages_are_kept() {
        let wrong = refusal(403, "SignatureDoesNotMatch", "The signature we calculated does not match.").fault();
        assert!(wrong.cause.contains("secret key") && wrong.cause.ends_with("(SignatureDoesNotMatch)"), "{wrong:?}");
        assert!(wrong.advice.is_some() && wrong.original.unwrap().0.contains("we calculated"));
        assert_eq!(refusal(403, "AccessDenied", "No s3:PutObject.").fault().cause, "No s3:PutObject (AccessDenied)");
    }

    #[test]
    fn a_busy_store_is_waited_for_as_long_as_it_says() {
        let mut headers = HeaderMap::new();
        headers.insert("retry-after", "7".parse().unwrap());
        let busy = ErrorResponse::read(503, &headers, "<html>busy</html>").fault();
        assert!(busy.passing && busy.cause.contains("<html>busy"), "{busy:?}");
        assert_eq!(busy.retry_after, Some(Duration::from_secs(7)));
        assert_eq!(refusal(500, "InternalError", "").fault().retry_after, None);
    }

    #[test]
    fn a_store_that_may_be_down_does_not_count_as_throttling() {
        let is_throttled = |status, code| refusal(status, code, "").fault().is_throttled;
        assert!(is_throttled(503, "SlowDown") && is_throttled(429, ""));
        assert!(!is_throttled(503, "") && !is_throttled(503, "ServiceUnavailable"));
        assert!(!is_throttled(503, "SlowDownRead") && !is_throttled(500, "InternalError"));
    }

    #[test]
    fn a_listing_has_names_byte_for_byte() {
        let object = |key: &str| {
            let when = "<LastModified>2026-12-19T10:00:00.000Z</LastModified>";
            format!(
                "<Contents><Key>{key}</Key>{when}<ETag>&quot;e&quot;</ETag><Size>3</Size><Owner><ID>x</ID></Owner></Contents>"
            )
        };
        let page = |names: &[&str], more: &str| {
            let objects: String = names.iter().map(|name| object(name)).collect();
            format!("<ListBucketResult xmlns=\"x\"><Prefix> </Prefix>{objects}{more}</ListBucketResult>")
        };
        let keys =
            |text: &str| Page::read(text).unwrap().objects.into_iter().map(|entry| entry.key).collect::<Vec<_>>();
        assert_eq!(keys(&page(&["/c", " c ", "a%2Fb+c", "a&amp;b"], "")), ["/c", " c ", "a%2Fb+c", "a&b"]);
        let escaped = "<EncodingType>url</EncodingType><CommonPrefixes><Prefix>x+y%2F</Prefix></CommonPrefixes>";
        let text = page(&["%2Fc", "+c", "%0A%2B%25"], escaped);
        assert_eq!(keys(&text), ["/c", " c", "\n+%"]);
        let read = Page::read(&text).unwrap();
        assert_eq!((read.folders, read.next, read.objects[0].stat.len), (vec!["x y/".to_owned()], None, 3));
        assert!(read.objects[0].stat.modified.is_some() && read.objects[0].stat.etag.as_deref() == Some("\"e\""));
        let cut = "<IsTruncated>true</IsTruncated>";
        assert!(Page::read(&page(&["a"], cut)).is_err());
        let next = format!("{cut}<NextContinuationToken>n</NextContinuationToken>");
        assert_eq!(Page::read(&page(&["a"], &next)).unwrap().next.as_deref(), Some("n"));
        assert!(Page::read("<Error><Code>SlowDown</Code></Error>").is_err());
    }
}
