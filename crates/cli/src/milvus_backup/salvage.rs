//! `salvage`: recovers rows from Milvus's bucket after metadata loss.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use eyrie_basics::UnixMillis;
use eyrie_milvus_formats::ids::{HybridTs, SegmentId};
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::salvage::schema::{ObservedField, Schema, type_name};
use eyrie_milvus_logical::salvage::{
    self, FoundCollection, FoundSegment, ImportMethod, Pick, SalvagePlan, Source, Verdict, Wanted,
};
use eyrie_milvus_logical::{Clients, Error, ErrorKind};
use eyrie_text::{byte_size, plural};
use serde_json::{Value, json};

use super::{Context, DONE};
use crate::output::out;
use crate::progress::{Output, json};

/// Maximum length of a key in a table.
const KEY_SHOWN: usize = 24;

#[derive(clap::Args)]
#[command(after_help = "\
If only the bucket is left:
  List the collections:       milvus-backup salvage list --bucket file:///copy/of/the/bucket
  Recover the schema:         milvus-backup salvage schema --collection ID > schema.yaml    (then correct the guesses)
  Preview the restore:        milvus-backup salvage restore --collection ID --schema schema.yaml --to NAME --dry-run
  Restore:                    the same command without --dry-run

Before you start Milvus on that bucket, copy the bucket (eyrie mirror): Milvus's garbage collection deletes unknown objects.")]
pub(super) struct Salvage {
    /// Bucket to read [default: milvus.storage]: s3://bucket with the address and credentials of milvus.storage,
    /// or file:///folder
    #[arg(long, global = true, value_name = "URL")]
    bucket: Option<String>,
    /// Milvus's minio.rootPath in the bucket [default: the root path of milvus.storage; detected if --bucket is given]
    #[arg(long, global = true, value_name = "PATH")]
    root_path: Option<String>,
    /// Memory for keys and timestamps, in MiB; larger data is read in several passes [default: 1024]
    #[arg(long, global = true, value_name = "MIB")]
    memory: Option<u64>,
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// List the collections by id, with their fields and the state of each segment
    List {
        /// Only this collection
        #[arg(long, value_name = "ID")]
        collection: Option<i64>,
    },
    /// Reconstruct the schema of a collection as far as possible, for manual correction
    Schema {
        /// ID of the collection
        #[arg(long, value_name = "ID")]
        collection: i64,
        /// Output file [default: standard output]
        #[arg(long = "file", value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Restore the live rows of one collection to a new collection, without duplicates
    Restore(Restore),
}

#[derive(clap::Args)]
struct Restore {
    /// ID of the collection in the bucket
    #[arg(long, value_name = "ID")]
    collection: i64,
    /// Schema file: corrected output of `salvage schema`, or output of `get` for an old backup
    #[arg(long, value_name = "FILE")]
    schema: PathBuf,
    /// Name of the new collection: name, or database.name
    #[arg(long, value_name = "NAME")]
    to: String,
    /// Only rows of these segments, comma-separated
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    segments: Option<Vec<i64>>,
    /// Skip unreadable data: rows may be missing, and deleted rows may reappear
    #[arg(long)]
    accept_damage: bool,
    /// Print what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Salvage {
    pub(super) async fn run(&self, context: &Context) -> Result<i32, Error> {
        let source = Source::open(&context.settings, self.bucket.as_deref(), self.root_path.as_deref()).await?;
        match &self.what {
            What::List { collection } => list(context, &source, self.pick(*collection)).await,
            What::Schema { collection, file } => {
                schema(context, &source, self.pick(Some(*collection)), file.as_deref()).await
            }
            What::Restore(restore) => restore.run(context, &source, self.memory()).await,
        }
    }

    fn memory(&self) -> Option<u64> {
        self.memory.map(|mib| mib.saturating_mul(1 << 20))
    }

