//! `history`: what happened, and when.

mod drops;
mod summary;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use eyrie_archive::point_in_time::{parse_at_or_label, parse_until};
use eyrie_archive::typed_time::local_time;
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, Result, differs_from_pin};
use eyrie_catalog::assessment::{Evidence, Finding};
use eyrie_catalog::{PointInTime, Reading, TimelineId, UnixMillis};
use eyrie_object_storage as storage;
use eyrie_restore::collection::undo::{UnusualRequests, list_written_seconds};
use eyrie_restore::history::{self, HistoryEntry, HistoryQuery, KeySelection, KindFilter, WriteRun, WriteRuns};
use eyrie_restore::limits::FOLLOW_EVERY;
use eyrie_text::{ArchiveFlags, command, shell_word};
use serde_json::json;

use self::drops::Drops;
use self::summary::Summary;
use super::settings::Settings;
use super::{DONE, Output, UNKNOWN, until_stopped};
use crate::output::{is_verbose, stream, until_pipe_closes};
use crate::serve::flags::nearest_of;

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks:
  What was dropped:           eyrie history --kind dropped
  A large delete:             eyrie history --kind rows.deleted --min-rows 1000
  One collection, one day:    eyrie history --collection birds --since '1d ago'
  Watch what happens:         eyrie history --since latest --follow
  Keys with their values:     eyrie history --prefix /registry/

A long history is summed up; -v lists every event, with its revision.
Each time is when the backup received the change. With milvus.queue, inserts and deletes show when they were written.")]
pub(super) struct History {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// First point in time: a revision, 10:42, '2h ago', 2026-11-22T12:04:05Z, or latest [default: the oldest]
    #[arg(long, visible_alias = "from", value_name = "POINT", value_parser = parse_at_or_label)]
    since: Option<PointInTime>,
    /// Last point in time [default: latest]
    #[arg(long, visible_alias = "to", value_name = "POINT", value_parser = parse_until)]
    until: Option<PointInTime>,
    /// Only this timeline (see list)
    #[arg(long, value_name = "N")]
    timeline: Option<u32>,
    /// Only this collection: its name, database.name, or its ID
    #[arg(long, short, value_name = "NAME", group = "subject")]
    collection: Option<String>,
    /// Only these kinds (collection, index, rows, user, gap, ...), actions (dropped, ...), or both (index.dropped)
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    kind: Vec<KindFilter>,
    /// Hide inserts, deletes and flushes of fewer than N rows
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    min_rows: u64,
    /// Show the values of this etcd key instead
    #[arg(long, value_name = "KEY", group = "subject")]
    key: Option<OsString>,
    /// Show the changes of all etcd keys with this prefix instead
    #[arg(long, value_name = "PREFIX", group = "subject")]
    prefix: Option<OsString>,
    /// Keep printing new changes as they are archived, until Ctrl-C
    #[arg(long, short, conflicts_with = "until")]
    follow: bool,
    /// File with a private key, if the archive is encrypted; may be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) output: Output,
}

/// Prints entries.
struct Printer {
    output: Output,
    count: u64,
    drops: Drops,
    /// `None` while new changes are followed without an end.
    runs: Option<WriteRuns>,
    /// The IDs of collections, with the seconds in which an undo has written to them.
    undo_seconds: BTreeSet<(i64, i64)>,
    /// `None` if lines are printed at once.
    summary: Option<Summary>,
}

impl History {
    pub(super) async fn run(self) -> Result<i32> {
        // a lease that stayed behind would stop retention
        let printed = until_pipe_closes(Box::pin(self.print()));
        if self.follow { until_stopped(printed).await } else { printed.await }
    }

