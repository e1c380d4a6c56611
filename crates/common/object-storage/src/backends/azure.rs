//! The listings of Azure.

use percent_encoding::percent_decode_str;
use quick_xml::escape::escape;

use super::remote_names::{passed, passed_prefix};
use super::xml;
use crate::store_error::StoreError;

/// Replaces the content type of a blob in the archive tier, since the library passes on no tier.
pub(crate) const FROZEN: &str = "application/x-eyrie-frozen";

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
    let mut blobs = String::new();
    let mut next = String::new();
    let mut blob = Blob::default();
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
