//! `undo`: takes back the writes of a period in a running Milvus.

use super::confirmation::confirm;
use std::collections::BTreeMap;
use std::path::PathBuf;

use eyrie_archive::config::Config;
use eyrie_archive::typed_time::{parse_end, parse_start};
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_milvus_formats::undo::Fate;
use eyrie_restore::collection::undo::{PreparedUndo, UndoPlan, UndoRequest, prepare};
use eyrie_restore::render::Operation;
use eyrie_text::{Explain, plural, printable};
use serde_json::json;

use super::settings::Settings;
use super::whole::renderer;
use super::{DONE, Exit, FAILED, Output, REFUSED, Stop};
use crate::output::{is_verbose, out};
use crate::progress::{self, Progress};

/// The keys that are printed at once.
const KEYS_PER_WRITE: usize = 4096;
/// The keys that fit on a screen, below the summary of a plan.
const KEYS_ON_SCREEN: usize = 20;

#[derive(clap::Args)]
#[command(override_usage = "\
eyrie undo [OPTIONS] --collection <NAME> --from <TIME> --to <TIME>

To find the period: eyrie history --collection NAME --kind rows")]
#[command(after_help = "\
Common tasks:
  Find the period:    eyrie history --collection birds --kind rows
  List its keys:      eyrie undo --collection birds --from 10:42:07 --to 10:42:09 --dry-run -v
  Undo it:            eyrie undo --collection birds --from 10:42:07 --to 10:42:09

A row that was written or deleted after the period stays as it is. The backup must be running, with milvus.queue set.
After an interruption, the same command continues.")]
pub(super) struct Undo {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// The collection: NAME or DATABASE.NAME
    #[arg(long, value_name = "NAME")]
    collection: String,
    /// Start of the period, such as 10:42:07, '2026-11-22 10:42' or '15m ago'
    #[arg(long, value_name = "TIME", value_parser = parse_start)]
    from: UnixMillis,
    /// End of the period, or `now`; all of the last minute or second is included
    #[arg(long, value_name = "TIME", value_parser = parse_end)]
    to: UnixMillis,
    /// Undo only requests with at least N rows in a shard; `history` suggests this flag when it is needed
    #[arg(
        long,
        value_name = "N",
        default_value_t = 0,
        hide_default_value = true,
        hide_short_help = true,
        conflicts_with = "of_undo"
    )]
    min_rows: u64,
    /// Also remove the rows that were added in the period
    #[arg(long)]
    inserts: bool,
    /// Revert only the earlier undo that wrote during this period; the report of that undo shows the exact command
    #[arg(long, hide_short_help = true)]
    of_undo: bool,
    /// If Milvus generates the primary keys: accept new keys, and write each old and new key to this CSV file
    #[arg(long, value_name = "FILE")]
    new_keys: Option<PathBuf>,
    /// Show the plan, with -v also the affected primary keys, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// File with a private key, if the archive is encrypted; may be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// Address of the running Milvus [default: milvus.address]
    #[arg(long, value_name = "HOST:PORT", hide_short_help = true)]
    milvus_address: Option<String>,
    /// Directory for temporary files, which hold the rows to write
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

impl Undo {
    pub(super) async fn run(self) -> Exit {
        let opened =
            self.settings.archive_for_milvus(&self.identity, self.milvus_address.as_deref(), self.scratch.as_deref());
        let (config, archive) = opened.map_err(|error| self.report_error(&error, REFUSED))?;
        let code = self.plan_and_run(&config, &archive).await;
        archive.release_holds().await;
        code
    }

    async fn plan_and_run(&self, config: &Config, archive: &Archive) -> Exit {
        let refuse = |error: Error| self.report_error(&error, REFUSED);
        let prepared = self.prepare(config, archive).await.map_err(refuse)?;
        self.print_plan(&prepared);
        if self.dry_run || !prepared.has_work() {
            self.output.print_text("Nothing was changed.\n");
            if let Err(error) = prepared.check_keys() {
                self.output.print_text(&format!("Next: {}.\n", error.next_step(self.settings.typed())));
            }
            return Ok(DONE);
        }
        prepared.check_keys().and_then(|()| confirm(self.yes, self.output)).map_err(refuse)?;

        let changed_before = count_changed_later(&prepared.plan().rows);
        let undone = prepared.run(&Progress::status(self.output).scoped()).await;
        let report = undone.map_err(|error| match error.kind {
            ErrorKind::Unverified => self.report_error(&error, FAILED),
            _ => refuse(error),
        })?;
        match self.output {
            Output::Json => progress::json(&json!({"event": "done", "done": report})),
            Output::Text => {
                if let changed @ 1.. = count_changed_later(&report.rows).saturating_sub(changed_before) {
                    out(&format!(
                        "\nClients have changed {} since the plan. Those changes are kept.",
                        plural(changed, "row")
                    ));
                }
                out(&format!("\n{report}"));
            }
        }
        Ok(DONE)
    }

