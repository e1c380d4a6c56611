//! Finds keys, properties, folders, formats and defaults in Milvus's Go code, which `gofmt` has laid out by lines.

use std::path::Path;

use anyhow::{Context, Result};

use super::{Changes, Known, read_sources};

/// The settings that can concern stored state begin like this.
const SECTIONS: [&str; 9] = [
    "common.storage",
    "dataCoord.",
    "dataNode.",
    "rootCoord.",
    "streaming.",
    "woodpecker.",
    "mq.",
    "etcd.",
    "localStorage.",
];
/// Of those, the switches are compared, and the settings whose last word has one of these.
const DECISIVE_WORDS: [&str; 7] = ["version", "format", "type", "prefix", "path", "droptolerance", "retention"];

/// The unclassified constants and defaults of a checkout.
pub(super) fn list_changes(known: &Known, checkout: &Path) -> Result<Changes> {
    let mut changes = Changes::new();
    let mut scan = |places: &[&str], find: &dyn Fn(&str) -> Vec<String>| -> Result<()> {
        for place in places {
            for (file, text) in read_sources(&checkout.join(place), ".go")? {
                let is_new = |line: &String| !known.has(&line.split(' ').collect::<Vec<_>>());
                changes.extend(find(&text).into_iter().filter(is_new).map(|line| (line, file.clone())));
            }
        }
        Ok(())
    };

    let list_keys = |text: &str| {
        let new = text.lines().flat_map(list_key_parts).filter(|part| !known.has_key_part(part));
        new.map(|part| format!("key {part}")).collect()
    };
    scan(&["internal/metastore/kv", "pkg/util/constant.go"], &list_keys)?;
    scan(&["pkg/streaming/util/message"], &|text| text.lines().filter_map(find_property).collect())?;
    scan(&["pkg/common", "pkg/util/metautil"], &|text| text.lines().filter_map(find_folder).collect())?;
    scan(&["pkg", "internal"], &|text| text.lines().filter_map(find_format).collect())?;
    scan(&["pkg/util/paramtable"], &list_defaults)?;

    let pins = [
        ("woodpecker", "pkg/go.mod", "/woodpecker "),
        ("milvus-storage", "internal/core/thirdparty/milvus-storage/CMakeLists.txt", "set( milvus-storage_VERSION "),
    ];
    for (library, place, before) in pins {
        let (file, text) = read_sources(&checkout.join(place), "")?.remove(0);
        let version = text.split_once(before).and_then(|(_, rest)| rest.split([' ', ')', '\n']).next());
        let version = version.with_context(|| format!("{place} does not name the version of {library}"))?;
        if !known.has(&["format", library, version]) {
            changes.insert(format!("format {library} {version}"), file);
        }
    }
    Ok(changes)
}

/// The unclassified fields that Milvus sets when it stores a schema. Their numbers are in milvus-proto.
pub(super) fn list_schema_fields(known: &Known, checkout: &Path) -> Result<Changes> {
    let mut changes = Changes::new();
    for (file, text) in read_sources(&checkout.join("internal/metastore/model"), ".go")? {
        let mut message = None;
        for line in text.lines().map(str::trim) {
            let begun = line.rsplit_once("&schemapb.").and_then(|(_, rest)| rest.strip_suffix('{'));
            if begun.is_some() || line.starts_with('}') {
                message = begun.map(|name| format!("schema.{name}")).filter(|name| known.has(&["field", name]));
            } else if let (Some(message), Some((name, _))) = (&message, line.split_once(':'))
                && is_name(name)
                && !known.has_go_field(message, name)
            {
                changes.insert(format!("field {message} ? {name}"), file.clone());
            }
        }
    }
    Ok(changes)
}

/// The fixed parts of a key that a line declares or formats.
fn list_key_parts(line: &str) -> Vec<&str> {
    let is_of_key = |name: &str| ["Prefix", "Directory", "Key"].iter().any(|word| name.contains(word));
    let texts: Vec<&str> = match (read_constant(line), line.split_once("Sprintf(")) {
        (Some((name, value)), _) if is_of_key(name) && name.starts_with(char::is_uppercase) => {
            list_texts(value).collect()
        }
        (_, Some((_, arguments))) => list_texts(arguments).take(1).filter(|text| text.contains('/')).collect(),
        _ => Vec::new(),
    };
    let parts = texts.into_iter().filter(|text| !text.contains(' ')).flat_map(|text| text.split('/'));
    parts.filter(|part| part.starts_with(char::is_alphabetic)).collect()
}

fn find_property(line: &str) -> Option<String> {
    let text = list_texts(read_constant(line)?.1).next()?;
    text.starts_with('_').then(|| format!("property {text}"))
}

fn find_folder(line: &str) -> Option<String> {
    let (name, value) = read_constant(line)?;
    let text = list_texts(value).next().filter(|text| is_name(text))?;
    name.ends_with("Path").then(|| format!("folder {text}"))
}

fn find_format(line: &str) -> Option<String> {
    let (name, value) = read_constant(line)?;
    let is_format = name.ends_with("FormatVersion") || name.starts_with("StorageV") || name.starts_with("VersionV");
    (is_format && value.parse::<u32>().is_ok()).then(|| format!("format {name} {value}"))
}

fn list_defaults(text: &str) -> Vec<String> {
    let mut defaults = Vec::new();
    let mut setting = "";
    for line in text.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix("Key:") {
            setting = list_texts(rest).next().unwrap_or_default();
        }
        let Some(rest) = line.strip_prefix("DefaultValue:") else { continue };
        let value = rest.split("//").next().unwrap_or_default().trim().trim_end_matches(',').trim_matches('"');

        let last_word = setting.rsplit('.').next().unwrap_or_default().to_lowercase();
        let is_decisive =
            matches!(value, "true" | "false") || DECISIVE_WORDS.iter().any(|word| last_word.contains(word));
        if is_decisive && SECTIONS.iter().any(|section| setting.starts_with(section)) {
            let value = if value.is_empty() { "\"\"".to_owned() } else { value.replace(' ', "") };
            defaults.push(format!("default {setting} {value}"));
        }
    }
    defaults
}

/// The name and the value in a line such as `const Name int64 = value // comment`.
fn read_constant(line: &str) -> Option<(&str, &str)> {
    let (before, value) = line.trim().trim_start_matches("const ").split_once(" = ")?;
    let name = before.split_whitespace().next().filter(|name| is_name(name))?;
    Some((name, value.split(" //").next()?.trim()))
}

fn list_texts(code: &str) -> impl Iterator<Item = &str> {
    code.split(['"', '`']).skip(1).step_by(2)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}
