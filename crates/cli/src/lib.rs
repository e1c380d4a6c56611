//! The `eyrie` binary. Called as `etcd`, `etcdctl`, `etcdutl` or `milvus-backup`, it acts as that program.
//!
//! It only has the command-line interface; the other crates do the work.

// First, so that its `eprintln!` applies to all other modules.
#[macro_use]
mod output;

mod agent;
mod arguments;
mod backup;
mod completion;
mod config;
mod console;
mod doctor;
mod local_store;
#[cfg(test)]
mod manual_tests;
mod memory;
mod milvus_backup;
mod mirror;
mod notify;
mod open_files;
mod progress;
mod proxy;
mod request_log;
mod run;
mod serve;
mod up;
mod utl;
mod version;

use std::ffi::OsString;
use std::path::Path;
use std::process::exit;

/// The result of a command or of a step. An error has been printed, and only its exit code is left.
type Exit<T = i32> = Result<T, i32>;

const HELP: &str = "\
Eyrie backs up a running Milvus continuously, and restores it to any second. It can also replace etcd.

Protect Milvus:
  eyrie init       start a continuous, encrypted backup, and test a restore
  eyrie status     show whether Milvus is protected, and what to do next
  eyrie history    show what happened to collections and rows, and when
  eyrie undo       undo the deletes and overwrites of a period, and keep later writes
  eyrie restore    restore a dropped collection, or an earlier state of a collection
  eyrie recover    find out what is lost (etcd, files or the whole machine), and restore Milvus

In place of etcd:
  eyrie serve      start a member with etcd's flags, ETCD_* variables or --config-file
  eyrie ctl        send requests to a member, as etcdctl does
  eyrie utl        work on the files of a stopped member, as etcdutl does
  eyrie up         try a local store with backup and console, without configuration

More:
  eyrie backup | agent | console | doctor | mirror | milvus-backup | completion | version

Add -h to any command for its main flags. Through a link named etcd, etcdctl, etcdutl or milvus-backup,
Eyrie acts as that program.
";

/// Runs the command that the process was started with, and exits.
pub fn main() -> ! {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_else(|| "eyrie".into());
    let program = program.to_string_lossy().into_owned();
    let args: Vec<OsString> = args.collect();
    let called = Path::new(&program).file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();

    let (Ok(code) | Err(code)) = match called.as_str() {
        "etcd" => match args.first().and_then(|word| proxy::COMMANDS.into_iter().find(|command| word == command)) {
            Some(command) => Err(proxy::refuse(command)),
            None => serve::run("etcd", args),
        },
        "etcdctl" => Ok(eyrie_ctl::run("etcdctl", args, utl::run)),
        "etcdutl" => Ok(utl::run(args)),
        "milvus-backup" => milvus_backup::run("milvus-backup", args),
        _ => eyrie(&program, args),
    };
    exit(code)
}

fn eyrie(program: &str, mut args: Vec<OsString>) -> Exit {
    let first = if args.is_empty() { OsString::from("help") } else { args.remove(0) };
    match first.to_string_lossy().as_ref() {
        "up" => up::run(program, args),
        "serve" => serve::run(&format!("{program} serve"), args),
        "ctl" => Ok(eyrie_ctl::run(&format!("{program} ctl"), args, utl::run)),
        "utl" => Ok(utl::run(args)),
        "backup" => backup::run("eyrie backup", args),
        command if is_main_command(command) => backup::run("eyrie", [vec![first.clone()], args].concat()),
        "milvus-backup" => milvus_backup::run(&format!("{program} milvus-backup"), args),
        "agent" => agent::run(args),
        "console" => console::run(args),
        "completion" => completion::run(args),
        "mirror" => mirror::run(program, args),
        "doctor" => doctor::run(args),
        command if proxy::COMMANDS.contains(&command) => Err(proxy::refuse(command)),
        "version" | "--version" | "-version" => {
            output::out(&version::text());
            Ok(0)
        }
        "help" | "--help" | "-help" | "-h" => {
            output::out(HELP);
            Ok(0)
        }
        other => {
            let all = completion::all_commands();
            let near = serve::flags::nearest_of(other, all.get_subcommands().map(clap::Command::get_name));
            let flag = other.split_once('=').map_or(other, |(flag, _)| flag);
            let is_of_serve = flag.starts_with('-') && serve::flags::find(flag.trim_start_matches('-')).is_some();
            let near = if is_of_serve { Some(format!("serve {flag} …")) } else { near.map(str::to_owned) };
            let hint = near.map(|near| format!(" Did you mean `{program} {near}`?")).unwrap_or_default();
            eprintln!("There is no command `{other}`.{hint}\n\n{HELP}");
            Err(2)
        }
    }
}

fn is_main_command(word: &str) -> bool {
    backup::list_main_commands().any(|name| name == word)
}
