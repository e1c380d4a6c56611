//! `eyrie backup`: continuous backup of a complete Milvus to a bucket.
//!
//! # Adding a command
//!
//! 1. Add a file here, and a variant to `Command`. `conclude` turns its error into a message and an exit code. `acknowledge.rs` is
//!    a small example, and `help.rs` gives the command its group.
//! 2. Flatten `Settings` and `Output` into its flags, and `Moment` if it takes a point in time. `Settings::archive_with` finds
//!    configuration and key.
//! 3. Put its rules into the crate `capture` or `restore`, or into `agent` if they need both. To add a record beside a running
//!    backup, use `maintenance::requests` of `capture`.
//! 4. If it executes a plan, do that within `Archive::holding`. A lease is written before each read of a point, unless
//!    `choose_leasing` makes an exception for a dry run or a view.
//! 5. Let messages propose it with `command!`. `proposal_tests.rs` gives these commands to the real parser.
//! 6. Add it to the black-box test `every_command`, and renew the reference.

mod acknowledge;
mod caller;
mod check;
mod collection;
mod confirmation;
mod copy;
mod cost;
mod diff;
mod drill;
mod exit;
mod expire;
mod export;
mod forget;
mod heal;
mod help;
mod history;
mod hold;
mod init;
mod keys;
mod list;
mod locks;
mod migrate;
mod objects;
mod open;
#[cfg(test)]
mod proposal_tests;
mod protection;
mod rebuild;
mod recover;
mod relay;
mod restore;
mod settings;
mod show;
mod status;
pub(crate) mod take;
mod undo;
mod usage;
mod verify;
mod whole;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{CommandFactory, Parser, Subcommand};
use eyrie_archive::leases::finish_releases;
use eyrie_archive::{Error, ErrorKind, Result, differs_from_pin};
use eyrie_catalog::Reading;

use self::exit::{Exit, Stop, failed};
pub(crate) use self::exit::{OrExit, refused};
pub(crate) use self::help::list_main_commands;
pub(crate) use crate::progress::Output;

/// Success.
const DONE: i32 = 0;
/// Failed; data recorded earlier is safe.
const FAILED: i32 = 1;
/// Nothing was done.
const REFUSED: i32 = 2;
/// Everything was copied, but this release does not understand enough of Milvus to verify the rows.
const UNKNOWN: i32 = 3;
/// Restored, but the result is not, or may not be, all that the source had at that time.
const IN_PART: i32 = 4;

#[derive(Parser)]
#[command(
    name = "eyrie backup",
    disable_version_flag = true,
    mut_subcommands = relay::add_flags,
    after_help = "The main commands also run without the word `backup`, such as `eyrie undo`.",
    after_long_help = "\
The main commands also run without the word `backup`, such as `eyrie undo`.
In the folder where `eyrie init` ran, a command needs no --config.

Common tasks:
  Back up now:                   eyrie backup take
  Keep the current state:        eyrie backup hold before-upgrade
  Run Milvus on an old state:    eyrie backup open --at 10:42:06
  Verify the archive:            eyrie backup verify --read-data
  Keep a second copy:            eyrie backup copy --to s3://other-region/milvus
  Repair Milvus's bucket:        eyrie backup heal --dry-run
  Without a configuration:       eyrie backup take --etcd http://127.0.0.1:2379 --archive s3://backups/milvus \\
                                   --bucket s3://milvus-bucket --recipient age1...

Exit code: 0 success, 1 failed (recorded data is safe; run the command again), 2 nothing was done.
For status, check, take, list, verify and drill: 0 the backup is OK, 1 it is not, 2 that is not known.
For restore, recover and drill: 3 this release does not understand enough of Milvus to verify the rows.
For heal: 0 no damage is left (with --dry-run: would be left), 1 damage is left, or the check is incomplete."
)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Print details, and the causes of an error
    ///
    /// Also prints each request. A main command, such as `history`, does so only with -vv.
    #[arg(long, short = 'v', global = true, action = clap::ArgAction::Count)]
    verbose: u8,
}

