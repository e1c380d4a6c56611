//! `show`: a summary of the archive's contents.

use std::path::PathBuf;

use eyrie_archive::key_space::KeySpace;
use eyrie_basics::UnixMillis;
use eyrie_catalog::rows::RowVerdict;
use eyrie_catalog::{Archived, Catalog, Installation, PointInTime, Revision, Timeline, Verdict};
use eyrie_milvus_formats::{Description, Layout, UnsupportedLayout};
use eyrie_text::{byte_size, plural};
use serde_json::json;

use super::cost::Cost;
use super::locks::LockState;
use super::settings::Settings;
use super::{DONE, Exit, OrExit, Output, protection};
use crate::output::out;

#[derive(clap::Args)]
pub(super) struct Show {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// File with the private key, if the archive is encrypted
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Revision to show [default: the newest]
    #[arg(long, value_name = "N")]
    revision: Option<i64>,
    #[command(flatten)]
    output: Output,
}

impl Show {
    pub(super) async fn run(self) -> Exit {
        let (config, archive) = self.settings.archive_with(self.identity.as_slice()).or_refuse(Output::Text)?;
        let archive = archive.for_view();
        let reading = archive.read_catalog().await.or_fail(Output::Text)?;
        crate::backup::warn_of_damage(&reading);
        let at = self.revision.map_or(PointInTime::Latest, |revision| PointInTime::Revision(Revision(revision)));
        let point = archive.choose_metadata(&reading.catalog, at, None).await.or_fail(Output::Text)?;
        let space = point.hold().await.keys().await.or_fail(Output::Text)?;
        let locks =
            LockState::read(&archive, &reading.catalog, config.archive.object_lock).await.or_fail(Output::Text)?;
        let described = space.describe();
        let line = reading.catalog.timeline(point.timeline).unwrap_or_else(|| reading.catalog.current());
        let installed = Installed::of(&space, line);
        let mut verdict = reading.catalog.verdict(line, space.revision);
        protection::refine_keys(&archive, &reading.catalog, [&mut verdict]).await;
        let cost = Cost::read(&config, &archive, &reading.catalog).await;
        match self.output {
            Output::Json => {
                let (known, not): (Vec<_>, Vec<_>) = described.into_iter().partition(Result::is_ok);
                let value = json!({
                    "revision": space.revision, "keys": space.pairs.len(), "objects": reading.catalog.totals(),
                    "milvus": known.into_iter().filter_map(Result::ok).collect::<Vec<_>>(),
                    "not_understood": not.into_iter().filter_map(Result::err).map(|why| why.to_string()).collect::<Vec<_>>(),
                    "installations": installed.all, "other_keys": installed.other_keys,
                    "notes": point.notes, "verdict": verdict, "cost": cost.machine(),
                    "object_lock": locks,
                });
                out(&format!("{value}\n"));
            }
            Output::Text => {
                let mut page = contents_text(&reading.catalog, line, &space, &verdict, &described, &installed);
                point.notes.iter().for_each(|note| page += &format!("\n{note}\n"));
                page.extend(locks.as_ref().map(|locks| locks.text(self.settings.typed())));
                out(&(page + &cost.text()));
            }
        }
        Ok(DONE)
    }
}

fn contents_text(
    catalog: &Catalog,
    line: &Timeline,
    space: &KeySpace,
    verdict: &Verdict,
    described: &[Result<Description, UnsupportedLayout>],
    installed: &Installed,
) -> String {
    let totals = catalog.totals();
    let mut page = format!(
        "Revision {}: {}; {} in the archive ({})\n",
        space.revision,
        plural(space.pairs.len() as u64, "key"),
        plural(totals.objects, "object"),
        byte_size(totals.bytes)
    );
    page += &format!("This revision {verdict}.\nIt {}.\n", verdict.keys);
    if described.is_empty() {
        page += "No Milvus was found in these keys.\n";
    }
    for (milvus, one) in described.iter().zip(&installed.all) {
        page += &match milvus {
            Ok(milvus) => words(milvus, verdict.rows == Some(RowVerdict::Archived)),
            Err(why) => format!("\nUnsupported Milvus metadata: {why}\n"),
        };
        page += &format!("  in this archive: {}\n", archived_text(line, &one.installation));
    }
    if installed.other_keys > 0 && !described.is_empty() {
        page += &format!("\n{} of other programs\n", plural(installed.other_keys, "key"));
    }
    page
}

/// All Milvus installations in the keys, and what the archive has of each.
struct Installed {
    /// Ordered by root path.
    all: Vec<InstalledHere>,
    /// Number of keys that belong to none of them.
    other_keys: u64,
}

#[derive(serde::Serialize)]
struct InstalledHere {
    #[serde(flatten)]
    installation: Installation,
    /// Number of its keys.
    keys: u64,
}

impl Installed {
    fn of(space: &KeySpace, line: &Timeline) -> Self {
        let layouts = Layout::detect(space.pairs.iter());
        let here = |layout: &Layout| {
            let root = layout.roots.root.clone();
            let installation = Installation { archived: line.archived(&root), root };
            InstalledHere { installation, keys: layout.key_count() }
        };
        let all: Vec<InstalledHere> = layouts.iter().map(here).collect();
        let theirs = all.iter().map(|one| one.keys).sum();
        Self { all, other_keys: (space.pairs.len() as u64).saturating_sub(theirs) }
    }
}

/// Describes what the archive has of an installation, and what that means for a restore.
pub(super) fn archived_text(line: &Timeline, one: &Installation) -> String {
    match one.archived {
        Archived::KeysOnly if line.source.objects => {
            format!("{}, but not its objects; a restore with objects omits this Milvus", one.archived)
        }
        archived => archived.to_string(),
    }
}

fn words(milvus: &Description, has_row_log: bool) -> String {
    let mut page = format!(
        "\nMilvus {} at `{}`: {} in {}, {} of binlogs\n",
        milvus.generation,
        milvus.root,
        plural(milvus.rows.unsigned_abs(), "row"),
        plural(milvus.segments.live, "segment"),
        byte_size(milvus.log_bytes)
    );
    page.extend(milvus.channel_prefix().map(|prefix| format!("  channel name prefix: `{prefix}`\n")));
    milvus.notes().iter().for_each(|note| page += &format!("  {note}\n"));
    for database in &milvus.databases {
        page += &format!("  database {}\n", database.name);
        for one in &database.collections {
            let loaded = if one.loaded { ", loaded" } else { "" };
            page += &format!(
                "    collection {}: {}, {}, {} ({} growing), {}{loaded}\n",
                one.name,
                plural(one.rows.unsigned_abs(), "row"),
                plural(one.partitions.len() as u64, "partition"),
                plural(one.segments.live, "segment"),
                one.segments.growing,
                byte_size(one.log_bytes)
            );
        }
    }
    if let Some(oldest) = milvus.channels.values().min() {
        let place = if has_row_log {
            "are in the row log, and may not be counted here"
        } else {
            "may exist only in the message queue"
        };
        page += &format!("  rows written after {} {place}\n", UnixMillis::from_unsigned(*oldest).to_readable());
    }
    page
}
