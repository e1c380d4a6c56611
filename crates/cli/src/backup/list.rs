//! `list`: what can be restored, and what cannot and why.

use eyrie_capture::maintenance::verify::accepted;
use std::collections::BTreeMap;

use eyrie_agent::assessment::assess_without_age;
use eyrie_archive::{Archive, ChosenPoint};
use eyrie_basics::UnixMillis;
use eyrie_catalog::assessment::{Evidence, Finding, Judge};
use eyrie_catalog::limits::FORMAT;
use eyrie_catalog::rows::{RowSpan, RowVerdict};
use eyrie_catalog::{
    Catalog, Installation, Installations, MissingData, PointInTime, Reading, RevisionPoint, RevisionRange, Timeline,
    TimelineId,
};
use eyrie_milvus_formats::RootFinder;
use eyrie_milvus_formats::logical::LogicalSection;
use eyrie_milvus_logical::store::{Listed, Store};
use eyrie_text::{byte_size, command, plural};
use serde_json::json;

use super::settings::Settings;
use super::show::archived_text;
use super::{Exit, FAILED, OrExit, Output, hold, protection};
use crate::milvus_backup::list;
use crate::output::out;

/// Larger snapshots are not read for a list, because the command would take too long.
const READ_LEN_MAX: u64 = 32 << 20;
/// Outages of a timeline that the text shows; there is one between any two runs of `take`.
const OUTAGES_SHOWN: usize = 3;

#[derive(clap::Args)]
pub(super) struct List {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    output: Output,
}

impl List {
    pub(super) async fn run(self) -> Exit {
        let (config, archive) = self.settings.archive().or_refuse(Output::Text)?;
        let reading = archive.read_recent_catalog().await.or_fail(Output::Text)?;
        // Logical backups are stored separately; they are included so that one command lists all backups.
        let logical = match &config.logical {
            None => None,
            Some(section) => Some(logical(section).await.map_err(|failure| failure.to_string())),
        };
        let installed = installed(&archive, &reading.catalog).await;
        let verdict = protection::read(&archive, &reading.catalog).await;
        let damage =
            accepted::leave_out(&archive, &reading.catalog, reading.damage.clone()).await.or_refuse(self.output)?;
        let mut evidence = Evidence::of_catalog(&reading.catalog, &damage);
        evidence.findings.extend(match archive.probe(&reading.catalog).await {
            Ok(damage) => damage.map(Finding::FilesDamaged),
            Err(error) => Some(Finding::FilesUnchecked(error.what())),
        });
        let assessment = assess_without_age(&config, &evidence);
        let advisor = self.settings.advisor(Some(&reading.catalog));
        match self.output {
            Output::Json => {
                let mut all = machine(&reading);
                protection::add_assessment(&mut all, &assessment, Judge::Backup, advisor);
                all["protection"] = protection::machine(&verdict, UnixMillis::now());
                all["holds"] = hold::machine(&reading.catalog);
                all["outages"] = reading.catalog.timelines().flat_map(outages).collect();
                all["installations"] = installed.iter().flat_map(of_timeline).collect();
                match &logical {
                    None => {}
                    Some(Ok((place, listed))) => {
                        let listed: Vec<_> = listed.iter().map(list::machine).collect();
                        all["logical"] = json!({ "place": place, "backups": listed });
                    }
                    Some(Err(why)) => all["logical"] = json!({ "error": why }),
                }
                out(&format!("{all}\n"));
            }
            Output::Text => {
                let mut page = text(&archive, &reading, &installed) + &hold::text(&reading.catalog);
                page += "\n";
                // the verdict is only that of the catalog
                if !assessment.findings.iter().any(protection::is_unrecorded_damage) {
                    page += &protection::text(&verdict, &reading.catalog, UnixMillis::now(), advisor);
                }
                page += &protection::list_problems(&assessment, Judge::Backup, advisor, protection::is_in_text);
                match &logical {
                    None => {}
                    Some(Ok((place, listed))) if listed.is_empty() => {
                        page += &format!("\nLogical backups in {place}: none yet\n");
                    }
                    Some(Ok((place, listed))) => {
                        page += &format!("\nLogical backups in {place}\n{}", list::page(listed))
                    }
                    Some(Err(why)) => page += &format!("\nLogical backups: {why}\n"),
                }
                out(&page);
            }
        }
        Ok(if matches!(logical, Some(Err(_))) { FAILED } else { assessment.answer_for(Judge::Backup).exit_code() })
    }
}

async fn logical(section: &LogicalSection) -> eyrie_milvus_logical::Result<(String, Vec<Listed>)> {
    let store = Store::open(&eyrie_milvus_logical::scheduled::read_settings(section)?.0)?;
    Ok((store.bucket().to_string(), store.list().await?))
}

