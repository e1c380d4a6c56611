//! Preserves names byte for byte on GCS and Azure.
//!
//! `opendal` normalizes names: it trims slashes and white space, merges repeated slashes and treats names with a
//! trailing slash as folders, so that `/c` and `c` become one object. Names that it would change are passed as tokens
//! ([`passed`]). This transport replaces the tokens in requests with the names, and the names in listings with tokens.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::request::Parts;
use http::{HeaderValue, Request, Response, Uri};
use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport};
use percent_encoding::{AsciiSet, utf8_percent_encode};

use super::azure;
use super::http::{PATH, QUERY};
use crate::limits::STORE_COPY_ASKED_EVERY;

/// A token consists of this prefix, the name in base64 and a dot.
const TOKEN: &str = "eyrie-name.";
/// Stands for an Azure container itself. It is neither a name nor a token.
pub(crate) const CONTAINER: &str = "eyrie-name.container";
/// A condition of a write to GCS that is never sent. Only with a condition does the library make a resumable upload;
/// its uploads in parts need further permissions, and emulators lack them.
pub(crate) const NO_GENERATION: &str = "none";
const COPY_SOURCE: &str = "x-ms-copy-source";
const COPY_STATUS: &str = "x-ms-copy-status";

/// The name in the form that is passed to the library.
pub(crate) fn passed(name: &str) -> Cow<'_, str> {
    match name.ends_with('/') {
        true => token(name).into(),
        false => passed_prefix(name),
    }
}

/// The prefix in the form that is passed to the library.
pub(crate) fn passed_prefix(prefix: &str) -> Cow<'_, str> {
    // XML listings can't contain control characters unescaped.
    let changes = prefix.starts_with('/')
        || prefix.contains("//")
        || prefix.trim() != prefix
        || prefix.contains(char::is_control)
        || prefix.contains(TOKEN);
    match prefix {
        "" => "/".into(),
        _ if changes => token(prefix).into(),
        _ => prefix.into(),
    }
}

/// The object name for a name that the library returned.
pub(crate) fn true_name(passed: &str) -> Cow<'_, str> {
    match passed.strip_prefix(TOKEN).and_then(|rest| rest.strip_suffix('.')).and_then(name_in) {
        Some(name) => name.into(),
        None => passed.into(),
    }
}

fn token(name: &str) -> String {
    format!("{TOKEN}{}.", URL_SAFE_NO_PAD.encode(name))
}

fn name_in(token: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()
}

/// Replaces the tokens in `text` with names. Returns `None` if it contains none.
fn named(text: &str, escaped: &'static AsciiSet) -> Option<String> {
    let mut result = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(TOKEN) {
        let (token, after) = after.split_once('.')?;
        result.push_str(before);
        result.extend(utf8_percent_encode(&name_in(token)?, escaped));
        rest = after;
    }
    (!result.is_empty()).then(|| result + rest)
}

/// The cloud provider.
#[derive(Debug)]
pub(crate) enum Cloud {
    Google,
    Azure,
}

/// A transport that sends the library's requests with the original names.
pub(crate) struct ExactNames<T> {
    pub(crate) sender: T,
    pub(crate) cloud: Cloud,
}

impl<T: HttpTransport> HttpTransport for ExactNames<T> {
    async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
        let (mut parts, body) = request.into_parts();
        let is_listing = self.cloud.prepare(&mut parts)?;
        let sent = parts.clone();
        let mut response = self.sender.fetch(Request::from_parts(parts, body)).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        if response.headers().get("x-ms-access-tier").is_some_and(|tier| tier == "Archive") {
            response.headers_mut().insert("content-type", HeaderValue::from_static(azure::FROZEN));
        }
        if is_listing {
            return self.cloud.listing(response).await;
        }
        if sent.headers.contains_key(COPY_SOURCE) && status_of_copy(&response) == Some("pending") {
            self.wait_for_copy(&sent).await?;
        }
        Ok(response)
    }
}