#[derive(Subcommand)]
enum Command {
    /// Protect a running Milvus: install an agent with an encrypted archive, and test a restore
    Init(Box<init::Init>),
    /// Show whether Milvus is protected, what a restore would lose, and what to do next
    Status(status::Status),
    /// Archive everything up to now, then exit; beside a running agent, wait until the agent has done so
    Take(take::Take),
    /// Archive every change continuously, until Ctrl-C
    Tail(take::Writing),
    /// List what can be restored, and what cannot and why
    List(list::List),
    /// Check that the newest point in time can be restored and is recent, and that Milvus has lost no data; for monitoring
    Check(check::Check),
    /// Accept a loss in Milvus, a drill that was wrong, or a standing risk, and clear its alarm
    Acknowledge(acknowledge::Acknowledge),
    /// Show a summary of the archive's contents
    Show(show::Show),
    /// Show what happened and when: to collections, rows and users, or to keys
    History(Box<history::History>),
    /// Show what differs between two points in time, or between a point in time and the source
    Diff(Box<diff::Diff>),
    /// List the objects of a point in time
    Ls(objects::Ls),
    /// Save one object of a point in time to a file
    Get(objects::Get),
    /// Serve a point in time as etcd and S3 for a Milvus, within seconds and without a restore
    Open(Box<open::Open>),
    /// Verify the archive and report damaged files and affected revisions
    Verify(verify::Verify),
    /// Copy missing files from the archive back to Milvus's bucket, or accept the smallest possible loss
    Heal(Box<heal::Heal>),
    /// Show what fills Milvus's bucket: collections, dropped data, unreferenced objects, unfinished uploads
    Usage(usage::Usage),
    /// Copy the archive to a replica in another bucket, or bring its replicas up to date
    Copy(copy::CopyArchive),
    /// Delete data according to the retention policy
    Expire(expire::Expire),
    /// Keep a point in time under a label, regardless of the retention policy
    Hold(hold::Hold),
    /// Release a hold, so that its point in time can expire
    Release(hold::Release),
    /// Delete a point in time or a timeline now, regardless of the retention policy
    Forget(forget::Forget),
    /// Restore a collection into the running Milvus; or restore metadata, objects and queue to places that you name
    Restore(Box<restore::Restore>),
    /// Undo the deletes and overwrites of a period in the running Milvus, and keep all later writes
    Undo(Box<undo::Undo>),
    /// Find out what Milvus has lost, and restore the lost data; start here after a loss
    Recover(Box<recover::Recover>),
    #[command(hide = true)]
    RecoverWorker(Box<recover::worker::RecoverWorker>),
    /// Write the collections of a point in time as a backup in the format of milvus-backup
    Export(Box<export::Export>),
    /// Test a restore in a temporary directory and report RPO and RTO
    Drill(Box<drill::Drill>),
    /// Move the archive to the newest format now, as any command does before it writes
    Migrate(migrate::Migrate),
    /// Rebuild a lost catalog from the archive's other files
    Rebuild(rebuild::Rebuild),
    /// List, add, remove or rotate the keys that can read the archive
    Keys(Box<keys::Keys>),
    /// Create a key pair; taking backups needs only the public key
    Keygen(Keygen),
}