    async fn print(&self) -> Result<i32> {
        let (config, archive) = self.settings.archive_with(&self.identity)?;
        let mut reading = archive.read_catalog().await?;
        for damage in reading.damage.iter().filter(|damage| !differs_from_pin(damage)) {
            eprintln!("Warning: the archive's catalog is damaged: {damage}");
        }

        let catalog = &reading.catalog;
        let mut query = self.query();
        let names_roots = catalog.fulls().iter().any(|(_, full)| full.taken.milvus_roots.iter().flatten().count() > 1);
        let mut printer = Printer {
            output: self.output,
            count: 0,
            drops: Drops {
                flags: self.settings.flags(&self.identity),
                current: catalog.current().id,
                names_roots,
                has_row_log: catalog.timelines().any(|line| !line.rows.is_empty()),
                newest: Default::default(),
                is_name_reused: false,
                oldest: catalog
                    .timelines()
                    .filter_map(|line| Some((line.id, line.fulls.values().map(|full| full.taken.revision).min()?)))
                    .collect(),
            },
            undo_seconds: list_written_seconds(&config, &archive).await,
            runs: (!self.follow).then(WriteRuns::default),
            summary: (!self.follow && !is_verbose() && query.keys.is_none()).then(Summary::default),
        };
        let mut history = history::History::new(archive.clone(), query.clone(), catalog)?;
        let read = history.advance(catalog, &mut |entry| printer.print(entry)).await;
        printer.print_summary();
        read?;
        if query.keys.is_none() && !history.has_milvus() && !catalog.current().source.objects {
            if printer.count == 0 && self.collection.is_none() {
                eprintln!(
                    "The archive has no Milvus. Showing the changes of all keys; use --prefix or --key to filter them."
                );
                query.keys = Some(KeySelection::Prefix(Vec::new().into()));
                history = history::History::new(archive.clone(), query, catalog)?;
                history.advance(catalog, &mut |entry| printer.print(entry)).await?;
            } else {
                eprintln!("The archive has no Milvus. --prefix '' shows the changes of all keys.");
            }
        }
        if !self.follow {
            // a closed pipe ends the command here
            tokio::task::yield_now().await;
            self.conclude(&archive, &reading, &printer, &history.list_other_collections()).await;
            return Ok(if warn_of_doubt(&reading, &history) { UNKNOWN } else { DONE });
        }
        warn_of_doubt(&reading, &history);

        // from here on, each round reads only the newest files
        archive.release_holds().await;
        let archive = archive.for_view();
        history.set_archive(archive.clone());
        loop {
            archive.release_holds().await;
            tokio::time::sleep(FOLLOW_EVERY).await;
            let followed = async {
                if let Some(newer) = archive.read_newer_catalog(&reading).await? {
                    reading = newer;
                }
                history.advance(&reading.catalog, &mut |entry| printer.print(entry)).await
            };
            match followed.await {
                Err(error @ Error { kind: ErrorKind::Storage(storage::ErrorKind::Unavailable), .. }) => {
                    eprintln!("Warning: {}; trying again", error.what());
                }
                followed => followed?,
            }
        }
    }

    fn query(&self) -> HistoryQuery {
        let bytes = |text: &Option<OsString>| text.clone().map(|text| text.into_vec().into());
        HistoryQuery {
            since: self.since,
            until: self.until,
            timeline: self.timeline.map(TimelineId),
            root: self.settings.milvus_root().map(str::to_owned),
            collection: self.collection.clone(),
            kinds: self.kind.clone(),
            min_rows: self.min_rows,
            keys: bytes(&self.key).map(KeySelection::Key).or(bytes(&self.prefix).map(KeySelection::Prefix)),
        }
    }