    async fn prepare(&self, config: &Config, archive: &Archive) -> Result<PreparedUndo> {
        let request = UndoRequest {
            collection: self.collection.clone(),
            from_ms: self.from,
            to_ms: self.to,
            min_rows: self.min_rows,
            removes_inserts: self.inserts || self.of_undo,
            is_reversal: self.of_undo,
            key_map: self.new_keys.clone(),
            renderer: renderer(Operation::Undo, &self.settings),
        };
        prepare(config, archive, request, &Progress::status(self.output).scoped()).await
    }

    fn print_plan(&self, prepared: &PreparedUndo) {
        let plan = prepared.plan();
        if self.output == Output::Json {
            let mut event = json!({"event": "plan", "plan": plan});
            let keys = plan.rows.keys().map(|fate| (*fate, prepared.list_keys(*fate).collect::<Vec<_>>()));
            event["plan"]["keys"] = json!(keys.collect::<BTreeMap<_, _>>());
            return progress::json(&event);
        }

        let fates = plan.rows.keys().filter(|_| self.dry_run && is_verbose());
        write_plan(plan, fates.map(|fate| (*fate, prepared.list_keys(*fate).collect::<Vec<_>>())), out);
    }

    fn report_error(&self, error: &Error, code: i32) -> Stop {
        Stop::new(self.output, error.explain(self.settings.typed()), code)
    }
}

/// The rows that an undo leaves alone, because a client has changed them after the period.
fn count_changed_later(rows: &BTreeMap<Fate, u64>) -> u64 {
    [Fate::WrittenLater, Fate::DeletedLater].iter().filter_map(|fate| rows.get(fate)).sum()
}

/// Writes the summary of a plan, and then these keys. After more keys than fit on a screen, the summary is repeated.
fn write_plan<K: ToString>(plan: &UndoPlan, keys: impl Iterator<Item = (Fate, Vec<K>)>, mut write: impl FnMut(&str)) {
    let summary = plan.to_string();
    write(&summary);

    let mut key_count = 0;
    for (fate, keys) in keys {
        key_count += keys.len();
        write(&format!("\n{}:\n", plan.describe_keys(fate)));
        for some in keys.chunks(KEYS_PER_WRITE) {
            write(&some.iter().map(|key| format!("  {}\n", printable(key.to_string()))).collect::<String>());
        }
    }
    if key_count > KEYS_ON_SCREEN {
        write(&format!("\n{summary}"));
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::Arguments;
    use super::*;

    #[test]
    fn an_undo_without_a_period_says_how_to_find_one() {
        let error = Arguments::try_parse_from(["backup", "undo", "--collection", "birds"]).err().unwrap();

        assert!(error.to_string().contains("To find the period"), "{error}");
    }

    #[test]
    fn the_summary_of_a_plan_precedes_its_keys_and_follows_a_long_list() {
        let plan = UndoPlan {
            collection: "default.birds".into(),
            milvus: "milvus:19530".into(),
            from_ms: UnixMillis(1000),
            to_ms: UnixMillis(1999),
            deleted: 2,
            overwritten: 0,
            inserted: 0,
            rows: [(Fate::Restore, 2)].into(),
            done: [].into(),
            is_reversal: false,
            proposes_min_rows: false,
            unchanged: 0,
            to_write: 2,
            is_resumed: false,
            has_new_keys: false,
            segments: 1,
            segments_read: 1,
            warnings: Vec::new(),
            notes: Vec::new(),
        };
        let mut text = String::new();

        write_plan(&plan, std::iter::once((Fate::Restore, vec![7, 8])), |part| text.push_str(part));

        assert!(text.starts_with(&plan.to_string()), "{text}");
        assert!(text.ends_with(":\n  7\n  8\n"), "{text}");

        write_plan(&plan, std::iter::once((Fate::Restore, vec![7; 1000])), |part| text.push_str(part));
        assert!(text.ends_with(&plan.to_string()), "{text}");
    }
}