impl<T: HttpTransport> ExactNames<T> {
    /// Waits until Azure has completed the copy that `sent` started. The caller sets the timeout.
    async fn wait_for_copy(&self, sent: &Parts) -> opendal::Result<()> {
        loop {
            tokio::time::sleep(STORE_COPY_ASKED_EVERY).await;
            let (mut parts, ()) = Request::head(sent.uri.clone()).body(()).map_err(invalid)?.into_parts();
            if let Some(version) = sent.headers.get("x-ms-version") {
                parts.headers.insert("x-ms-version", version.clone());
            }
            let response = self.sender.fetch(Request::from_parts(parts, Buffer::new())).await?;
            match status_of_copy(&response) {
                Some("pending") => {}
                Some("success") => return Ok(()),
                // Another write replaced the copy, or the blob is gone. The caller's comparison detects both.
                None if response.status().is_success() || response.status().as_u16() == 404 => return Ok(()),
                status => {
                    let cause = format!(
                        "the server-side copy failed with status {}",
                        status.unwrap_or(response.status().as_str())
                    );
                    return Err(Error::new(ErrorKind::Unexpected, cause).set_temporary());
                }
            }
        }
    }
}

fn status_of_copy<B>(response: &Response<B>) -> Option<&str> {
    response.headers().get(COPY_STATUS)?.to_str().ok()
}

impl Cloud {
    /// Replaces tokens with names and returns whether the request is a listing.
    fn prepare(&self, parts: &mut Parts) -> opendal::Result<bool> {
        if parts.uri.path().ends_with(CONTAINER) {
            return Self::address_container(parts).map(|()| false);
        }
        if let Some(address) = parts.uri.to_string().strip_suffix(&format!("&ifGenerationNotMatch={NO_GENERATION}")) {
            parts.uri = address.parse().map_err(invalid)?;
        }
        let query = parts.uri.query().unwrap_or_default();
        let (is_listing, path_set) = match self {
            Self::Google => (parts.method == http::Method::GET && parts.uri.path().ends_with("/o"), QUERY),
            Self::Azure => (query.split('&').any(|pair| pair == "comp=list"), PATH),
        };
        let path = named(parts.uri.path(), path_set);
        let mut changed = named(query, QUERY);
        if is_listing && matches!(self, Self::Azure) {
            // Accounts without a hierarchical namespace mark folders by metadata.
            changed = Some(format!("{}&include=metadata", changed.as_deref().unwrap_or(query)));
        }
        let source = parts.headers.get(COPY_SOURCE).and_then(|source| named(source.to_str().ok()?, PATH));
        if path.is_none() && changed.is_none() && source.is_none() {
            return Ok(is_listing);
        }
        let path = path.unwrap_or_else(|| parts.uri.path().to_owned());
        let query = changed.unwrap_or_else(|| query.to_owned());
        let query = if query.is_empty() { query } else { format!("?{query}") };
        let scheme = parts.uri.scheme_str().unwrap_or("https");
        let authority = parts.uri.authority();
        let authority = authority.map(|authority| authority.as_str().to_owned()).unwrap_or_default();
        parts.uri = format!("{scheme}://{authority}{path}{query}").parse::<Uri>().map_err(invalid)?;
        if let Some(source) = source {
            parts.headers.insert(COPY_SOURCE, HeaderValue::from_str(&source).map_err(invalid)?);
        }
        Ok(is_listing)
    }

    /// Turns the upload of an empty blob into the creation of its container, for which the library has no call.
    fn address_container(parts: &mut Parts) -> opendal::Result<()> {
        let address = parts.uri.to_string().replacen(&format!("/{CONTAINER}"), "", 1);
        let separator = if parts.uri.query().is_some() { '&' } else { '?' };
        parts.uri = format!("{address}{separator}restype=container").parse().map_err(invalid)?;
        parts.headers.remove("x-ms-blob-type");
        Ok(())
    }

    /// Converts the response to a listing page for the library.
    async fn listing(&self, response: Response<HttpBody>) -> opendal::Result<Response<HttpBody>> {
        let (parts, mut body) = response.into_parts();
        let text = body.to_buffer().await?.to_vec();
        let unreadable = |error: String| {
            Error::new(ErrorKind::Unexpected, format!("the listing cannot be read: {error}")).set_temporary()
        };
        let text = match self {
            Self::Google => google_listing(&text).map_err(|error| unreadable(error.to_string()))?,
            Self::Azure => {
                azure::listing(&String::from_utf8_lossy(&text)).map_err(|error| unreadable(error.cause))?.into_bytes()
            }
        };
        let len = text.len() as u64;
        let body = HttpBody::new(futures::stream::iter([Ok(Buffer::from(text))]), Some(len));
        Ok(Response::from_parts(parts, body))
    }
}

