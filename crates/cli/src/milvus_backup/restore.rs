//! `restore`.

use eyrie_milvus_formats::logical::{Renames, bound_live_rows};
use eyrie_milvus_logical::restore::{
    self, Action, Changes, Item, Options, RequestedMethod, Restored, Resumption, SNAPSHOT_SOURCES, STRATEGIES, TaskId,
};
use eyrie_milvus_logical::{Clients, Error, ErrorKind};
use eyrie_text::{byte_size, plural, plural_range};
use serde_json::{Value, json};

use super::create::filter;
use super::{Context, DONE, FAILED, list};
use crate::progress::Output;

#[derive(clap::Args)]
pub(super) struct Restore {
    /// Name of the backup
    #[arg(short, long, value_name = "NAME")]
    name: String,
    /// Collections to restore, by their new names, comma-separated: name, database.name, database.*
    #[arg(long, value_name = "LIST")]
    filter: Option<String>,
    /// Suffix for the name of each collection
    #[arg(short, long, value_name = "SUFFIX", default_value = "")]
    suffix: String,
    /// New names, comma-separated: old:new, database.old:database.new, database.*:database.*
    #[arg(short, long, value_name = "LIST", default_value = "")]
    rename: String,
    /// Rebuild the indexes, and load collections that were loaded
    #[arg(long = "rebuild_index", alias = "restore_index")]
    rebuild_index: bool,
    /// Let Milvus choose the type of each vector index
    #[arg(long = "use_auto_index")]
    use_auto_index: bool,
    /// Restore schemas and settings only, no rows
    #[arg(long = "meta_only")]
    meta_only: bool,
    /// Drop an existing collection of the same name, with all its rows, once the new one is verified
    #[arg(long = "drop_exist_collection")]
    drop_exist_collection: bool,
    /// Drop the indexes of an existing collection
    #[arg(long = "drop_exist_index")]
    drop_exist_index: bool,
    /// Add the rows to existing collections
    #[arg(long = "skip_create_collection")]
    skip_create_collection: bool,
    /// Restore users, roles and grants, too
    #[arg(long)]
    rbac: bool,
    /// Print an ID for `restore resume` and `restore cleanup`. The same command resumes a restore even without it
    #[arg(long = "enable_resume")]
    enable_resume: bool,
    /// No effect on the rows: the restore method depends on the backup's format and on the version of Milvus
    #[arg(long, value_name = "STRATEGY", value_parser = STRATEGIES)]
    strategy: Option<String>,
    /// Where Milvus reads a snapshot; only `shared`, the backup storage, is supported
    #[arg(long = "snapshot_source", value_name = "SOURCE", value_parser = SNAPSHOT_SOURCES, hide = true)]
    snapshot_source: Option<String>,
    /// Not supported
    #[arg(long, value_name = "ADDRESS", hide = true)]
    secondary: Vec<String>,
    /// No effect: the restore method depends on the version of Milvus
    #[arg(long = "use_v2_restore", hide = true)]
    use_v2_restore: bool,
    /// Same as --filter, by the names in the backup, before -s and -r (0.5)
    #[arg(short, long, value_name = "LIST", value_delimiter = ',')]
    collections: Vec<String>,
    /// All collections of these databases (0.5)
    #[arg(short, long, value_name = "LIST", value_delimiter = ',')]
    databases: Vec<String>,
    /// Collections as JSON: {"database": ["collection"]} (0.5)
    #[arg(short = 'a', long = "database_collections", value_name = "JSON")]
    database_collections: Option<String>,
    /// Load no collections
    #[arg(long = "no_load")]
    no_load: bool,
    /// Print what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Restore {
    pub(super) async fn run(&self, context: &Context) -> Result<i32, Error> {
        let name = list::name(&self.name)?;
        let renames = Renames::parse(&self.rename, &self.suffix).map_err(Error::invalid)?;
        let old = filter(None, &self.collections, &self.databases, self.database_collections.as_deref())?;
        let new = filter(self.filter.as_deref(), &[], &[], None)?;
        if !old.is_empty() && !new.is_empty() {
            let what = "--filter cannot be combined with -c, -d or -a; pass only one of them";
            return Err(Error::new(ErrorKind::Request, what));
        }
        let options = Options {
            source_filter: old,
            filter: new,
            renames,
            rebuild_index: self.rebuild_index,
            use_auto_index: self.use_auto_index,
            meta_only: self.meta_only,
            drop_exist_collection: self.drop_exist_collection,
            drop_exist_index: self.drop_exist_index,
            skip_create_collection: self.skip_create_collection,
            rbac: self.rbac,
            no_load: self.no_load,
            keep_journal: false,
            changes: Changes::default(),
            resumption: if self.enable_resume { Resumption::Saved(TaskId::random()) } else { Resumption::WithoutId },
        };
        let method = RequestedMethod {
            strategy: self.strategy.as_deref().unwrap_or_default(),
            snapshot_source: self.snapshot_source.as_deref().unwrap_or_default(),
            has_secondaries: !self.secondary.is_empty(),
        };
        method.check(&options)?;

        let clients = Clients::open(&context.settings).await?;
        if self.dry_run {
            let items = restore::plan(&clients, &context.settings, &name, &options).await?;
            planned(context.output, &items);
            return Ok(DONE);
        }
        if let Some(id) = options.resumption.id() {
            context.output.print(&json!({ "event": "resumable", "id": id }), &format!("restore ID: {id}\n"));
        }
        let restored =
            restore::restore(&clients, &context.settings, &name, &options, &context.progress("restore")).await?;
        let success = format!("restore backup success\n{}", context.write_duration());
        finished(context, &restored, self.rebuild_index, &success);
        Ok(if restored.failed.is_empty() { DONE } else { FAILED })
    }
}

