//! `eyrie milvus-backup`, and the binary called as `milvus-backup`: compatible with that tool and its flags of 0.5 and
//! 0.6.

mod config;
mod create;
pub(crate) mod list;
mod moving;
mod restore;
mod resume;
mod salvage;
mod scripts;
mod secondary;
mod server;
mod switches;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{CommandFactory, Parser, Subcommand};
use eyrie_milvus_logical::config::{ConfigSources, Read, Settings, find_file, read};
use eyrie_milvus_logical::restore::refuse_l0_compaction;
use eyrie_milvus_logical::store::Store;
use eyrie_milvus_logical::{Error, ErrorKind, check, verify};
use eyrie_text::plural;
use serde_json::json;

use crate::Exit;
use crate::progress::{Output, Progress, ScopedReporter};

/// Success.
const DONE: i32 = 0;
/// Failed, or something was skipped.
const FAILED: i32 = 1;

/// Back up and restore Milvus collections through Milvus's API, compatible with milvus-backup and its format
#[derive(Parser)]
#[command(
    disable_version_flag = true,
    after_help = "\
Common tasks:
  Check all connections:         milvus-backup check
  List backups:                  milvus-backup list
  Verify a backup:               milvus-backup verify -n NAME
  Restore under a new name:      milvus-backup restore -n NAME -s _restored --rebuild_index
  Preview the restore:           the same command with --dry-run
  Continue after interruption:   run the same command again

The configuration is the backup.yaml of milvus-backup, version 1 or 2 (docs/milvus-backup.md).
Exit code: 0 success, 1 failed or incomplete (see the output), 2 invalid command line."
)]
pub(super) struct Arguments {
    /// Configuration file [default: backup.yaml, if it exists here, in $MILVUSCONF or in configs/]
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override one configuration key; may be repeated
    #[arg(long, global = true, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// File with the private key for encrypted backups
    #[arg(long, global = true, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Maximum MiB per second to and from the backup storage
    #[arg(long, global = true, value_name = "MIB")]
    rate_limit: Option<u64>,
    /// Maximum requests per second to the object stores
    #[arg(long, global = true, value_name = "N")]
    requests_per_second: Option<u64>,
    /// Output format
    #[arg(short = 'w', long = "write-out", global = true, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check the connections to Milvus, its storage and the backup storage; writes and deletes one small object
    Check(Check),
    /// Show the configuration, or convert it from version 1 to version 2
    Config(config::Config),
    /// Create a backup
    Create(create::Create),
    /// List backups
    List,
    /// Show one backup as JSON
    Get(One),
    /// Verify every object of a backup
    Verify(Verify),
    /// Delete one backup
    Delete(Delete),
    /// Copy collections to another Milvus by backup and restore, and compare row counts; the source is not changed
    Move(moving::Move),
    /// Restore a backup, or initialize a standby cluster from it (`restore secondary`)
    Restore(secondary::RestoreCommand),
    /// Recover rows from Milvus's bucket after metadata loss
    Salvage(salvage::Salvage),
    /// Serve these commands as a REST API
    Server(server::Server),
    /// Not supported
    #[command(hide = true)]
    L0compact(Unsupported),
    /// Not supported
    #[command(hide = true)]
    Migrate(Unsupported),
}

