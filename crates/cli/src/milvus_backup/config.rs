//! `config`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use eyrie_milvus_logical::config::Read;
use eyrie_text::plural;
use serde_json::{Map, Value, json};

use super::{DONE, report_failure};
use crate::output::out;
use crate::progress::{self, Output};

/// Last components of the keys whose values are never shown.
const SECRETS: [&str; 6] = ["password", "secretAccessKey", "sessionToken", "accountKey", "apiKey", "sourceSASToken"];
/// Last components of the keys whose values are always strings, even if they look like numbers or booleans. All other
/// values are written without quotes if possible.
const TEXTS: [&str; 12] = [
    "user",
    "password",
    "address",
    "serverName",
    "region",
    "accountName",
    "bucketName",
    "rootPath",
    "accessKeyID",
    "secretAccessKey",
    "sessionToken",
    "accountKey",
];

#[derive(clap::Args)]
pub(super) struct Config {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Show all configured values, with secrets hidden; all others have their defaults
    Show,
    /// Convert the configuration to version 2
    Migrate {
        /// Output file [default: standard output]
        #[arg(id = "migrated_file", short = 'o', long = "output", value_name = "FILE")]
        file: Option<PathBuf>,
        /// Overwrite an existing file
        #[arg(long)]
        force: bool,
        /// Fail if any key is unknown or invalid
        #[arg(long)]
        strict: bool,
    },
}

impl Config {
    pub(super) fn run(&self, read: &Read, output: Output) -> i32 {
        match &self.what {
            What::Show => show(read, output),
            What::Migrate { strict: true, .. } if !read.warnings.is_empty() => {
                let count = read.warnings.len();
                report_failure(output, &format!("unknown or invalid keys: {count}; nothing was written."), "config")
            }
            What::Migrate { file: None, .. } => {
                crate::output::file_content(&page(&read.given, false, output));
                DONE
            }
            What::Migrate { file: Some(path), force, .. } => {
                if path.exists() && !force {
                    let why = format!("{} already exists; pass --force to overwrite it.", path.display());
                    return report_failure(output, &why, "config");
                }
                if let Err(error) = write(path, &page(&read.given, false, Output::Text)) {
                    return report_failure(output, &format!("{}: {error}", path.display()), "config");
                }
                match output {
                    Output::Json => progress::json(&json!({
                        "event": "migrated", "file": path.display().to_string(), "values": read.given.len(),
                    })),
                    Output::Text => {
                        eprintln!("Wrote {} with {}.", path.display(), plural(read.given.len() as u64, "value"))
                    }
                }
                DONE
            }
        }
    }
}

/// Prints the configured values, without secrets.
pub(super) fn show(read: &Read, output: Output) -> i32 {
    out(&page(&read.given, true, output));
    DONE
}

/// The file contains passwords, so only its owner may read it.
fn write(path: &Path, text: &str) -> std::io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Formats the values as a configuration file with `configVersion: v2`, in YAML or JSON.
fn page(given: &BTreeMap<&'static str, String>, hide: bool, output: Output) -> String {
    let mut root = Map::new();
    for (key, text) in given {
        let last = key.rsplit('.').next().unwrap_or_default();
        let value = if hide && SECRETS.contains(&last) { "***".into() } else { value(last, text) };
        insert(&mut root, key, value);
    }
    match output {
        Output::Json => {
            root.insert("configVersion".into(), "v2".into());
            format!("{}\n", Value::Object(root))
        }
        Output::Text if root.is_empty() => "configVersion: v2\n".into(),
        Output::Text => format!("configVersion: v2\n{}", yaml_serde::to_string(&root).unwrap_or_default()),
    }
}

/// Converts a value for the file. It becomes a number only if that preserves its digits.
fn value(last: &str, text: &str) -> Value {
    match text {
        text if TEXTS.contains(&last) => text.into(),
        "true" => true.into(),
        "false" => false.into(),
        text if matches!(last, "endpoints" | "recipients") => eyrie_text::list(text).into(),
        text => match text.parse::<u64>() {
            Ok(number) if number.to_string() == text => number.into(),
            _ => text.into(),
        },
    }
}

fn insert(map: &mut Map<String, Value>, key: &str, value: Value) {
    match key.split_once('.') {
        None => {
            map.insert(key.into(), value);
        }
        Some((first, rest)) => {
            let below = map.entry(first).or_insert_with(|| Value::Object(Map::new()));
            if let Value::Object(below) = below {
                insert(below, rest, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back_as_it_was() {
        let given: BTreeMap<&'static str, String> = [
            ("milvus.grpc.port", "19530"),
            ("milvus.password", "007"),
            ("milvus.storage.auth.accessKeyID", "00123"),
            ("milvus.storage.bucketName", "2024.10"),
            ("milvus.storage.rootPath", "true"),
            ("milvus.storage.useSSL", "true"),
            ("milvus.user", "null"),
        ]
        .map(|(key, value)| (key, value.to_owned()))
        .into();
        for output in [Output::Text, Output::Json] {
            let file = Some(("backup.yaml".into(), page(&given, false, output)));
            let read = eyrie_milvus_logical::config::read(&eyrie_milvus_logical::config::ConfigSources {
                file,
                ..Default::default()
            });
            assert_eq!(read.unwrap().given, given);
            let shown = page(&given, true, output);
            assert!(!shown.contains("007") && shown.contains("***") && shown.contains("19530"), "{shown}");
        }
    }
}