/// The Milvus installations of each timeline. Catalogs of the first release do not have all of them; the rest is read
/// from the newest snapshot, if it is small and not encrypted.
async fn installed(archive: &Archive, catalog: &Catalog) -> BTreeMap<TimelineId, Installations> {
    let archive = archive.for_view();
    let mut all = BTreeMap::new();
    for line in catalog.timelines() {
        let mut known = line.installations();
        if let (false, Some(full)) = (known.complete, line.newest_full()) {
            let at = PointInTime::Revision(full.taken.revision);
            let target = archive.choose_metadata(catalog, at, Some(line.id)).await;
            let small =
                |target: &ChosenPoint| target.full.taken.stored.len <= READ_LEN_MAX && catalog.sealed_to().is_empty();
            let keys = match target.ok().filter(small) {
                Some(target) => target.hold().await.keys().await.ok(),
                None => None,
            };
            if let Some(keys) = keys {
                let mut finder = RootFinder::default();
                keys.pairs.keys().for_each(|key| finder.see(key));
                known = line.installations_at(finder.roots().into_iter().map(|roots| roots.root));
            }
        }
        all.insert(line.id, known);
    }
    all
}

fn of_timeline((timeline, all): (&TimelineId, &Installations)) -> Vec<serde_json::Value> {
    let one = |one: &Installation| json!({ "timeline": timeline, "root": one.root, "archived": one.archived });
    all.known.iter().map(one).collect()
}

fn outages(line: &Timeline) -> impl Iterator<Item = serde_json::Value> {
    line.outages.iter().map(|outage| {
        json!({
            "timeline": line.id, "from_ms": outage.from_ms, "to_ms": outage.to_ms, "after": outage.after,
            "until": outage.until,
        })
    })
}

fn rows(catalog: &Catalog, line: &Timeline) -> impl Iterator<Item = serde_json::Value> + use<> {
    let timeline = line.id;
    catalog.row_spans(line).into_iter().map(move |span| {
        let mut value = json!(span);
        value["timeline"] = json!(timeline);
        value
    })
}

