//! `create`.

use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::meta::FORMAT_SNAPSHOT;
use eyrie_milvus_formats::logical::{CollectionName, Filter, bound_live_rows};
use eyrie_milvus_logical::create::{self, Created, Options, Strategy};
use eyrie_milvus_logical::{Clients, Error, ErrorKind};
use eyrie_object_storage::crypto::Recipients;
use eyrie_text::{byte_size, plural, plural_range};
use serde_json::json;

use super::{Context, DONE, FAILED, list};

/// The ways of milvus-backup to get rows into the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
enum Strategies {
    /// Flush all collections at once if Milvus supports it (2.6.11); otherwise flush each collection before its copy
    Auto,
    /// Same as `auto`
    BulkFlush,
    /// Flush each collection before it is copied
    SerialFlush,
    /// Back up the data in the bucket without flushing
    SkipFlush,
    /// Schemas and settings, no rows
    MetaOnly,
}

/// The formats of milvus-backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// `snapshot` if Milvus supports it (3.0.1), else `binlog`
    Auto,
    /// Copies of the binlogs; can be restored to Milvus 2.4 and newer
    Binlog,
    /// Exported by Milvus, with indexes; can be restored only to Milvus 3.0.1 and newer
    Snapshot,
}

/// What a backup is for: the options without which that would fail later, whatever else is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Purpose {
    /// Initialize a new standby cluster (restore secondary)
    Secondary,
    /// Long-term storage: binlogs, which every later Milvus can restore, with users and roles
    Archive,
    /// Short-term copy for a restore to another Milvus, with users and roles
    Clone,
}

#[derive(clap::Args)]
pub(super) struct Create {
    /// Name of the backup [default: backup_ and the time]
    #[arg(short, long, value_name = "NAME")]
    name: Option<String>,
    /// Collections, comma-separated: name, database.name, database.*
    #[arg(long, value_name = "LIST")]
    filter: Option<String>,
    /// Whether and how collections are flushed first
    #[arg(long, value_enum, default_value = "auto")]
    strategy: Strategies,
    /// Format of the backup
    #[arg(long, value_enum, default_value = "auto")]
    format: Format,
    /// Purpose of the backup; sets the options that this purpose requires, even if you pass other values
    #[arg(long = "for", value_enum, value_name = "PURPOSE")]
    purpose: Option<Purpose>,
    /// Include extra index information; with milvus.etcd.endpoints, all index metadata in Milvus's etcd
    #[arg(long = "backup_index_extra")]
    backup_index_extra: bool,
    /// Include users, roles and grants
    #[arg(long)]
    rbac: bool,
    /// No effect: the snapshot that an interrupted run of the same backup has left in Milvus is always dropped
    #[arg(long = "drop_snapshot_if_exists")]
    drop_snapshot_if_exists: bool,
    /// Same as --filter (0.5)
    #[arg(short, long, value_name = "LIST", value_delimiter = ',')]
    colls: Vec<String>,
    /// All collections of these databases (0.5)
    #[arg(short, long, value_name = "LIST", value_delimiter = ',')]
    databases: Vec<String>,
    /// Collections as JSON: {"database": ["collection"]} (0.5)
    #[arg(short = 'a', long = "database_collections", value_name = "JSON")]
    database_collections: Option<String>,
    /// Same as --strategy skip_flush (0.5)
    #[arg(short, long)]
    force: bool,
    /// Same as --strategy meta_only (0.5)
    #[arg(long = "meta_only")]
    meta_only: bool,
    /// Reference binlogs of the newest backup instead of copying them. This is faster and smaller, but only Eyrie can
    /// restore the new backup, and the older backup cannot be deleted before the new one
    #[arg(long)]
    incremental: bool,
    /// Encrypt the backup with age for this public key (age1..., or file:PATH); may be repeated. Restoring needs Eyrie and the
    /// private key
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Print what the backup would contain, and create nothing
    #[arg(long)]
    dry_run: bool,
}

