//! Azure specifics: request signatures with an account key, and listings.

use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use http::request::Parts;
use percent_encoding::percent_decode_str;
use quick_xml::escape::escape;
use reqsign_core::hash::base64_hmac_sha256;
use reqsign_core::time::Timestamp;

use super::remote_names::{passed, passed_prefix};
use super::xml;
use crate::store_error::StoreError;

/// Prefix of an authorization header that is signed with an account key.
const SCHEME: &str = "SharedKey ";

/// Replaces the content type of a blob in the archive tier, since the library passes on no tier.
pub(crate) const FROZEN: &str = "application/x-eyrie-frozen";

/// The key of a storage account.
pub(crate) struct SharedKey(Vec<u8>);

impl SharedKey {
    /// Decodes an account key from base64.
    ///
    /// # Errors
    /// If it is not valid base64.
    pub(crate) fn new(key: &str) -> Result<Self, StoreError> {
        STANDARD
            .decode(key.trim())
            .map(Self)
            .map_err(|_| StoreError::config("`secret-key` is not a valid storage account key (base64)"))
    }

    /// Whether a request is signed with an account's key.
    pub(crate) fn has_signed(parts: &Parts) -> bool {
        parts.headers.get(AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(SCHEME.as_bytes()))
    }

    /// Signs a modified request again, for the account in its existing signature.
    ///
    /// # Errors
    /// If a header is not valid text.
    pub(crate) fn sign(&self, parts: &mut Parts) -> Result<(), http::header::InvalidHeaderValue> {
        let signed = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let account = signed.trim_start_matches(SCHEME).split(':').next().unwrap_or_default().to_owned();
        parts.headers.insert("x-ms-date", HeaderValue::from_str(&Timestamp::now().format_http_date())?);
        let signature = base64_hmac_sha256(&self.0, signed_text(parts, &account).as_bytes());
        let mut value = HeaderValue::from_str(&format!("{SCHEME}{account}:{signature}"))?;
        value.set_sensitive(true);
        parts.headers.insert(AUTHORIZATION, value);
        Ok(())
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedKey(***)")
    }
}

/// The string to sign: method, standard headers, `x-ms-` headers and resource.
fn signed_text(parts: &Parts, account: &str) -> String {
    const HEADERS: [&str; 11] = [
        "content-encoding",
        "content-language",
        "content-length",
        "content-md5",
        "content-type",
        "date",
        "if-modified-since",
        "if-match",
        "if-none-match",
        "if-unmodified-since",
        "range",
    ];
    let mut text = format!("{}\n", parts.method);
    for name in HEADERS {
        let value = parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        text.push_str(if name == "content-length" && value == "0" { "" } else { value });
        text.push('\n');
    }
    let own = parts.headers.iter().filter(|(name, _)| name.as_str().starts_with("x-ms-"));
    let own: BTreeMap<&str, &str> =
        own.map(|(name, value)| (name.as_str(), value.to_str().unwrap_or_default())).collect();
    for (name, value) in own {
        let _ = writeln!(text, "{name}:{}", value.trim());
    }
    let _ = write!(text, "/{account}{}", parts.uri.path());
    let mut pairs = BTreeMap::<String, Vec<String>>::new();
    for pair in parts.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        pairs.entry(plain(name).to_lowercase()).or_default().push(plain(value));
    }
    for (name, mut values) in pairs {
        values.sort();
        let _ = write!(text, "\n{name}:{}", values.join(","));
    }
    text
}