    fn pick(&self, collection: Option<i64>) -> Pick {
        Pick { collection, memory: self.memory(), ..Pick::default() }
    }
}

async fn look(context: &Context, source: &Source, pick: Pick) -> Result<Vec<FoundCollection>, Error> {
    let found = salvage::look(source, &pick, &context.progress("salvage")).await?;
    if found.is_empty() {
        let what = match pick.collection {
            Some(id) => format!("no binlogs of collection {id} found in {source}"),
            None => format!("no Milvus binlogs found in {source}"),
        };
        return Err(Error::new(ErrorKind::NotFound, what)
            .advise("check --bucket and --root-path: the root path must contain insert_log/"));
    }
    Ok(found)
}

async fn list(context: &Context, source: &Source, pick: Pick) -> Result<i32, Error> {
    let found = look(context, source, pick).await?;
    match context.output {
        Output::Json => found.iter().for_each(|one| json(&machine(one))),
        Output::Text => out(&found.iter().map(page).collect::<Vec<_>>().join("\n")),
    }
    Ok(DONE)
}

async fn schema(context: &Context, source: &Source, pick: Pick, file: Option<&Path>) -> Result<i32, Error> {
    let found = look(context, source, pick).await?;
    let Some(found) = found.first() else { return Ok(DONE) };
    found.check_supported()?;
    let text = match context.output {
        Output::Json => serde_json::to_string(&Schema::guess(&found.seen)).unwrap_or_default() + "\n",
        Output::Text => Schema::page(&found.seen),
    };
    let Some(file) = file else {
        crate::output::file_content(&text);
        return Ok(DONE);
    };
    let failed = |error: std::io::Error| {
        Error::new(ErrorKind::Request, format!("{}: {error}", file.display()))
            .advise("pass the name of a file that does not exist yet")
    };
    let mut target = std::fs::File::create_new(file).map_err(failed)?;
    std::io::Write::write_all(&mut target, text.as_bytes()).map_err(failed)?;
    eprintln!("Written to {}: correct the lines marked GUESS.", file.display());
    Ok(DONE)
}

impl Restore {
    fn wanted(&self, memory: Option<u64>) -> Result<Wanted, Error> {
        let wrong = |why: String| Error::new(ErrorKind::Request, why);
        let text =
            eyrie_text::read(&self.schema).map_err(|error| wrong(format!("{}: {error}", self.schema.display())))?;
        let (database, name) = self.to.split_once('.').unwrap_or(("", &self.to));
        if name.is_empty() {
            return Err(wrong(format!("`{}` is not a valid collection name", self.to)));
        }
        Ok(Wanted {
            collection: self.collection,
            schema: salvage::read_schema(&text, self.collection)
                .map_err(|error| error.context(self.schema.display()))?,
            name: CollectionName::new(database, name),
            segments: self.segments.clone().map(|ids| ids.into_iter().collect::<BTreeSet<_>>()),
            accept_damage: self.accept_damage,
            memory,
        })
    }