fn machine(reading: &Reading) -> serde_json::Value {
    let catalog = &reading.catalog;
    let fulls: Vec<_> = catalog
        .fulls()
        .into_iter()
        .map(|(line, full)| {
            json!({
                "timeline": line.id, "revision": full.taken.revision, "taken_at_ms": full.taken.taken_at_ms,
                "keys": full.taken.keys, "stored": full.taken.stored, "members_compared": full.taken.members.len(),
                "verified": full.verified,
            })
        })
        .collect();
    json!({
        "archive": catalog.archive(), "format": catalog.format(), "head": catalog.head(), "writer": catalog.writer(),
        "last_record_at_ms": catalog.head_at_ms(), "sealed_to": catalog.sealed_to(), "objects": catalog.totals(),
        "replica": catalog.replica().map(|replica| json!({"of": replica.of, "position": replica.position})),
        "timelines": catalog.spans(), "fulls": fulls,
        "rows": catalog.timelines().flat_map(|line| rows(catalog, line)).collect::<Vec<_>>(),
        "damage": reading.damage.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

fn text(archive: &Archive, reading: &Reading, installed: &BTreeMap<TimelineId, Installations>) -> String {
    let catalog = &reading.catalog;
    let mut page = format!("Archive {} in {archive}\n", catalog.archive());
    let sealed = describe_encryption(catalog);
    page += &format!("  {sealed}\n  last record {} by {}\n", moment(catalog.head_at_ms().0), catalog.writer());
    if let Some(replica) = catalog.replica() {
        let state = replica.position.map(|position| format!("as of {}", moment(position.at_ms.0)));
        page += &format!("  replica of archive {}, {}\n", replica.of, state.as_deref().unwrap_or("not copied yet"));
    }
    if catalog.needs_migration() {
        let format = catalog.format();
        page += &format!("  format {format}; the next command that writes migrates the archive to format {FORMAT}\n");
    }
    let totals = catalog.totals();
    page += &format!("  {}, {} stored\n", plural(totals.objects, "object"), byte_size(totals.stored_bytes));
    for damage in &reading.damage {
        page += &format!("  DAMAGE: {damage}\n");
    }
    for spans in catalog.spans() {
        page += &format!("\nTimeline {}{}\n", spans.timeline, origin(catalog, &spans));
        if let (Some(line), Some(installed)) = (catalog.timeline(spans.timeline), installed.get(&spans.timeline)) {
            for one in &installed.known {
                page += &format!("  Milvus `{}`: {}\n", one.root, archived_text(line, one));
            }
            if !installed.complete && !line.fulls.is_empty() {
                page += &format!(
                    "  to see whether the keys contain another Milvus, run: {show}\n",
                    show = command!("show").on(&archive.flags)
                );
            }
        }
        if spans.stretches.is_empty() {
            let is_current = spans.timeline == catalog.current().id;
            page += if is_current { "  nothing is recoverable yet\n" } else { "  no data is kept any more\n" };
        }
        for stretch in &spans.stretches {
            page += &match stretch {
                RevisionRange::Span(span) => {
                    let recoverable = match &span.lacks {
                        None => "recoverable".to_owned(),
                        Some(MissingData::NotKept) => "metadata recoverable (objects are not archived)".to_owned(),
                        Some(lack @ MissingData::NotMirroredYet) => format!("objects pending: {lack}"),
                        Some(lack) => format!("objects missing: {lack}"),
                    };
                    format!("  {} to {}  {recoverable}\n", point(&span.from), point(&span.to))
                }
                RevisionRange::Break(gap) => {
                    let to = gap.to.map_or("…".into(), |to| to.to_string());
                    format!("  revision {} to {to}  LOST: {}\n", gap.from, gap.cause)
                }
            };
        }
        page.extend(
            catalog.timeline(spans.timeline).map(|line| describe_rows(catalog, line) + &describe_outages(line)),
        );
        let newest = spans.stretches.iter().rev().find_map(|stretch| match stretch {
            RevisionRange::Span(span) => span.to.at_ms,
            RevisionRange::Break(_) => None,
        });
        if let Some(known) = spans.known_until_ms.filter(|known| Some(*known) > newest) {
            page += &format!("  the source had no further changes until {}\n", moment(known.0));
        }
    }
    page
}

/// The recipients of new files, and those of earlier ones.
fn describe_encryption(catalog: &Catalog) -> String {
    let describe = |recipients: &[String]| match recipients {
        [] => "not encrypted".to_owned(),
        keys => format!("encrypted for {}", keys.join(", ")),
    };
    let current = describe(catalog.sealed_to());
    let mut earlier: Vec<String> = catalog.earlier_keys().iter().map(|period| describe(&period.sealed_to)).collect();
    earlier.sort();
    earlier.dedup();
    earlier.retain(|text| *text != current);

    match (earlier.is_empty(), catalog.sealed_to().is_empty()) {
        (true, true) => format!("{current}: anyone who can read the bucket can read all data"),
        (true, false) => current,
        (false, _) => format!("new files are {current}; earlier files were {}", earlier.join(", or ")),
    }
}

/// The periods in which a restore has the writes that Milvus had not flushed, and those in which it lacks them.
fn describe_rows(catalog: &Catalog, line: &Timeline) -> String {
    let describe = |RowSpan { from_ms, to_ms, verdict }| {
        let what = match verdict {
            RowVerdict::Archived => "every insert and delete".to_owned(),
            RowVerdict::Gap { cause } => format!("GAP, only flushed writes: {cause}"),
        };
        format!("  rows from {} to {}  {what}\n", moment(from_ms.0), to_ms.map_or("…".into(), |to_ms| moment(to_ms.0)))
    };
    catalog.row_spans(line).into_iter().map(describe).collect()
}

/// The periods whose changes have no known time; only the newest ones if there are many.
fn describe_outages(line: &Timeline) -> String {
    let older = line.outages.len().saturating_sub(OUTAGES_SHOWN);
    let mut text = match older {
        0 => String::new(),
        _ => format!("  the backup had {}; to see all outages, add -w json\n", plural(older as u64, "earlier outage")),
    };
    for outage in &line.outages[older..] {
        text += &format!(
            "  the backup was not following the source from {} to {}: the times of revisions {} to {} are not known\n",
            moment(outage.from_ms.0),
            moment(outage.to_ms.0),
            outage.after.next(),
            outage.until
        );
    }
    text
}

fn origin(catalog: &Catalog, spans: &eyrie_catalog::RecoverableRanges) -> String {
    match catalog.timeline(spans.timeline) {
        Some(line) if !line.why.is_empty() => format!(" (began {}: {})", moment(line.began_at_ms.0), line.why),
        Some(line) => format!(" (began {})", moment(line.began_at_ms.0)),
        None => String::new(),
    }
}

fn point(point: &RevisionPoint) -> String {
    match point.at_ms {
        Some(at) => format!("revision {} ({})", point.revision, moment(at.0)),
        None => format!("revision {}", point.revision),
    }
}

fn moment(unix_ms: i64) -> String {
    UnixMillis(unix_ms.max(0)).to_readable()
}