    /// Offers an undo of the largest series of deletes, and one of upserts.
    async fn offer_undos(&self, archive: &Archive, reading: &Reading, printer: &Printer, runs: &WriteRuns) {
        let upserts = runs.largest_upsert(&self.query());
        let mut clear_mistake_rows = 0;
        for run in runs.largest_delete().iter().chain(&upserts).filter(|run| run.timeline == printer.drops.current) {
            let requests = UnusualRequests::find(archive, reading, run).await;
            if requests.may_include_others && run.rows <= clear_mistake_rows {
                eprintln!("\nIf the mistake was an upsert, run this command with --kind upserted.");
                continue;
            }
            clear_mistake_rows = if requests.may_include_others { 0 } else { requests.rows };

            if let Some(warning) = warn_of_later_undo(&printer.undo_seconds, run) {
                eprintln!("\n{warning}");
            }
            self.offer_undo(run, &requests);
        }
    }

    fn offer_undo(&self, run: &WriteRun, requests: &UnusualRequests) {
        let UnusualRequests { from_ms, to_ms, rows, min_rows, may_include_others, doubtful_rows } = *requests;
        let name = qualify_name(run.database.as_deref(), &run.collection);
        let [from, to] = [from_ms, to_ms].map(UnixMillis::to_local_millis);
        let mut command = command!("undo").on(&self.settings.flags(&self.identity));
        command += &format!(" --collection {} --from {from} --to {to}", shell_word(&name));
        command.extend(min_rows.map(|rows| format!(" --min-rows {rows}")));

        let scope = describe_scope(min_rows, may_include_others);
        eprintln!(
            "\nTo undo the largest series of {} ({} in `{}`), and keep later writes:\n  {command}\n{scope}",
            if run.is_upsert { "upserts" } else { "deletes" },
            plural(rows, "row"),
            eyrie_text::printable(&name),
        );
        if doubtful_rows > 0 {
            let [from, to] = [UnixMillis(run.before_ms.0 + 1), run.until_ms].map(UnixMillis::to_local_millis);
            eprintln!(
                "Milvus splits requests, so up to {} more may belong to that series. To undo all requests of these \
                 seconds, pass --from {from} --to {to}, without --min-rows.",
                plural(doubtful_rows, "row")
            );
        }
    }

    /// `others` are the names of the collections, if `--collection` matches none.
    async fn conclude(&self, archive: &Archive, reading: &Reading, printer: &Printer, others: &[String]) {
        if printer.count == 0 {
            let catalog = &reading.catalog;
            let fulls = catalog.fulls().into_iter().filter(|(_, full)| !catalog.is_damaged(&full.taken.stored.path));
            let began_ms = fulls.map(|(_, full)| full.taken.taken_at_ms).min();
            eprintln!("{}", describe_empty(&self.query(), began_ms, self.settings.typed()));
            if let Some(wanted) = &self.collection {
                if let Some(text) = describe_unknown_collection(wanted, others) {
                    eprintln!("{text}");
                }
                eprintln!("--collection takes the name that a collection had at the time, not an alias.");
            }
        }
        printer.drops.print_commands(self.until.is_none() && !self.may_hide_drops(printer));

        if let Some(runs) = &printer.runs {
            self.offer_undos(archive, reading, printer, runs).await;
        }
        if let Some(WriteRun { timeline, before_ms, collection, .. }) =
            printer.runs.as_ref().filter(|_| is_verbose()).and_then(WriteRuns::largest_delete)
        {
            eprintln!(
                "\nTo inspect the data before the largest series of deletes in `{}`, in a second Milvus:\n  {} --at {} \
                 --timeline {timeline}",
                eyrie_text::printable(collection),
                command!("open").on(&self.settings.flags(&self.identity)),
                before_ms,
            );
            eprintln!(
                "That copy has none of the collection's writes from {} on.",
                local_time(UnixMillis(before_ms.0 + 1))
            );
            if self.min_rows > 0 {
                eprintln!(
                    "The series may have started earlier, with smaller deletes: check that time without --min-rows."
                );
            }
        }
    }

    /// Whether the filter hides the drops of collections, of a Milvus that also has truncates.
    fn may_hide_drops(&self, printer: &Printer) -> bool {
        let shows_drops = self.kind.is_empty() || self.kind.iter().any(|kind| kind.has(["collection", "dropped"]));
        let last = printer.drops.newest.front().and_then(|entry| entry.what.in_milvus());
        last.is_some_and(|event| event.is_task) && !shows_drops
    }
}