impl Create {
    pub(super) async fn run(&self, context: &Context) -> Result<i32, Error> {
        let mut options = Options {
            name: self.name.as_deref().map(list::name).transpose()?,
            filter: filter(self.filter.as_deref(), &self.colls, &self.databases, self.database_collections.as_deref())?,
            strategy: match self.strategy {
                _ if self.meta_only => Strategy::MetaOnly,
                _ if self.force => Strategy::SkipFlush,
                Strategies::MetaOnly => Strategy::MetaOnly,
                Strategies::SkipFlush => Strategy::SkipFlush,
                Strategies::SerialFlush => Strategy::FlushEach,
                Strategies::Auto | Strategies::BulkFlush => Strategy::Flush,
            },
            format: match self.format {
                Format::Auto => create::Format::Auto,
                Format::Binlog => create::Format::Binlog,
                Format::Snapshot => create::Format::Snapshot,
            },
            rbac: self.rbac,
            index_extra: self.backup_index_extra,
            for_standby: false,
            incremental: self.incremental,
            recipients: match self.recipient.is_empty() {
                true => context.settings.recipients()?,
                false => Recipients::parse(self.recipient.iter().map(String::as_str))?,
            },
        };
        options.rbac |= self.purpose.is_some();
        if matches!(self.purpose, Some(Purpose::Secondary | Purpose::Archive)) {
            options.format = create::Format::Binlog;
        }
        if self.purpose == Some(Purpose::Secondary) {
            (options.strategy, options.index_extra, options.for_standby) = (Strategy::Flush, true, true);
        }
        if self.dry_run {
            return planned(context, &options).await;
        }
        let clients = Clients::open(&context.settings).await?;
        let created = create::create(&clients, &context.settings, &options, &context.progress("create")).await?;
        finished(context, &created);
        Ok(if created.failed.is_empty() { DONE } else { FAILED })
    }
}

/// Combines the flags of both versions into one filter.
pub(super) fn filter(
    filter: Option<&str>,
    collections: &[String],
    databases: &[String],
    json: Option<&str>,
) -> Result<Filter, Error> {
    let given = [filter.is_some(), !collections.is_empty() || !databases.is_empty(), json.is_some()];
    if given.into_iter().filter(|given| *given).count() > 1 {
        return Err(Error::new(ErrorKind::Request, "--filter, -c/-d and -a cannot be combined; pass only one of them"));
    }
    if let Some(json) = json {
        return Filter::parse_json(json).map_err(Error::invalid);
    }
    let mut meant = Filter::parse(filter.unwrap_or_default()).map_err(Error::invalid)?;
    for name in collections.iter().map(|name| name.trim()).filter(|name| !name.is_empty()) {
        let (database, name) = name.split_once('.').unwrap_or(("", name));
        meant.add(&CollectionName::new(database, name));
    }
    databases.iter().map(|name| name.trim()).filter(|name| !name.is_empty()).for_each(|name| meant.add_database(name));
    Ok(meant)
}

async fn planned(context: &Context, options: &Options) -> Result<i32, Error> {
    let milvus = Milvus::connect(&context.settings.milvus).await?;
    let plan = create::plan(&milvus, options).await?;
    let rows = plan.collections.iter().map(|(name, rows)| json!({ "name": name.to_string(), "rows": rows }));
    let event = json!({ "event": "plan", "name": plan.name.as_str(), "collections": rows.collect::<Vec<_>>() });

    let mut page = format!("{} would contain {}:\n", plan.name, plural(plan.collections.len() as u64, "collection"));
    for (name, rows) in &plan.collections {
        page += &match rows {
            Some(rows) => format!("  {name}  {rows} rows in the bucket now, including deleted rows\n"),
            None => format!("  {name}\n"),
        };
    }
    context.output.print(&event, &page);
    Ok(DONE)
}

fn finished(context: &Context, created: &Created) {
    let info = &created.info;
    let is_export = info.format == FORMAT_SNAPSHOT;
    let rows: i64 = info.collection_backups.iter().map(|collection| collection.rows()).sum();
    let (objects, bytes) = created.copied;
    let rows_min = info.collection_backups.iter().map(|collection| *bound_live_rows(collection).start()).sum();
    let event = json!({
        "event": "created", "name": created.name.as_str(), "id": info.id, "size": info.size,
        "collections": info.collection_backups.len(), "rows": (!is_export).then_some(rows), "objects_copied": objects,
        "bytes_copied": bytes, "objects_kept": created.kept, "objects_held": created.held, "failed": created.failed,
    });

    let what = match is_export {
        true => "exported by Milvus with their indexes".to_owned(),
        false => plural_range(&(rows_min..=rows.unsigned_abs()), "row"),
    };
    let mut page = format!(
        "Created backup {}: {}, {what}, {}; {} copied",
        created.name,
        plural(info.collection_backups.len() as u64, "collection"),
        byte_size(info.size),
        plural(objects, "object"),
    );
    if created.kept > 0 {
        page += &format!(", {} already present", created.kept);
    }
    if created.held > 0 {
        page += &format!(", {} referenced in an earlier backup", created.held);
    }
    page.push('\n');
    for failed in &created.failed {
        page += &format!("MISSING {}.{}: {}\n", failed.database, failed.name, failed.why);
    }
    page +=
        &format!("To restore the backup under new names: restore -n {} -s _restored --rebuild_index\n", created.name);
    let success = format!("create backup success\n{}", context.write_duration());
    context.print_result(&event, &page, if created.failed.is_empty() { &success } else { "" });
}
