//! Compares the messages and enums that `known.txt` names with their definitions.

use std::path::Path;

use anyhow::{Context, Result};
use protox::file::File;

use super::{Changes, Known, read_sources};

/// The unclassified fields and values in the `.proto` files below a folder.
pub(super) fn list_changes(known: &Known, folder: &Path) -> Result<Changes> {
    let mut changes = Changes::new();
    for (path, text) in read_sources(folder, ".proto")? {
        let file = File::from_source("", &text).with_context(|| format!("cannot parse {}", path.display()))?;
        let file = file.file_descriptor_proto();
        let package = file.package().rsplit('.').next().unwrap_or_default();

        let mut compare = |kind: &str, owner: &str, number: i32, name: &str| {
            let owner = format!("{package}.{owner}");
            if known.has(&[kind, &owner]) && !known.has(&[kind, &owner, &number.to_string()]) {
                changes.insert(format!("{kind} {owner} {number} {name}"), path.clone());
            }
        };
        for message in &file.message_type {
            message.field.iter().for_each(|field| compare("field", message.name(), field.number(), field.name()));
        }
        for list in &file.enum_type {
            list.value.iter().for_each(|value| compare("value", list.name(), value.number(), value.name()));
        }
    }
    Ok(changes)
}
