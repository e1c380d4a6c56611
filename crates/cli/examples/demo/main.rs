//! The demo that `scripts/demo` builds and starts. It runs the program `eyrie` as a user would, and calls none of its code.

mod milvus;
mod processes;
mod store_story;
mod story;
mod terminal;

use std::fs::File;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

use self::milvus::Milvus;
use self::terminal::Terminal;

/// The exit code of a shell after Ctrl-C.
const INTERRUPTED: u8 = 130;

/// Show how Eyrie restores a Milvus
#[derive(Parser)]
#[command(name = "./scripts/demo")]
struct Options {
    /// The folder with bin/milvus, lib and configs
    #[arg(long, value_name = "DIR", required_unless_present_any = ["no_milvus", "clean_up"])]
    milvus: Option<PathBuf>,
    /// Why there is no Milvus
    #[arg(long, value_name = "REASON", conflicts_with = "milvus")]
    no_milvus: Option<String>,
    /// Fail if Milvus cannot run, instead of showing the store alone
    #[arg(long)]
    require_milvus: bool,
    /// Wait for the end of the demo that has this folder, and clean up after it
    #[arg(long, hide = true, value_name = "DIR")]
    clean_up: Option<PathBuf>,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let result = match &options.clean_up {
        Some(folder) => processes::clean_up_at_end_of_input(folder),
        None => run(options),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<terminal::Interrupted>() => ExitCode::from(INTERRUPTED),
        Err(error) => {
            eprintln!("\nThe demo FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: Options) -> Result<()> {
    let milvus = match options.milvus {
        Some(home) => Milvus::find(&home),
        None => Err(anyhow::Error::msg(options.no_milvus.unwrap_or_default())),
    };
    let milvus = match milvus {
        Ok(milvus) => Some(milvus),
        Err(reason) if options.require_milvus => return Err(reason.context("Milvus cannot run here")),
        Err(reason) => {
            println!("Milvus cannot run here: {reason:#}");
            println!("So this demo shows only a loss and a restore of Eyrie's store, the replacement for etcd.\n");
            None
        }
    };

    let turn = wait_for_other_demos()?;
    let mut terminal = Terminal::open()?;
    let shown = match &milvus {
        Some(milvus) => story::show(&mut terminal, milvus),
        None => store_story::show(&mut terminal),
    };
    drop(turn);
    shown.map_err(|error| terminal.keep_logs_of(error))?;

    if std::io::stdout().is_terminal() {
        terminal.run_until_interrupted().map_err(|error| terminal.keep_logs_of(error))?;
    }
    Ok(())
}

/// The servers of a demo give up their ports when they are killed, and a second demo could take those ports.
fn wait_for_other_demos() -> Result<File> {
    let program = File::open(std::env::current_exe()?)?;
    if program.try_lock().is_err() {
        println!("Waiting until another demo has restored its data.");
        program.lock()?;
    }
    Ok(program)
}