/// A blob or a common prefix in a listing.
#[derive(Default)]
struct Blob {
    name: String,
    is_folder: bool,
    is_frozen: bool,
    /// Names and values of the properties that the library reads.
    properties: Vec<(&'static str, String)>,
}

/// Properties that are passed to the library.
const PROPERTIES: [&str; 4] = ["Last-Modified", "Etag", "Content-Length", "Content-MD5"];

/// Converts a listing page for the library: names that it would change become tokens. Folders are omitted; accounts
/// with a hierarchical namespace list them as empty blobs.
///
/// # Errors
/// If the text is not a complete listing.
pub(crate) fn listing(text: &str) -> Result<String, StoreError> {
    let (mut blobs, mut next, mut blob) = (String::new(), String::new(), Blob::default());
    xml::read(text, "EnumerationResults", |element| match (element.parent, element.name) {
        ("Blob" | "BlobPrefix", "Name") if element.is_escaped => {
            blob.name = percent_decode_str(&element.text).decode_utf8_lossy().into_owned();
        }
        ("Blob" | "BlobPrefix", "Name") => blob.name = element.text,
        ("Properties", "ResourceType") => blob.is_folder |= element.text == "directory",
        ("Properties", "AccessTier") => blob.is_frozen = element.text == "Archive",
        ("Metadata", name) if name.eq_ignore_ascii_case("hdi_isfolder") => {
            blob.is_folder |= element.text.eq_ignore_ascii_case("true");
        }
        ("Properties", name) => {
            let known = PROPERTIES.iter().find(|known| **known == name);
            blob.properties.extend(known.map(|known| (*known, element.text)));
        }
        ("EnumerationResults", "NextMarker") => next = element.text,
        (_, kind @ ("Blob" | "BlobPrefix")) => blobs.push_str(&std::mem::take(&mut blob).written(kind)),
        _ => {}
    })?;
    Ok(format!(
        "<EnumerationResults><Blobs>{blobs}</Blobs><NextMarker>{}</NextMarker></EnumerationResults>",
        escape(&next)
    ))
}

impl Blob {
    /// Formats the element, or returns an empty string if the library must not see it.
    fn written(self, kind: &str) -> String {
        if kind == "BlobPrefix" {
            return match passed_prefix(&self.name) {
                name if name == self.name => format!("<BlobPrefix><Name>{}</Name></BlobPrefix>", escape(&self.name)),
                _ => String::new(),
            };
        }
        if self.is_folder {
            return String::new();
        }
        let property = |(name, value): &(&str, String)| format!("<{name}>{}</{name}>", escape(value));
        let content_type =
            ("Content-Type", if self.is_frozen { FROZEN } else { "application/octet-stream" }.to_owned());
        let properties: String = self.properties.iter().chain([&content_type]).map(property).collect();
        format!("<Blob><Name>{}</Name><Properties>{properties}</Properties></Blob>", escape(&*passed(&self.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_covers_headers_path_and_query() {
        // Account and key are the documented ones of Microsoft's emulator.
        let key = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
        let request = http::Request::put("http://127.0.0.1/a/c//x%20?comp=list&Prefix=a%2Fb&include=metadata");
        let request = request.header(AUTHORIZATION, "SharedKey a:old").header("content-length", "0");
        let request = request.header("x-ms-version", "2022-11-02").header("if-none-match", "*").header("x-ms-a", " 1 ");
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        assert_eq!(
            signed_text(&parts, "a"),
            "PUT\n\n\n\n\n\n\n\n\n*\n\n\nx-ms-a:1\nx-ms-version:2022-11-02\n/a/a/c//x%20\ncomp:list\ninclude:metadata\nprefix:a/b"
        );
        let key = SharedKey::new(key).unwrap();
        assert!(SharedKey::has_signed(&parts) && !format!("{key:?}").contains("Eby8"));
        key.sign(&mut parts).unwrap();
        let signed = parts.headers[AUTHORIZATION].to_str().unwrap();
        assert!(
            signed.starts_with("SharedKey a:")
                && signed != "SharedKey a:old"
                && parts.headers.contains_key("x-ms-date")
        );
    }

    #[test]
    fn folders_are_no_blobs_and_names_keep_what_the_library_would_lose() {
        let blob = |name: &str, more: &str| {
            format!(
                "<Blob><Name>{name}</Name><Properties><Etag>0x1</Etag><Content-Length>3</Content-Length>{more}</Blob>"
            )
        };
        let kind = |kind: &str| format!("<ResourceType>{kind}</ResourceType></Properties>");
        let text = [
            "\u{feff}<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<EnumerationResults ContainerName=\"c\"><Prefix> </Prefix><Blobs>",
            &blob("dir", &kind("directory")),
            &blob("dir/a&amp;b", &kind("file")),
            &blob("old", "</Properties><Metadata><hdi_isfolder>true</hdi_isfolder></Metadata>"),
            &blob(" c ", "</Properties><Metadata />"),
            "<Blob><Name Encoded=\"true\">a%01b</Name><Properties><Content-Length>1</Content-Length></Properties></Blob>",
            "<BlobPrefix><Name>x/</Name></BlobPrefix><BlobPrefix><Name>/</Name></BlobPrefix>",
            "</Blobs><NextMarker>2!m&amp;</NextMarker></EnumerationResults>",
        ]
        .concat();
        let page = listing(&text).unwrap();
        let names: Vec<_> = page.split("<Name>").skip(1).map(|rest| rest.split_once('<').unwrap().0).collect();
        assert_eq!(names, ["dir/a&amp;b", &*passed(" c "), &*passed("a\u{1}b"), "x/"]);
        assert!(
            page.contains("<NextMarker>2!m&amp;</NextMarker>") && page.contains("<Content-Length>3</Content-Length>")
        );
        assert!(listing(&text[..text.len() - 60]).is_err() && listing("<html></html>").is_err());
    }
}
