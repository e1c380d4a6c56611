//! `eyrie up`: runs a local store with its backup and console, without configuration.

mod backup;
mod bucket;

use std::cell::Cell;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use clap::Parser;
use eyrie_api::sites::Sites;
use eyrie_server::Config;
use eyrie_server::config::AutoCompaction;

use self::backup::{Backup, Failure, Settings};
use crate::run::{self, Moment};
use crate::{Exit, local_store, output};

/// Milvus needs automatic compaction, and its own Compose file and chart keep this many revisions.
const REVISIONS_KEPT: u32 = 1000;

/// Start a local store, a continuous backup of it and the web console, for this machine only
///
/// The data is stored in ./eyrie-data and used again at the next start. Press Ctrl-C to stop.
#[derive(Parser)]
#[command(name = "eyrie up", disable_version_flag = true)]
pub(super) struct Options {
    /// Port on 127.0.0.1 for clients; 0 selects a free port
    #[arg(long, default_value_t = 2379)]
    port: u16,
    /// Data directory
    #[arg(long, default_value = "eyrie-data", value_name = "DIR")]
    data: PathBuf,
    /// Also back up Milvus's objects: its bucket, or its folder for local storage. The address is remembered for later
    /// starts, with the endpoint, region and credentials from the environment
    #[arg(long, value_name = "ADDRESS")]
    milvus_bucket: Option<String>,
    /// Milvus's minio.rootPath in that bucket [default: files]
    #[arg(long, value_name = "PATH", requires = "milvus_bucket")]
    milvus_bucket_root: Option<String>,
    /// Port of the console [default: 9280, or a free one]
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// Revisions of history that the store keeps; 0 keeps all. The archive has its own retention
    #[arg(long, default_value_t = REVISIONS_KEPT, value_name = "N")]
    keep_revisions: u32,
    /// Start only the store
    #[arg(long, conflicts_with_all = ["milvus_bucket", "console_port"])]
    no_backup: bool,
    /// Let the store accept requests from pages of other websites, and for host names other than localhost
    #[arg(long)]
    allow_other_sites: bool,
}

/// Runs until Ctrl-C; returns the exit code.
pub(crate) fn run(program: &str, args: Vec<OsString>) -> Exit {
    let mut options: Options = crate::arguments::parse("eyrie up", args)?;
    let address = choose_address((Ipv4Addr::LOCALHOST, options.port).into());
    options.port = address.map_err(|_| refuse_port(program, options.port))?.port();

    let store = options.data.join("store");
    let continued = std::fs::read_dir(&store).is_ok_and(|mut entries| entries.next().is_some());
    let log_file = options.data.join("eyrie.log");
    if let Err(error) = std::fs::create_dir_all(&options.data).and_then(|()| local_store::log_to(&log_file)) {
        eprintln!("Cannot write to {}: {error}", options.data.display());
        eprintln!("  Use another directory:  {program} up --data DIR");
        return Err(1);
    }

    let config = store_config(&options, store);
    let running = Cell::new(None);
    let code = run::until_signal(&config, None, |moment| match moment {
        Moment::Ready => {
            let backup = (!options.no_backup).then(|| Settings::of(&options)?.start());
            if let Some(Err(error)) = &backup {
                eprintln!("Warning: the store runs WITHOUT A BACKUP: {error}");
                eyrie_server::log::warn!("the backup did not start", "message" = error.to_string());
            }
            output::line(&greeting(program, &options, continued, backup.as_ref()));
            running.set(backup.and_then(Result::ok));
        }
        Moment::Stopping => {
            output::line("\nStopping ...");
            running.take().into_iter().for_each(Backup::stop);
        }
        Moment::Stopped => output::line(&format!("Stopped. The data is kept in {}.", options.data.display())),
    });
    if let Ok(1..) | Err(1..) = code {
        eprintln!("{}", last_error(&log_file));
        eprintln!("See {} for details.", log_file.display());
    }
    code
}

/// Checks that an address is free. Port 0 is replaced by a free one, so that it can be printed.
fn choose_address(wanted: SocketAddr) -> std::io::Result<SocketAddr> {
    TcpListener::bind(wanted)?.local_addr()
}

