//! The commands that the console shows: complete, quoted for a shell, and writing only to new places.

use std::path::{Path, PathBuf};

use eyrie_archive::Point;
use eyrie_archive::config::Config;
use eyrie_catalog::{Completeness, KeysNeeded, PointInTime, Verdict};
use eyrie_milvus_formats::history::CollectionSummary;
use eyrie_object_storage::bucket::{BucketUrl, SecretSource};
use eyrie_text::shell_word;
use serde::Serialize;

/// A command with its purpose.
#[derive(Serialize)]
pub(crate) struct Step {
    /// `open`, `milvus`, `move`, `plan` or `restore`.
    id: &'static str,
    purpose: &'static str,
    command: String,
}

/// Writes commands for one configuration.
pub(crate) struct Commands {
    /// The flags of a command that reads the content of the archive, not quoted.
    pub(crate) words: Vec<String>,
    program: String,
    config: String,
    identity: String,
    milvus_bucket: Option<BucketUrl>,
}

impl Commands {
    pub(crate) fn new(program: &str, file: &Path, config: &Config) -> Self {
        let identity = match config.console.identity.as_ref().or(config.agent.drill_identity.as_ref()) {
            Some(SecretSource::File(path)) => quoted(path),
            _ => "FILE_WITH_PRIVATE_KEY".into(),
        };
        let program = if program.contains('/') { quoted(Path::new(program)) } else { shell_word(program) };
        let milvus_bucket = config.milvus.as_ref().map(|milvus| milvus.bucket.url.clone());

        let mut words = vec!["--config".to_owned(), absolute(file).display().to_string()];
        if let Some(SecretSource::File(path)) = &config.console.identity {
            words.extend(["--identity".to_owned(), absolute(path).display().to_string()]);
        }
        Self { words, program, config: quoted(file), identity, milvus_bucket }
    }

    /// A command of this program with the configuration, and with the private key if it needs that.
    pub(crate) fn line(&self, words: &str, keys: Option<&KeysNeeded>) -> String {
        let reads_content =
            ["backup drill", "backup heal", "backup open", "backup restore"].iter().any(|verb| words.starts_with(verb));
        self.line_with_key(words, reads_content && keys.is_some_and(KeysNeeded::is_encrypted))
    }

    /// Like `line`, but if the caller knows whether the command needs the private key.
    pub(crate) fn line_with_key(&self, words: &str, needs_key: bool) -> String {
        let identity = if needs_key { format!(" --identity {}", self.identity) } else { String::new() };
        let is_main = |rest: &&str| eyrie_text::MAIN_COMMANDS.contains(&rest.split(' ').next().unwrap_or_default());
        let words = words.strip_prefix("backup ").filter(is_main).unwrap_or(words);
        format!("{} {words} --config {}{identity}", self.program, self.config)
    }

    /// The ways back to a revision: for one collection, and for everything.
    pub(crate) fn steps(&self, point: &Verdict, chosen: Point, collection: Option<&CollectionSummary>) -> Vec<Step> {
        let revision = point.revision;
        let has_objects = point.state != Completeness::MetadataOnly;
        let partial = if point.is_restorable() { "" } else { " --partial" };
        // with the row log, rows change while one revision lasts
        let (moment, name) = match chosen.at() {
            PointInTime::Time(at_ms) if point.rows.is_some() => (at_ms.to_string(), format!("{revision}-{}", at_ms.0)),
            _ => (revision.to_string(), revision.to_string()),
        };
        let at = |words| {
            format!("{} --timeline {} --at {moment}{partial}", self.line(words, Some(&point.keys)), point.timeline)
        };
        let past = format!("past-{name}");
        let restored = format!("restored-{name}");
        let root = collection.map(|one| format!(" --milvus-root={}", shell_word(&one.root))).unwrap_or_default();
        let open = format!("{}{root} --keep {past}", at("backup open"));
        let mut steps = vec![("open", "Open this point in time beside the live system; this takes seconds", open)];
        if has_objects {
            let start =
                format!("(set -a; . {past}/milvus.env; PROXY_PORT=19630 METRICS_PORT=9191 milvus run standalone)");
            steps.push(("milvus", "In another terminal, start a second Milvus on the opened point in time", start));
            steps.extend(collection.map(|one| {
                let name = shell_word(format!("{}.{}", one.database, one.name));
                let (purpose, target) = self.live_milvus();
                let flags = format!("--config {past}/backup.yaml --set milvus.port=19630 {target}");
                ("move", purpose, format!("{} milvus-backup move {flags} --collections={name}", self.program))
            }));
        }
        let objects = match &self.milvus_bucket {
            _ if !has_objects => " --metadata-only".to_owned(),
            None | Some(BucketUrl::File(_)) => format!(" --to-bucket \"$PWD\"/{restored}/objects"),
            Some(bucket) => format!(" --to-bucket {} --to-bucket-root {restored}", shell_word(bucket.to_string())),
        };
        let queue = point
            .rows
            .as_ref()
            .map(|_| format!(" --to-queue rocksmq://\"$PWD\"/{restored}/rocksmq"))
            .unwrap_or_default();
        let restore = format!("{} --data-dir {restored}/store{objects}{queue}", at("backup restore"));
        steps.push(("plan", "See what a restore would do", format!("{restore} --dry-run")));
        steps.push(("restore", "Restore into new locations; the command prints the next steps", restore));
        steps.into_iter().map(|(id, purpose, command)| Step { id, purpose, command }).collect()
    }

    /// The purpose of a `move` into the live Milvus, and its flags. A bucket's keys must not be shown, so it needs a file.
    fn live_milvus(&self) -> (&'static str, String) {
        match &self.milvus_bucket {
            Some(BucketUrl::File(folder)) => (
                "Copy this collection into the live Milvus on localhost:19530; for another Milvus, add --to-config \
                 FILE",
                format!("--to-set milvus.storage.provider=local --to-set milvus.storage.rootPath={}", quoted(folder)),
            ),
            _ => (
                "Copy this collection into the live Milvus, whose settings are in backup.yaml (docs/milvus-backup.md)",
                "--to-config backup.yaml".into(),
            ),
        }
    }
}

fn quoted(path: &Path) -> String {
    shell_word(absolute(path).as_os_str().as_encoded_bytes())
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_of_heal_gets_the_private_key() {
        let mut config = Config::default();
        config.console.identity = Some(SecretSource::File("/key".into()));
        let commands = Commands::new("eyrie", Path::new("/eyrie.yaml"), &config);
        let keys = KeysNeeded { has_unknown_recipients: true, ..KeysNeeded::default() };

        let line = |words| commands.line(words, Some(&keys));
        assert_eq!(line("backup heal --dry-run"), "eyrie backup heal --dry-run --config /eyrie.yaml --identity /key");
        assert_eq!(line("backup list"), "eyrie backup list --config /eyrie.yaml");
    }
}