fn invalid(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::ConfigInvalid, format!("cannot create the request: {error}"))
}

/// Converts a GCS listing page: names that need one become tokens, and common prefixes with such names are omitted.
fn google_listing(text: &[u8]) -> serde_json::Result<Vec<u8>> {
    let mut page: serde_json::Value = serde_json::from_slice(text)?;
    // Google omits empty lists, and an index would add them as null
    for object in page.get_mut("items").and_then(serde_json::Value::as_array_mut).into_iter().flatten() {
        if let Some(name) = object["name"].as_str() {
            object["name"] = passed(name).into();
        }
    }
    if let Some(folders) = page.get_mut("prefixes").and_then(serde_json::Value::as_array_mut) {
        folders.retain(|folder| folder.as_str().is_some_and(|folder| passed_prefix(folder) == folder));
    }
    serde_json::to_vec(&page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_library_would_change_goes_through_it_as_a_token() {
        for same in ["c", "x/c", "ü/日 本+%&=?#.bin", "..", "a b"] {
            assert_eq!((&*passed(same), &*true_name(same)), (same, same));
        }
        for odd in ["/c", "c/", "x//c", " c", "c ", "/", "eyrie-name.Yw.", "x/eyrie-name.Yw.", "\u{a0}c", "a\nb"] {
            let token = passed(odd).into_owned();
            assert!(token != odd && !token.contains('/'), "{odd:?}: {token}");
            assert_eq!(true_name(&token), odd);
            assert_eq!(
                named(&format!("/b/{token}/x"), QUERY).unwrap(),
                format!("/b/{}/x", utf8_percent_encode(odd, QUERY))
            );
        }
        assert_eq!((&*passed_prefix("x/"), &*passed_prefix("")), ("x/", "/"));
        assert_eq!(named("/b/c?d=e", QUERY), None);
    }

    #[test]
    fn requests_have_the_true_names() {
        let sent = |cloud: &Cloud, uri: String| {
            let (mut parts, ()) = Request::get(uri)
                .header(COPY_SOURCE, format!("http://h/c/{}", passed("/c ")))
                .body(())
                .unwrap()
                .into_parts();
            let is_listing = cloud.prepare(&mut parts).unwrap();
            (parts.uri.to_string(), parts.headers[COPY_SOURCE].to_str().unwrap().to_owned(), is_listing)
        };
        let object = sent(&Cloud::Google, format!("http://h/storage/v1/b/b/o/{}?alt=media", passed("/x//c")));
        assert_eq!(object.0, "http://h/storage/v1/b/b/o/%2Fx%2F%2Fc?alt=media");
        let listing = sent(&Cloud::Google, format!("http://h/storage/v1/b/b/o?prefix={}", passed_prefix("x//")));
        assert_eq!((listing.0.as_str(), listing.2), ("http://h/storage/v1/b/b/o?prefix=x%2F%2F", true));
        let object = sent(&Cloud::Azure, format!("http://h/c/{}", passed("/x//c/")));
        assert_eq!((object.0.as_str(), object.1.as_str()), ("http://h/c//x//c/", "http://h/c//c%20"));
        let listing = sent(&Cloud::Azure, "http://h/c?restype=container&comp=list".into());
        assert_eq!((listing.0.as_str(), listing.2), ("http://h/c?restype=container&comp=list&include=metadata", true));
    }

    #[test]
    fn a_page_of_google_has_tokens_where_the_library_would_change_a_name() {
        let page =
            google_listing(br#"{"items": [{"name": "c", "size": "1"}, {"name": "/c"}], "prefixes": ["a/", "/"]}"#)
                .unwrap();
        let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
        assert_eq!((&page["items"][0]["size"], &page["prefixes"]), (&"1".into(), &serde_json::json!(["a/"])));
        assert_eq!(true_name(page["items"][1]["name"].as_str().unwrap()), "/c");
        assert_eq!(google_listing(b"{}").unwrap(), b"{}");
    }
}