fn refuse_port(program: &str, port: u16) -> i32 {
    let free = (1..100)
        .map(|step: u16| port.saturating_add(step % 5 * 10_000 + step - 1))
        .find(|port| choose_address((Ipv4Addr::LOCALHOST, *port).into()).is_ok());
    eprintln!("Port {port} on 127.0.0.1 is already in use; Eyrie may already be running.");
    eprintln!("  To query that server:   {program} ctl{} endpoint status", endpoint(port));
    eprintln!("  To find its process:    ss -ltnp 'sport = :{port}'");
    eprintln!("  To use another port:    {program} up --port {}", free.unwrap_or(12_379));
    eprintln!("Nothing was started, and nothing was changed.");
    1
}

fn store_config(options: &Options, store: PathBuf) -> Config {
    let peer_url = format!("http://127.0.0.1:{}", options.port.wrapping_add(1));
    let clients = (Ipv4Addr::LOCALHOST, options.port).into();
    let sites = Sites::of(Ipv4Addr::LOCALHOST.into(), options.allow_other_sites);
    let auto_compaction = match options.keep_revisions {
        0 => AutoCompaction::Off,
        count => AutoCompaction::Revision(count.into()),
    };
    Config { auto_compaction, ..local_store::config("eyrie", store, clients, peer_url, sites) }
}

fn greeting(program: &str, options: &Options, continued: bool, backup: Option<&Result<Backup, Failure>>) -> String {
    let Options { port, data, .. } = options;
    let at = endpoint(options.port);
    let state = if continued { "using the existing data" } else { "new and empty" };
    let history = match options.keep_revisions {
        0 => "keeps all history".into(),
        count => format!("compacts its history to the last {count} revisions"),
    };
    let mut places =
        format!("  Store     http://127.0.0.1:{port}  (this machine only, no password)\n            {history}\n");
    let mut commands =
        ["put greeting hello", "get greeting"].map(|words| format!("  {program} ctl{at} {words}\n")).concat();

    let file = eyrie_text::shell_word(data.join(backup::FILE).display().to_string());
    match backup {
        Some(Ok(backup)) => {
            places += &describe_backup(backup);
            commands += &format!("  {program} history --config {file}\n");
        }
        Some(Err(_)) => {
            places +=
                &format!("  Backup    NOT RUNNING: see the warning, correct the flags or {file}, and start again\n");
        }
        None => {}
    }

    let has_objects = matches!(backup, Some(Ok(backup)) if backup.config.milvus.is_some());
    let milvus = if has_objects {
        String::new()
    } else {
        format!("No Milvus is protected. To protect a running Milvus: {program} init --help\n\n")
    };

    format!(
        "Eyrie is running: an etcd-compatible store, {state}.\n\n{places}  Data      {}, with the log in {}\n\n\
         {milvus}Try it in another terminal:\n\n{commands}\n\
         Any etcdctl works, too. Press Ctrl-C to stop. Run the same command later to continue with the same data.",
        data.join("store").display(),
        data.join("eyrie.log").display(),
    )
}

fn describe_backup(backup: &Backup) -> String {
    let Backup { config, console, .. } = backup;
    let mut lines = Vec::new();
    if let Some(console) = console {
        lines.push(format!("  Console   {}", console.url));
        lines.extend(console.token_file.iter().map(|file| format!("            admin token: in {}", file.display())));
    }
    lines.push(format!("  Agent     http://{}  (/healthz, /metrics, /status)", config.agent.listen));

    lines.push(format!("  Archive   {}", config.archive.url));
    match &config.milvus {
        Some(milvus) => {
            let server = milvus.bucket.endpoint.as_ref().map(|endpoint| format!(" at {endpoint}")).unwrap_or_default();
            lines
                .push(format!("            the store's keys, and Milvus's objects from {}{server}", milvus.bucket.url));
            let folder = bucket::folder_with_keys(&milvus.bucket);
            lines.extend(folder.map(|folder| format!("            the bucket's credentials: in {}", folder.display())));
        }
        None => lines.push("            keys only; --milvus-bucket ADDRESS adds Milvus's objects".into()),
    }
    lines.join("\n") + "\n"
}

/// The flag that `eyrie ctl` needs for this port, if any.
fn endpoint(port: u16) -> String {
    if port == 2379 { String::new() } else { format!(" --endpoints=127.0.0.1:{port}") }
}

/// The error in the last log line that has one.
fn last_error(log_file: &Path) -> String {
    let text = std::fs::read_to_string(log_file).unwrap_or_default();
    let error = text.lines().rev().find_map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        // The server's message has the flag of `eyrie serve`.
        Some(line.get("error")?.as_str()?.replace("--data-dir", "--data"))
    });
    error.unwrap_or_else(|| "The store failed to start.".into())
}