/// The arguments of a command that only Zilliz's program has.
#[derive(clap::Args)]
struct Unsupported {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

#[derive(clap::Args)]
struct Check {
    /// Same as `config show`
    #[arg(value_name = "config", hide = true)]
    what: Option<String>,
}

#[derive(clap::Args)]
struct One {
    /// Name of the backup
    #[arg(short, long, value_name = "NAME")]
    name: String,
}

#[derive(clap::Args)]
struct Verify {
    #[command(flatten)]
    one: One,
    /// Compare lengths only; by default, all data with a checksum is read
    #[arg(long)]
    quick: bool,
    /// Also read objects that were copied server-side, and record their checksums
    #[arg(long, conflicts_with = "quick")]
    record: bool,
}

#[derive(clap::Args)]
struct Delete {
    #[command(flatten)]
    one: One,
    /// Print what would be deleted, and delete nothing
    #[arg(long)]
    dry_run: bool,
}

/// What all commands need.
struct Context {
    began: Instant,
    settings: Settings,
    output: Output,
}

/// Runs the command and returns the exit code.
pub(crate) fn run(program: &str, args: Vec<OsString>) -> Exit {
    let arguments: Arguments = crate::arguments::parse(program, switches::remove_values(&Arguments::command(), args))?;
    let output = arguments.output;
    let fail = |error: Error| report_failure(output, &error.to_string(), error.kind.word());
    match arguments.command {
        Command::L0compact(_) => return Err(fail(refuse_l0_compaction())),
        Command::Migrate(_) => return Err(fail(refuse_migration())),
        _ => {}
    }
    let read = configuration(&arguments).map_err(fail)?;
    for warning in &read.warnings {
        eprintln!("Warning: {warning}");
    }
    match &arguments.command {
        Command::Config(config) => return Ok(config.run(&read, output)),
        Command::Check(check) if check.what.as_deref() == Some("config") => {
            eprintln!("Warning: `check config` is now `config show`");
            return Ok(config::show(&read, output));
        }
        _ => {}
    }

    let runtime = tokio::runtime::Runtime::new();
    let runtime = runtime.map_err(|error| report_failure(output, &format!("cannot start: {error}"), "start"))?;
    let context = Context { began: Instant::now(), settings: read.settings, output };
    let code = runtime.block_on(async {
        match arguments.command {
            Command::Check(_) => context.check().await,
            Command::Create(create) => create.run(&context).await,
            Command::List => list::list(&context).await,
            Command::Get(one) => list::get(&context, &one.name).await,
            Command::Verify(verify) => context.verify(&verify).await,
            Command::Delete(delete) => list::delete(&context, &delete).await,
            Command::Restore(restore) => restore.run(&context).await,
            Command::Salvage(salvage) => salvage.run(&context).await,
            Command::Move(moving) => moving.run(&context).await,
            Command::Server(server) => server.run(&context).await,
            Command::Config(_) | Command::L0compact(_) | Command::Migrate(_) => Ok(DONE),
        }
    });
    runtime.shutdown_background();
    code.map_err(fail)
}

fn refuse_migration() -> Error {
    Error::new(
        ErrorKind::Unsupported,
        "Eyrie does not have `migrate`, which uploads to Zilliz Cloud; nothing was changed",
    )
    .advise("use Zilliz's milvus-backup for that. To copy collections to another Milvus, use `move`")
}

/// Prints why the command failed.
fn report_failure(output: Output, why: &str, kind: &str) -> i32 {
    match output {
        Output::Json => crate::progress::json(&json!({ "event": "failed", "kind": kind, "error": why })),
        Output::Text => eprintln!("Error: {why}"),
    }
    FAILED
}

fn configuration(arguments: &Arguments) -> Result<Read, Error> {
    let file = find_file(arguments.config.as_deref(), std::env::var_os("MILVUSCONF").as_deref().map(Path::new));
    let mut set = arguments.set.clone();
    let identity = arguments.identity.as_ref().map(|path| path.display().to_string());
    let limit = |limit: Option<u64>| limit.map(|limit| limit.to_string());
    let own = [
        ("eyrie.identity", identity),
        ("eyrie.rateLimitMiB", limit(arguments.rate_limit)),
        ("eyrie.requestsPerSecond", limit(arguments.requests_per_second)),
    ];
    set.extend(own.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", value?))));
    read(&ConfigSources::load(file.as_deref(), "", set)?)
}

impl Context {
    /// Shows the progress of one step.
    fn progress(&self, verb: &'static str) -> ScopedReporter {
        Progress::new(verb, self.output).scoped()
    }

    async fn check(&self) -> Result<i32, Error> {
        let seen = check::check(&self.settings).await?;
        let event = json!({
            "event": "checked", "milvus": seen.milvus, "storage": seen.storage,
            "storage_is_empty": seen.storage_is_empty, "objects_below": seen.objects_below, "backup": seen.backup,
            "server_side_copy": seen.server_side, "left_by_restores": seen.left,
        });

        let roots: Vec<String> = seen.objects_below.iter().map(|root| format!("`{root}`")).collect();
        let empty = match (seen.storage_is_empty, &roots[..]) {
            (true, []) => "  (empty: check the bucket name and rootPath)".to_owned(),
            (false, []) => String::new(),
            (_, roots) => format!(
                "  (no Milvus objects here, but below {}: correct milvus.storage.rootPath, or minio.rootPath \
                 in a version 1 configuration)",
                roots.join(", ")
            ),
        };
        let copies = if seen.server_side { "server-side" } else { "through this program" };
        let mut page = format!(
            "Milvus    {}\nStorage   {}{empty}\nBackups   {}  (written, copied, read and deleted)\nCopies    {copies}\n",
            seen.milvus, seen.storage, seen.backup
        );
        for folder in &seen.left {
            page += &format!(
                "Left      {folder} in Milvus's storage: temporary copies of an active or interrupted restore; running the same \
                 restore again deletes them. If no restore is active, they can be deleted manually\n"
            );
        }
        let verdict = if empty.is_empty() { "Success!" } else { "!!! Milvus root path is empty !!! " };
        self.print_result(&event, &page, &format!("\nMilvus version: {}\n\n{verdict}\n", seen.version));
        Ok(DONE)
    }

    async fn verify(&self, verify: &Verify) -> Result<i32, Error> {
        let name = list::name(&verify.one.name)?;
        let store = Store::open(&self.settings)?;
        let found = match verify.record {
            true => verify::record(&store, &name, &self.progress("verify")).await?,
            false => verify::verify(&store, &name, !verify.quick, &self.progress("verify")).await?,
        };

        let event = json!({
            "event": "verified", "name": name.as_str(), "objects": found.objects, "bytes": found.bytes,
            "hashed": found.hashed, "recorded": found.recorded, "faults": found.faults, "lengths_only": found.lengths_only,
            "unopened": found.unopened,
        });

        let mut how = match found.lengths_only {
            true => "by length only: the program that wrote the backup recorded no checksums".to_owned(),
            false => format!("{} of them by content", found.hashed),
        };
        if found.recorded > 0 {
            how += &format!("; recorded {}", plural(found.recorded, "checksum"));
        }
        if found.unopened {
            how += "; the backup is encrypted, and without --identity its contents were not decrypted";
        }
        let verdict = if found.faults.is_empty() { "intact" } else { "DAMAGED" };
        let mut page: String = found.faults.iter().map(|fault| format!("DAMAGE: {fault}\n")).collect();
        page += &format!("{name} is {verdict}: checked {}, {how}.\n", plural(found.objects, "object"));
        self.output.print(&event, &page);
        Ok(if found.faults.is_empty() { DONE } else { FAILED })
    }
}