impl Printer {
    fn print(&mut self, entry: HistoryEntry) {
        self.count += 1;
        if self.output == Output::Json {
            let mut line = json!(entry);
            if let Some(command) = self.drops.write_exact_command(&entry) {
                line["command"] = command.into();
            }
            return stream(&format!("{line}\n"));
        }
        let at = entry.at;
        let root = if self.drops.names_roots { entry.what.in_milvus() } else { None };
        let root = root.map(|event| format!("{}: ", eyrie_text::printable(&event.root))).unwrap_or_default();
        let timeline =
            if at.timeline == self.drops.current { String::new() } else { format!(" of timeline {}", at.timeline) };
        // the changes of keys are for users of etcd, who think in revisions
        let has_revision = is_verbose() || matches!(entry.what, history::EntryContent::Key(_));
        let revision = if has_revision { format!("  revision {}{timeline}", at.revision) } else { String::new() };
        let collection = entry.what.in_milvus().and_then(|event| event.collection_id);
        let is_of_undo = entry.before_ms.is_some()
            && collection.is_some_and(|id| self.undo_seconds.contains(&(id.0, at.at_ms.0 / 1000)));
        let mark = if is_of_undo { " (during an undo)" } else { "" };
        let text = &entry.text;
        let line = format!("{}  {root}{text}{mark}{revision}\n", local_time(at.at_ms));
        match &mut self.summary {
            Some(summary) => summary.add(&entry, &line),
            None => stream(&line),
        }

        if !is_of_undo && let Some(runs) = &mut self.runs {
            runs.add(&entry);
        }
        self.drops.add(entry);
    }

    fn print_summary(&mut self) {
        if let Some(summary) = self.summary.take() {
            stream(&summary.write(self.runs.as_ref().and_then(WriteRuns::largest_delete).as_ref()));
        }
    }
}

/// Says which requests a proposed undo reverts. Milvus gives consecutive requests the same millisecond, so even the
/// shortest period can contain an intended one.
fn describe_scope(min_rows: Option<u64>, may_include_others: bool) -> String {
    let scope = match min_rows {
        Some(rows) => format!(
            "Every delete and upsert of at least {} in this period is undone. Smaller ones are not, even if \
             Milvus split them from a large one.",
            plural(rows, "row")
        ),
        None => "Every delete and upsert in this period is undone, also a small or intended one.".to_owned(),
    };
    let doubt = if may_include_others { " The period may contain normal writes of your application." } else { "" };
    format!("{scope}{doubt}\nWrites before and after the period are kept. The command shows its plan first.")
}

/// Warns if an undo has written to the collection of a run since that run began.
fn warn_of_later_undo(undo_seconds: &BTreeSet<(i64, i64)>, run: &WriteRun) -> Option<String> {
    let id = run.collection_id?.0;
    let (_, second) = undo_seconds.range((id, run.before_ms.0 / 1000)..=(id, i64::MAX)).next_back()?;
    Some(format!(
        "Warning: the series below may already be undone: a later undo wrote to `{}` at {}.\n\
         Check with --dry-run first. The command below may also undo requests that the other undo skipped.",
        eyrie_text::printable(&run.collection),
        local_time(UnixMillis(second * 1000)),
    ))
}

/// Explains a `--collection` that is none of the collections `others`. Says nothing if there are none.
fn describe_unknown_collection(wanted: &str, others: &[String]) -> Option<String> {
    let near = nearest_of(wanted, others.iter().map(String::as_str));
    let hint = near.map(|name| format!(" Did you mean `{}`?", eyrie_text::printable(name))).unwrap_or_default();
    let wanted = eyrie_text::printable(wanted);
    (!others.is_empty()).then(|| format!("No collection `{wanted}` was found in this part of the history.{hint}"))
}