#[derive(clap::Args)]
struct Keygen {
    /// File for the private key; it must not exist yet
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// The commands that also run without the word `backup`, for the completion of a shell.
pub(crate) fn describe_main_commands() -> Vec<clap::Command> {
    let all = Arguments::command();
    list_main_commands().filter_map(|name| all.find_subcommand(name).cloned()).collect()
}

/// Runs the command and returns the exit code. `program` has the words that the user has typed before `args`.
pub(crate) fn run(program: &str, args: Vec<OsString>) -> crate::Exit {
    let mut arguments = parse(program, &args)?;
    relay::run_beside_agent(&args)?;
    if matches!(
        arguments.command,
        Command::Take(_)
            | Command::Tail(_)
            | Command::Restore(_)
            | Command::Open(_)
            | Command::Undo(_)
            | Command::Verify(_)
            | Command::Expire(_)
            | Command::Copy(_)
    ) {
        crate::memory::use_small_pages();
        crate::memory::release_early();
    }
    let caller = arguments.command.describe_caller(&args);
    if let Some(settings) = arguments.command.settings_mut() {
        settings.caller = caller.clone();
    }
    let mut runtime = match arguments.command {
        // these serve many objects at once
        Command::Open(_) | Command::Drill(_) => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    if matches!(arguments.command, Command::Open(_) | Command::Undo(_)) {
        // Reading many files at once starts dozens of threads. They would take turns with later reads, and each keep its buffers.
        runtime.thread_keep_alive(std::time::Duration::from_millis(10));
    }
    let runtime = runtime.enable_all().build().map_err(|error| refused(format!("cannot start: {error}")))?;
    let code = runtime.block_on(arguments.command.run()).map_err(|stop| stop.print(&caller.flags));
    runtime.block_on(finish_releases());
    code
}

/// Parses the command line.
fn parse(program: &str, args: &[OsString]) -> crate::Exit<Arguments> {
    let command = help::arrange(Arguments::command());
    let arguments: Arguments = crate::arguments::parse_as(command, program, args.to_vec())?;
    crate::output::set_verbose(arguments.verbose > 0);
    // the requests would bury what the short answer of a main command leaves to -v
    let words: Vec<&str> = args.iter().map_while(|word| word.to_str()).collect();
    let is_main = relay::find_verb(&words).is_some_and(|verb| list_main_commands().any(|main| verb == main));
    if arguments.verbose > u8::from(is_main) {
        crate::request_log::enable();
    }
    Ok(arguments)
}

impl Command {
    async fn run(self) -> Exit {
        match self {
            Self::Init(init) => init.run().await,
            Self::Take(take) => take.run().await,
            Self::Tail(writing) => writing.tail().await,
            Self::List(list) => list.run().await,
            Self::Status(status) => status.run().await,
            Self::Check(check) => check.run().await,
            Self::Acknowledge(acknowledge) => conclude(acknowledge.output, acknowledge.run().await),
            Self::Show(show) => show.run().await,
            Self::History(history) => conclude(history.output, history.run().await),
            Self::Diff(diff) => conclude(diff.output, diff.run().await),
            Self::Open(open) => conclude(open.output, open.run().await),
            Self::Verify(verify) => verify.run().await,
            Self::Heal(heal) => conclude(heal.output, heal.run().await),
            Self::Usage(usage) => conclude(usage.output, usage.run().await),
            Self::Copy(copy) => copy.run().await,
            Self::Expire(expire) => expire.run().await,
            Self::Hold(hold) => conclude(hold.point.output, hold.run().await),
            Self::Release(release) => conclude(release.output, release.run().await),
            Self::Migrate(migrate) => conclude(migrate.output, migrate.run().await),
            Self::Rebuild(rebuild) => conclude(rebuild.output, rebuild.run().await),
            Self::Forget(forget) => conclude(forget.output, forget.run().await),
            Self::Ls(ls) => conclude(ls.point.output, ls.run().await),
            Self::Get(get) => conclude(get.point.output, get.run().await),
            Self::Restore(restore) => restore.run().await,
            Self::Undo(undo) => undo.run().await,
            Self::Recover(recover) => recover.run().await,
            Self::RecoverWorker(worker) => Ok(worker.run().await),
            Self::Export(export) => export.run().await,
            Self::Drill(drill) => drill.run().await,
            Self::Keys(keys) => keys.run().await,
            Self::Keygen(keygen) => keygen.run(),
        }
    }
}

impl Keygen {
    fn run(&self) -> Exit {
        let created = eyrie_basics::UnixMillis::now().to_readable();
        let recipient = eyrie_object_storage::crypto::keygen(&self.file, &created).or_refuse(Output::Text)?;
        crate::output::out(&format!(
            "{recipient}\n\nThe private key is in {}. Without the private key, no backup can be read.\n\
             The private key decrypts every backup. Keep copies away from the machine that takes the backups.\n\n\
             The first line above is the public key. Pass it with --recipient, or add it to eyrie.yaml:\n  \
             recipients: [{recipient}]\n",
            self.file.display()
        ));
        Ok(DONE)
    }
}

/// Prints the damage of a catalog, except that of which its archive has warned.
fn warn_of_damage(reading: &Reading) {
    for damage in reading.damage.iter().filter(|damage| !differs_from_pin(damage)) {
        eprintln!("warning: the archive's catalog is damaged: {damage}");
    }
}

/// An error of the command line.
fn invalid(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::Request, cause)
}

/// Like `invalid`, for an error that says what is wrong.
fn invalid_from(source: impl std::error::Error + Send + Sync + 'static) -> Error {
    invalid(source.to_string()).caused_by(source)
}

/// Completes at Ctrl-C or SIGTERM.
fn stop_signal() -> Result<impl Future<Output = ()>> {
    take::stop().map_err(|cause| Error::new(ErrorKind::Internal, format!("cannot install signal handlers: {cause}")))
}

/// Runs work that only reads until Ctrl-C or SIGTERM.
async fn until_stopped(work: impl Future<Output = Result<i32>>) -> Result<i32> {
    tokio::select! {
        () = stop_signal()? => Ok(DONE),
        ended = work => ended,
    }
}

/// Prints the error that has ended a command, if any, with the exit code for its kind.
fn conclude(output: Output, result: Result<i32>) -> Exit {
    use eyrie_object_storage::ErrorKind::{Config, Identity, KeyFile, NoMatchingKey};
    match result.as_ref().err().map(|error| error.kind) {
        Some(
            ErrorKind::Config
            | ErrorKind::Request
            | ErrorKind::NoArchive
            | ErrorKind::NotRestorable
            | ErrorKind::ObjectsMissing
            | ErrorKind::Storage(Config | Identity | KeyFile | NoMatchingKey),
        ) => result.or_refuse(output),
        _ => result.or_fail(output),
    }
}