    async fn run(&self, context: &Context, source: &Source, memory: Option<u64>) -> Result<i32, Error> {
        let wanted = self.wanted(memory)?;
        let plan = salvage::plan(source, &context.settings, &wanted, &context.progress("salvage")).await?;
        if self.dry_run {
            planned_page(context.output, &plan, &wanted);
            return Ok(DONE);
        }
        for line in &plan.left_out {
            eprintln!("Warning: skipped: {line}");
        }
        if context.output == Output::Text {
            eprintln!(
                "Note: salvage cannot detect a truncate or a dropped partition. If the files of the removed rows are \
                 still in the bucket, those rows are restored too. To exclude them, select segments with --segments."
            );
        }
        if source.is(&context.settings.storage) {
            eprintln!(
                "Warning: the running Milvus uses this bucket. Within hours, its garbage collection will delete \
                 binlogs that are not in its metadata. Copy the bucket now (eyrie mirror), before anything else."
            );
        }
        let clients = Clients::open(&context.settings).await?;
        let progress = context.progress("salvage");
        let done = salvage::restore_collection(&clients, &context.settings, source, &wanted, plan, &progress).await?;
        drop(progress);

        let name = wanted.name.to_string();
        let text = format!(
            "{name} restored: {} in {}, without duplicates, counted by Milvus; the stored keys match the selected \
             keys.\nIndexes were not built; a collection without an index cannot be loaded.\n",
            plural(done.rows, "row"),
            plural(done.imports, "import")
        );
        let event = json!({ "event": "salvaged", "name": name, "rows": done.rows, "imports": done.imports });
        context.output.print(&event, &text);
        Ok(DONE)
    }
}

fn planned_page(output: Output, plan: &SalvagePlan, wanted: &Wanted) {
    let way = |way: ImportMethod| match way {
        ImportMethod::InPlace if output == Output::Text => "in place".to_owned(),
        ImportMethod::InPlace => "where it lies".to_owned(),
        ImportMethod::Copied => "as a copy".to_owned(),
        ImportMethod::Written(of) => format!("rewritten, of {of} rows in its logs"),
    };
    let steps = plan.steps.iter().map(|step| {
        json!({ "partition": step.partition, "segment": step.path.segment.0, "rows": step.rows, "way": way(step.way) })
    });
    let steps: Vec<Value> = steps.collect();
    let name = wanted.name.to_string();
    let event =
        json!({ "event": "plan", "name": name, "rows": plan.rows(), "steps": steps, "left_out": plan.left_out });

    let mut page = format!("would create {} and import {} rows, without duplicates:\n", wanted.name, plan.rows());
    for step in &plan.steps {
        let segment = step.path.segment;
        let rows = step.rows;
        page += &format!("  {rows} rows of segment {segment} into {}, {}\n", step.partition, way(step.way));
    }
    for line in &plan.left_out {
        page += &format!("  SKIPPED: {line}\n");
    }
    output.print(&event, &page);
}

fn segments(ids: &[SegmentId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Describes the state of a segment and the reason.
fn reason(segment: &FoundSegment) -> String {
    match &segment.verdict {
        Verdict::Live if segment.alone < segment.own => {
            format!(
                "{} of its rows are also in other segments, and are taken from this segment",
                segment.own - segment.alone
            )
        }
        Verdict::Live | Verdict::NotChosen => String::new(),
        Verdict::Partly(by) => format!("{} of its rows are taken from {}", segment.alive - segment.own, segments(by)),
        Verdict::LeftBehind(by) => format!("by a compaction: all its live rows are in {}", segments(by)),
        Verdict::Emptied => "all its rows were deleted".into(),
        Verdict::Deletes => "contains only deletes, no rows".into(),
        Verdict::Damaged(why) => why.join("; "),
    }
}

fn moment(at: u64) -> String {
    UnixMillis::from_unsigned(HybridTs(at).unix_ms()).to_local_millis()
}

fn machine(found: &FoundCollection) -> Value {
    let by = |verdict: &Verdict| match verdict {
        Verdict::Partly(by) | Verdict::LeftBehind(by) => by.iter().map(|id| id.0).collect(),
        _ => Vec::new(),
    };
    let key = |key: &PrimaryKey| match key {
        PrimaryKey::Number(number) => json!(number),
        PrimaryKey::Text(_) => json!(key.to_string()),
    };
    let segments: Vec<_> = found
        .segments
        .iter()
        .map(|one| {
            json!({
                "partition": one.path.partition.0, "segment": one.path.segment.0, "verdict": one.verdict.word(),
                "why": reason(one), "taken_from": by(&one.verdict), "rows": one.rows, "alive": one.alive, "own": one.own,
                "alone": one.alone, "deleted": one.deleted, "doubles": one.doubles, "deletes": one.deletes,
                "keys": one.keys.as_ref().map(|(a, b)| [key(a), key(b)]),
                "times": one.times.map(|(a, b)| [moment(a), moment(b)]), "times_hybrid": one.times.map(|(a, b)| [a, b]),
                "bytes": one.len, "indexed": one.indexed, "complete": !matches!(one.verdict, Verdict::Damaged(_)),
            })
        })
        .collect();
    let seen = &found.seen;
    let fields: Vec<_> = seen
        .fields
        .iter()
        .map(|(id, field)| json!({ "id": id, "type": type_name(field.data_type), "dim": field.dim(), "certain": !field.is_type_guessed }))
        .collect();
    json!({
        "event": "found", "collection": seen.collection, "rows": found.rows(), "fields": fields,
        "key": { "field": seen.likely_key(), "certain": seen.key.is_some() }, "guess": Schema::guess(seen),
        "segments": segments, "bad_deletes": found.bad_deletes, "foreign_objects": found.foreign,
        "unsupported_segments": found.unsupported.keys().map(|path| path.segment.0).collect::<Vec<_>>(),
    })
}

fn page(found: &FoundCollection) -> String {
    let seen = &found.seen;
    if !found.unsupported.is_empty() {
        return describe_unsupported(found);
    }
    let from = found.segments.iter().filter(|one| one.own > 0).count();
    let mut page = format!(
        "Collection {}: {} live rows, in {from} of {}\n",
        seen.collection,
        found.rows(),
        plural(found.segments.len() as u64, "segment")
    );
    let describe = |(id, field): (&i64, &ObservedField)| {
        format!("{id} {}{}", type_name(field.data_type), field.dim().map_or(String::new(), |dim| format!("({dim})")))
    };
    let (guessed, certain): (Vec<_>, Vec<_>) = seen.fields.iter().partition(|(_, field)| field.is_type_guessed);
    let certain = certain.into_iter().map(describe).collect::<Vec<_>>().join(", ");
    page +=
        &format!("  Certain    fields {}\n", if certain.is_empty() { "only by their IDs and names" } else { &certain });
    match (seen.key, seen.likely_key()) {
        (Some(key), _) => page += &format!("             the primary key is field {key}: it has statistics\n"),
        (None, Some(key)) => page += &format!("  Guess      the primary key is field {key}: there are no statistics\n"),
        (None, None) => page += "  UNKNOWN    the primary key: no field is suitable\n",
    }
    for (id, field) in guessed {
        let others: Vec<String> =
            field.possible_types().into_iter().filter(|other| *other != field.data_type).map(type_name).collect();
        page += &format!("  Guess      field {}; it may also be {}\n", describe((id, field)), others.join(", "));
    }
    let names = if seen.names.is_empty() { "names" } else { "names of partitions" };
    page += &format!(
        "  Missing    {names}, indexes, maximum text lengths: `salvage schema` writes a file for you to complete\n"
    );
    let deletes: u64 = found.segments.iter().map(|one| one.deletes).sum();
    page += &match deletes {
        0 => "  Deletes    none found: if delete logs are lost, deleted rows reappear\n".to_owned(),
        count => format!("  Deletes    {count} found and applied\n"),
    };
    for why in &found.bad_deletes {
        page += &format!("  DAMAGED    {why}: the rows that this log deleted would reappear\n");
    }
    if found.foreign > 0 {
        page += &format!("  Ignored    {} objects with names that Milvus does not use\n", found.foreign);
    }
    if let Some(warning) = found.describe_possible_imports() {
        page += &format!("  Uncertain  {warning}\n");
    }
    page + &table_of_segments(found)
}

fn describe_unsupported(found: &FoundCollection) -> String {
    format!(
        "Collection {}: CANNOT BE SALVAGED. It has {} ({}) of storage version 3, whose rows salvage cannot read.\n",
        found.seen.collection,
        plural(found.unsupported.len() as u64, "segment"),
        byte_size(found.unsupported.values().sum::<u64>())
    )
}

fn table_of_segments(found: &FoundCollection) -> String {
    let mut rows = vec![
        ["PARTITION", "SEGMENT", "VERDICT", "ROWS", "ALIVE", "TAKEN", "SIZE", "KEYS", "WRITTEN (UTC)"]
            .map(String::from),
    ];
    for one in &found.segments {
        let keys = one.keys.as_ref().map_or("-".into(), |(a, b)| format!("{} .. {}", short(a), short(b)));
        let times = one.times.map_or("-".into(), |(a, b)| format!("{} .. {}", moment(a), moment(b)));
        let partition = one.path.partition.to_string();
        let segment = one.path.segment.to_string();
        let [rows_in, alive, own] = [one.rows, one.alive, one.own].map(|count| count.to_string());
        let size = byte_size(one.len);
        rows.push([partition, segment, one.verdict.word().into(), rows_in, alive, own, size, keys, times]);
    }
    let mut widths = [0; 9];
    for row in &rows {
        row.iter().zip(&mut widths).for_each(|(cell, width)| *width = cell.chars().count().max(*width));
    }
    let mut table = String::new();
    for (n, row) in rows.iter().enumerate() {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        table += &format!("  {}\n", cells.join("  ").trim_end());
        let why = n.checked_sub(1).map(|n| reason(&found.segments[n])).filter(|why| !why.is_empty());
        table += &why.map_or(String::new(), |why| format!("      {why}\n"));
    }
    table
}

/// Formats a key for a table, without control characters and truncated.
fn short(key: &PrimaryKey) -> String {
    let text: String = key.to_string().chars().map(|c| if c.is_control() { '?' } else { c }).collect();
    match text.char_indices().nth(KEY_SHOWN) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text,
    }
}