/// What this release does not understand is in no entry. Returns whether the row log or the last drill has such a thing.
fn warn_of_doubt(reading: &Reading, history: &history::History) -> bool {
    let findings = Evidence::of(reading).findings;
    let cause = match findings.iter().find(|one| matches!(one, Finding::NotUnderstood(_))) {
        Some(Finding::NotUnderstood(doubt)) => doubt.as_str(),
        _ if history.has_all_writes() => return false,
        _ => "the agent has not understood all of Milvus's messages. Upgrade Eyrie",
    };
    eprintln!("\nThis history MAY BE MISSING changes and writes: {cause}.");
    true
}

/// Explains a history without entries. `began_ms` is the time of the oldest intact full snapshot.
fn describe_empty(query: &HistoryQuery, began_ms: Option<UnixMillis>, flags: &ArchiveFlags) -> String {
    let Some(began) = began_ms.map(local_time) else {
        return format!(
            "There is no history: the archive has no intact full snapshot. See `{}`.",
            command!("list").on(flags)
        );
    };
    let has_period = query.since.is_some() || query.until.is_some() || query.timeline.is_some();
    let has_subject = query.root.is_some() || query.collection.is_some() || query.keys.is_some();
    if has_period || has_subject || !query.kinds.is_empty() || query.min_rows > 0 {
        return format!(
            "No change matches. The history begins at {began}, with the oldest full snapshot.\n\
             A new change takes some seconds to appear."
        );
    }
    format!(
        "The archive shows no change since {began}, the time of its oldest full snapshot.\n\
         If you expected changes, check that the backup is running:\n  {}",
        command!("check").on(flags)
    )
}

/// A collection's name as `--collection` takes it: with its database, unless that is the default one.
fn qualify_name(database: Option<&str>, collection: &str) -> String {
    match database {
        None | Some("default") => collection.to_owned(),
        Some(database) => format!("{database}.{collection}"),
    }
}

#[cfg(test)]
mod tests {
    use eyrie_milvus_formats::ids::CollectionId;

    use super::*;

    #[test]
    fn a_proposed_undo_spares_small_requests_only_with_a_least_size() {
        assert!(describe_scope(None, false).contains("also a small"));
        assert!(describe_scope(Some(37), false).contains("at least 37 rows"));
    }

    #[test]
    fn only_a_later_undo_in_the_same_collection_causes_a_warning() {
        let run = WriteRun {
            timeline: TimelineId(1),
            before_ms: UnixMillis(10_630),
            until_ms: UnixMillis(10_999),
            collection: "birds".into(),
            database: None,
            rows: 701,
            collection_id: Some(CollectionId(7)),
            is_upsert: false,
        };
        let warns = |second: (i64, i64)| warn_of_later_undo(&BTreeSet::from([second]), &run).is_some();

        assert_eq!([(7, 20), (7, 5), (8, 20)].map(warns), [true, false, false]);
    }

    #[test]
    fn a_misspelt_collection_gets_a_suggestion() {
        let text = describe_unknown_collection("product", &["products".to_owned()]).unwrap();

        assert!(text.ends_with("`products`?"), "{text}");
        assert_eq!(describe_unknown_collection("products", &[]), None);
    }

    #[test]
    fn an_empty_history_says_when_it_begins_and_mentions_a_match_only_with_a_filter() {
        let began_ms = UnixMillis(1_700_000_000_000);
        let filter = HistoryQuery { min_rows: 5, ..HistoryQuery::default() };

        for (query, is_filtered) in [(HistoryQuery::default(), false), (filter, true)] {
            let text = describe_empty(&query, Some(began_ms), ArchiveFlags::NONE);
            assert!(text.contains(&local_time(began_ms)), "{text}");
            assert_eq!(text.contains("matches"), is_filtered, "{text}");
        }
    }
}