fn planned(output: Output, items: &[Item]) {
    let describe = |item: &Item| {
        json!({
            "source": item.source.to_string(), "target": item.target.to_string(),
            "action": format!("{:?}", item.action), "rows": item.collection.rows(), "bytes": item.collection.size,
            "segments": item.collection.segments().count(),
        })
    };
    let event = json!({ "event": "plan", "collections": items.iter().map(describe).collect::<Vec<_>>() });

    let mut page = String::new();
    for item in items {
        let action = match item.action {
            Action::Create => "create",
            Action::DropAndCreate => "restore and verify, then DROP the existing",
            Action::Fill => "add rows to",
            Action::GoOn => "continue with",
            Action::Keep => "keep unchanged (restored by an earlier run)",
        };
        let what = match &item.collection.snapshot_backup {
            Some(_) => "exported by Milvus".to_owned(),
            None => format!(
                "{}, {}",
                plural_range(&bound_live_rows(&item.collection), "row"),
                plural(item.collection.segments().count() as u64, "segment")
            ),
        };
        let size = byte_size(item.collection.size);
        page += &format!("would {action} {} from {}: {what}, {size}\n", item.target, item.source);
    }
    output.print(&event, &page);
}

/// What was done and what failed, as JSON.
pub(super) fn ends(restored: &Restored) -> (Vec<Value>, Vec<Value>) {
    let done = restored.done.iter().map(|(name, rows)| json!({ "name": name.to_string(), "rows": rows }));
    let failed = restored.failed.iter().map(|(name, why)| json!({ "name": name.to_string(), "why": why.line() }));
    (done.collect(), failed.collect())
}

/// `success` is what scripts expect if no collection has failed.
pub(super) fn finished(context: &Context, restored: &Restored, indexed: bool, success: &str) {
    let (done, failed) = ends(restored);
    let event = json!({ "event": "restored", "done": done, "failed": failed });

    let mut page = String::new();
    for (name, rows) in &restored.done {
        page += &format!("{name} restored: {}, counted by Milvus\n", plural(*rows, "row"));
    }
    for (name, why) in &restored.failed {
        let state = if why.kind == ErrorKind::Unfinished { "NOT ready" } else { "NOT restored" };
        page += &format!("{name} {state}: {}\n", why.line());
    }
    if !indexed && !restored.is_export && !restored.done.is_empty() {
        page += "Indexes were not built (pass --rebuild_index); a collection without an index cannot be loaded.\n";
    }
    context.print_result(&event, &page, if restored.failed.is_empty() { success } else { "" });
}
