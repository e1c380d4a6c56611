//! `ls` and `get`: list and fetch single objects of a point in time.

use std::path::PathBuf;

use eyrie_archive::Result;
use eyrie_archive::damage::is_damage;
use eyrie_archive::point_objects::PointObjects;
use eyrie_archive::wording::plural;
use eyrie_catalog::{Completeness, Entry, HashKind, Sha256, Verdict};
use eyrie_text::{Explain, byte_size, command};
use serde_json::json;

use super::settings::PointFlags;
use super::{DONE, FAILED, Output, invalid};
use crate::output::out;
use crate::progress;

#[derive(clap::Args)]
#[command(
    after_help = "Exit code: 0 listed, 1 the list may be incomplete or an object is damaged, 2 nothing was listed."
)]
pub(super) struct Ls {
    /// List only objects whose names begin with this prefix
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: String,
    /// With JSON, print null for a SHA-256 that the archive has not recorded, instead of reading the object
    #[arg(long, hide_short_help = true)]
    no_read: bool,
    #[command(flatten)]
    pub(super) point: PointFlags,
}

#[derive(clap::Args)]
pub(super) struct Get {
    /// Name of the object, as ls prints it
    #[arg(value_name = "OBJECT")]
    object: String,
    /// New file for the object's content
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    #[command(flatten)]
    pub(super) point: PointFlags,
}

impl Ls {
    pub(super) async fn run(self) -> Result<i32> {
        let objects = read(&self.point).await?;
        let mut count = 0;
        let mut bytes = 0;
        let reads = self.point.output == Output::Json && !self.no_read;
        let entries = objects.entries().filter(|entry| entry.source.as_str().starts_with(&self.prefix));
        let mut first_failure = None;
        let mut has_damage = false;
        let print = |entry: Entry, sha256: Result<Option<Sha256>>| {
            count += 1;
            bytes += entry.len;
            let error = sha256.as_ref().err().map(|error| error.what().to_string());
            has_damage |= sha256.as_ref().is_err_and(is_damage);
            first_failure = first_failure.take().or_else(|| error.clone());
            match self.point.output {
                Output::Json => progress::json(&json!({
                    "event": "object", "name": entry.source, "len": entry.len,
                    "sha256": sha256.unwrap_or_default(), "blake3": entry.hash.hex_if(HashKind::Blake3), "error": error,
                })),
                Output::Text => out(&format!("{:>12}  {}\n", entry.len, entry.source)),
            }
        };
        objects.visit_with_sha256(entries, reads, print).await;

        if let Some(error) = first_failure {
            eprintln!(
                "warning: `sha256` is null for the objects that could not be read: {}",
                error.explain(self.point.settings.typed())
            );
        }

        let verdict = &objects.verdict;
        let Verdict { timeline, revision, .. } = verdict;
        match self.point.output {
            Output::Json => {
                progress::json(&json!({"event": "listed", "objects": count, "bytes": bytes, "verdict": verdict}));
            }
            Output::Text => eprintln!(
                "{} ({}). Revision {revision} of timeline {timeline} {verdict}.",
                plural(count, "object"),
                byte_size(bytes)
            ),
        }
        Ok(if verdict.state == Completeness::Complete && !has_damage { DONE } else { FAILED })
    }
}

impl Get {
    pub(super) async fn run(self) -> Result<i32> {
        let objects = read(&self.point).await?;
        let Verdict { timeline, revision, .. } = objects.verdict;
        let Some(entry) = objects.get(&self.object) else {
            let cause =
                format!("the archive has no object {} at revision {revision} of timeline {timeline}", self.object);
            let ls = command!("ls --timeline {} --at {}", timeline, revision).quote(self.point.settings.typed());
            return Err(invalid(cause)
                .advise(format!("run {ls} to list the objects, or choose another point in time with --at")));
        };
        let sha256 = objects.save(&entry, &self.to).await?;

        let event = json!({
            "event": "saved", "name": entry.source, "len": entry.len,
            "sha256": sha256.to_string(), "blake3": entry.hash.hex_if(HashKind::Blake3),
            "timeline": timeline, "revision": revision,
        });
        let name = &entry.source;
        let file = self.to.display();
        let size = byte_size(entry.len);
        let text =
            format!("Saved {name} of revision {revision} to {file} ({size}). The hash matches the archive's record.\n");
        self.point.output.print(&event, &text);
        Ok(DONE)
    }
}

async fn read(PointFlags { settings, moment, .. }: &PointFlags) -> Result<PointObjects> {
    let (_, archive) = settings.archive_with(&moment.identity)?;
    let reading = archive.read_catalog().await?;
    crate::backup::warn_of_damage(&reading);
    archive.objects_at(&reading.catalog, moment.at(), moment.timeline()).await
}
