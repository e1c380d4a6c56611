//! `move`.

use std::path::PathBuf;

use eyrie_milvus_formats::logical::Renames;
use eyrie_milvus_logical::config::{ConfigSources, Read, Settings, read};
use eyrie_milvus_logical::copy::{self, Compared, MovePlan, Moved, Options};
use eyrie_milvus_logical::create::{self, Strategy};
use eyrie_milvus_logical::store::State;
use eyrie_milvus_logical::{Error, ErrorKind, restore};
use eyrie_text::plural;
use serde_json::json;

use super::create::filter;
use super::restore::ends;
use super::{Context, DONE, FAILED, list};
use crate::progress::Output;

/// Prefix of environment variables for the target; all others are for the source.
const OF_TARGET: &str = "TO_";

#[derive(clap::Args)]
pub(super) struct Move {
    /// Configuration file of the target, version 1 or 2; --config is for the source. Variables for the target begin with TO_
    #[arg(long, value_name = "FILE")]
    to_config: Option<PathBuf>,
    /// Override one key of the target's configuration; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    to_set: Vec<String>,
    /// Name of the intermediate backup [default: derived from the collections and the target]
    #[arg(short, long, value_name = "NAME")]
    name: Option<String>,
    /// Collections of the source, comma-separated: name, database.name, database.*
    #[arg(short, long, visible_alias = "colls", value_name = "LIST")]
    collections: Option<String>,
    /// Suffix for the name of each collection
    #[arg(short, long, value_name = "SUFFIX", default_value = "")]
    suffix: String,
    /// New names, comma-separated: old:new, database.old:database.new, database.*:database.*
    #[arg(short, long, value_name = "LIST", default_value = "")]
    rename: String,
    /// Copy the data in the source's bucket without flushing
    #[arg(long)]
    skip_flush: bool,
    /// Build no indexes, and load no collections
    #[arg(long)]
    no_index: bool,
    /// Build the indexes, but load no collections
    #[arg(long)]
    no_load: bool,
    /// Drop an existing collection of the same name in the target, with all its rows
    // The errors of a restore advise the spelling of `restore`.
    #[arg(long, alias = "drop_exist_collection")]
    drop_exist_collection: bool,
    /// Copy users, roles and grants, too
    #[arg(long)]
    rbac: bool,
    /// Keep the intermediate backup
    #[arg(long)]
    keep: bool,
    /// Print what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Move {
    pub(super) async fn run(&self, context: &Context) -> Result<i32, Error> {
        if self.to_config.is_none() && self.to_set.is_empty() {
            return Err(Error::new(
                ErrorKind::Request,
                "no target is set; pass --to-config FILE or --to-set KEY=VALUE",
            ));
        }
        let read = self.target();
        let read = read.map_err(|error| error.context("the target's configuration").with_kind(ErrorKind::Request))?;
        for warning in &read.warnings {
            eprintln!("Warning: the target's configuration: {warning}");
        }
        let from = &context.settings;
        let mut to = read.settings;
        // Limits and keys apply to the complete command, so they need to be given only once.
        to.bytes_per_sec = to.bytes_per_sec.or(from.bytes_per_sec);
        to.requests_per_sec = to.requests_per_sec.or(from.requests_per_sec);
        if to.identity.is_none() {
            to.identity.clone_from(&from.identity);
        }
        let options = self.options(from)?;
        copy::check(from, &to, &options)?;
        if self.dry_run {
            planned(context.output, &copy::plan(from, &to, &options).await?);
            return Ok(DONE);
        }
        let moved = copy::run(from, &to, &options, &context.progress("move")).await?;
        finished(context.output, &moved);
        Ok(if moved.is_whole() { DONE } else { FAILED })
    }

