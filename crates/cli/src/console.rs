//! `eyrie console`: the web console by itself; and its start beside an agent.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Parser;
use eyrie_agent::{AgentHandle, Monitor};
use eyrie_archive::Result;
use eyrie_archive::config::Config;
use eyrie_console::{Console, Setup};
use eyrie_object_storage::bucket::SecretSource;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::backup::{OrExit, Output};
use crate::{Exit, output};

/// Serve the web console for an archive and its source, without an agent
///
/// The console changes nothing unless an administrator starts an action. `eyrie up` and `eyrie agent` serve the same
/// console, and also show their jobs there. See docs/console.md.
#[derive(Parser)]
#[command(name = "eyrie console", disable_version_flag = true)]
pub(super) struct Arguments {
    /// Configuration file [default: $EYRIE_CONFIG, or the file that `backup init` wrote]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address to listen on [default: console.listen, or 127.0.0.1:9280]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// File with the private key, if the archive is encrypted
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

/// Runs until Ctrl-C; returns the exit code.
pub(crate) fn run(args: Vec<OsString>) -> Exit {
    let arguments: Arguments = crate::arguments::parse("eyrie console", args)?;
    // there is nothing to finish
    for signal in [SIGINT, SIGTERM] {
        let _ = signal_hook::flag::register_conditional_shutdown(signal, 0, std::sync::Arc::new(true.into()));
    }
    let started = crate::config::named_or_found(arguments.config.as_ref()).and_then(|file| {
        let mut config = crate::config::read(&file)?;
        config.console.listen = arguments.listen.or(config.console.listen);
        config.console.identity = arguments.identity.map(SecretSource::File).or(config.console.identity);
        start(&config, &file, None)
    });
    output::line(&announcement(&started.or_refuse(Output::Text)?));
    loop {
        std::thread::park();
    }
}

/// Starts a console, which runs until the process ends.
pub(crate) fn start(config: &Config, file: &Path, agent: Option<AgentHandle>) -> Result<Console> {
    let program = std::env::args_os().next().map_or("eyrie".into(), |name| name.to_string_lossy().into_owned());
    let inspector = eyrie_console::inspector(config.clone());
    let monitor = match &agent {
        Some(agent) => agent.monitor.clone(),
        None => Monitor::without_agent(config, file, eyrie_agent::doctor::source_check(config.clone()))?,
    };
    Console::start(Setup { config: config.clone(), config_file: file.to_owned(), program, agent, monitor, inspector })
}

/// Says where the console and its token are.
pub(crate) fn announcement(console: &Console) -> String {
    let token = console.token_file.as_ref().map(|file| format!(" (admin token: in {})", file.display()));
    format!("The console is at {}{}", console.url, token.unwrap_or_default())
}
