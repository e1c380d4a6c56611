//! A reader for the XML responses of object stores.

use std::fmt::Write;

use quick_xml::Reader;
use quick_xml::escape::{escape, unescape};
use quick_xml::events::{BytesStart, Event};

use crate::store_error::StoreError;

/// A complete element.
pub(crate) struct Element<'a> {
    /// The name of the enclosing element; empty for the root.
    pub(crate) parent: &'a str,
    pub(crate) name: &'a str,
    /// The element's text, without that of nested elements.
    pub(crate) text: String,
    /// Whether Azure percent-encoded the text because it contains characters that XML does not allow.
    pub(crate) is_escaped: bool,
}

/// Parses a document with the root element `root` and calls `ended` at the end of each element.
///
/// # Errors
/// A transient one, if the document has another root or is incomplete.
pub(crate) fn read(text: &str, root: &str, mut ended: impl FnMut(Element<'_>)) -> Result<(), StoreError> {
    let mut reader = Reader::from_str(text.trim_start_matches('\u{feff}'));
    let mut within = Vec::<String>::new();
    let mut value = String::new();
    let mut is_escaped = false;
    let mut is_whole = false;
    loop {
        let event = reader.read_event().map_err(|error| StoreError::transient(error.to_string()))?;
        let name = match event {
            Event::Start(tag) => {
                is_escaped = has_escaped_text(&tag);
                within.push(tag.name().as_ref().to_owned());
                value.clear();
                continue;
            }
            Event::Empty(tag) => {
                value.clear();
                tag.name().as_ref().to_owned()
            }
            Event::End(_) => within.pop().unwrap_or_default(),
            Event::Text(text) => {
                value.push_str(&text.xml10_content());
                continue;
            }
            Event::GeneralRef(entity) => {
                let _ = write!(value, "&{};", &*entity);
                continue;
            }
            Event::CData(text) => {
                value.push_str(&escape(&*text));
                continue;
            }
            Event::Eof if within.is_empty() && is_whole => return Ok(()),
            Event::Eof => return Err(StoreError::transient(format!("<{root}> is missing or incomplete"))),
            _ => continue,
        };
        is_whole |= within.is_empty() && name == root;
        let text = unescape(&value).map_err(|error| StoreError::transient(error.to_string()))?.into_owned();
        ended(Element { parent: within.last().map_or("", String::as_str), name: &name, text, is_escaped });
        value.clear();
    }
}

fn has_escaped_text(tag: &BytesStart<'_>) -> bool {
    tag.attributes().flatten().any(|attribute| attribute.key.as_ref() == "Encoded" && &*attribute.value == "true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_come_with_their_text_and_a_cut_document_is_an_error() {
        let text = "\u{feff}<?xml version=\"1.0\"?>\n<List a='b'><Item><Name> a&amp;b&#10;</Name><Empty/></Item><Item>x<![CDATA[<&>]]></Item></List>\n";
        let mut found = Vec::new();
        read(text, "List", |element| {
            found.push(format!("{}/{}={}", element.parent, element.name, element.text));
        })
        .unwrap();
        assert_eq!(found[..2], ["Item/Name= a&b\n", "Item/Empty="]);
        assert!(found.contains(&"List/Item=x<&>".to_owned()), "{found:?}");
        for other in [&text[..text.len() - 10], "", "<html></html>", "no XML", "<List><Item></List>"] {
            assert!(read(other, "List", |_| ()).is_err(), "{other}");
        }
    }
}