    fn options(&self, from: &Settings) -> Result<Options, Error> {
        Ok(Options {
            name: self.name.as_deref().map(list::name).transpose()?,
            create: create::Options {
                filter: filter(self.collections.as_deref(), &[], &[], None)?,
                strategy: if self.skip_flush { Strategy::SkipFlush } else { Strategy::Flush },
                rbac: self.rbac,
                recipients: from.recipients()?,
                ..create::Options::default()
            },
            restore: restore::Options {
                renames: Renames::parse(&self.rename, &self.suffix).map_err(Error::invalid)?,
                rebuild_index: !self.no_index,
                no_load: self.no_load,
                drop_exist_collection: self.drop_exist_collection,
                rbac: self.rbac,
                ..restore::Options::default()
            },
            keep: self.keep,
        })
    }

    /// The target's configuration. It has separate variables, since shared ones would make source and target the same
    /// Milvus.
    fn target(&self) -> Result<Read, Error> {
        read(&ConfigSources::load(self.to_config.as_deref(), OF_TARGET, self.to_set.clone())?)
    }
}

fn planned(output: Output, plan: &MovePlan) {
    let state = plan.state.as_ref().map(State::word);
    let all: Vec<_> = plan
        .collections
        .iter()
        .map(|(old, new, rows)| json!({ "source": old.to_string(), "target": new.to_string(), "rows": rows }))
        .collect();
    let event = json!({ "event": "plan", "name": plan.name.as_str(), "backup": state, "collections": all });

    let mut page = match state {
        None => format!("would create the backup {} in the target's backup storage, and copy:\n", plan.name),
        Some(state) => {
            format!("the backup {} of an earlier run is {state}; would continue, and copy:\n", plan.name)
        }
    };
    for (old, new, rows) in &plan.collections {
        let rows = rows.map_or(String::new(), |rows| format!("  {rows} rows in the bucket now"));
        page += &format!("  {old} to {new}{rows}\n");
    }
    output.print(&event, &page);
}

fn finished(output: Output, moved: &Moved) {
    let restored = &moved.restored;
    let compared = |one: &Compared| {
        json!({
            "source": one.source.to_string(), "target": one.target.to_string(),
            "source_rows": one.source_rows.map(|(_, after)| after),
            "source_rows_before": one.source_rows.map(|(before, _)| before),
            "target_rows": one.target_rows, "differs": one.differs(),
        })
    };
    let (done, failed) = ends(restored);
    let event = json!({
        "event": "moved", "name": moved.name.as_str(), "done": done, "failed": failed, "missing": moved.missing,
        "compared": moved.compared.iter().map(compared).collect::<Vec<_>>(), "backup_kept": moved.kept,
        "bytes_copied": moved.created.as_ref().map(|created| created.copied.1),
    });

    let mut page = String::new();
    for (name, rows) in &restored.done {
        let compared = moved.compared.iter().find(|one| one.target == *name);
        page += &format!("{name} copied: {}{}\n", plural(*rows, "row"), compared.map(verdict).unwrap_or_default());
    }
    for (name, why) in &restored.failed {
        page += &format!("{name} NOT copied: {}\n", why.line());
    }
    for one in &moved.missing {
        page += &format!("NOT COPIED: {one}\n");
    }
    if moved.kept && !moved.is_whole() {
        page += "The source was not changed. Run the same command again to copy the rest.\n";
    } else if moved.kept {
        page += &format!("The backup {} is kept in the target's backup storage.\n", moved.name);
    }
    output.print(&event, &page);
}

/// Describes the result of comparing both sides.
fn verdict(one: &Compared) -> String {
    match (one.source_rows, one.target_rows) {
        (Some((before, after)), Some(found)) if before == after && found == after => {
            format!("; a query returns {found} on both sides")
        }
        (Some((before, after)), Some(found)) if before == after => {
            format!("; but a query returns {found} in the target and {after} in the source: do NOT use this copy")
        }
        (Some((before, after)), Some(found)) => {
            format!("; a query returns {found}; the source changed during the copy: {before} before, {after} after")
        }
        _ => "; compared by binlogs, because the collection is not loaded on both sides".into(),
    }
}
