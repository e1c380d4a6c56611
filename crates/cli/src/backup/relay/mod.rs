//! In the folder of a Milvus in containers or pods, a command runs itself beside the agent: only there do the paths, host
//! names and secrets of `eyrie.yaml` exist.

mod plan;

use std::ffi::OsString;
use std::path::Path;

use eyrie_deployment::compose::Compose;
use eyrie_deployment::kubernetes::{CommandPod, Installation};
use eyrie_deployment::{Error, ErrorKind, Result};

use self::plan::RelayedCommand;
pub(super) use self::plan::{add_flags, find_verb};
use super::{FAILED, OrExit, Output, REFUSED, Stop};
use crate::Exit;
use crate::config::HOST_CONFIG;
use crate::run::PendingSignals;

/// Runs the command beside the agent, and ends with its exit code. Returns `Ok` if the command must run here instead.
pub(super) fn run_beside_agent(args: &[OsString]) -> Exit<()> {
    let words: Vec<&str> = args.iter().map_while(|word| word.to_str()).collect();
    let output = plan::find_output(&words);
    let command = if words.len() == args.len() { RelayedCommand::plan(&words) } else { None };
    let Some(command) = command else {
        return Ok(plan::check_local_flags(&words).or_refuse(output)?);
    };

    if let Some(installation) = command.named.clone() {
        let of_folder = Installation::of_folder(Path::new(".")).ok().flatten();
        if of_folder.as_ref() != Some(&installation) || Path::new(HOST_CONFIG).exists() {
            eprintln!("Add {} to any command that this output proposes.", installation.format_flags());
        }
        return Err(run_in_pod(&installation, command, output));
    }
    if crate::config::read_variable().is_some() {
        return Ok(());
    }
    if !command.names_local_config
        && let Some(installation) = find_installation().or_refuse(output)?
    {
        return Err(run_in_pod(&installation, command, output));
    }

    let find = || -> Result<_> {
        Compose::of_folder(Path::new("."))?.map_or(Ok(None), |project| project.prepare_command(&command.needs))
    };
    match find() {
        Ok(Some(container)) => {
            let run = |signals: PendingSignals| container.run(&command.words, &|| signals.take());
            Err(catch_signals().and_then(run).or_refuse(output)?)
        }
        Ok(None) => Ok(()),
        Err(error) => {
            eprintln!(
                "warning: this command runs on this machine, since it cannot run beside the agent: {}",
                error.what()
            );
            Ok(())
        }
    }
}

/// The Milvus in Kubernetes for which `init` ran in this folder, unless `EYRIE_CONFIG` names another Milvus.
///
/// # Errors
/// There are several, or their list cannot be read.
pub(super) fn find_installation() -> Result<Option<Installation>> {
    if crate::config::read_variable().is_some() {
        return Ok(None);
    }
    let found = Installation::of_folder(Path::new("."))?;
    if let Some(installation) = &found
        && Path::new(HOST_CONFIG).exists()
    {
        let cause =
            format!("this folder belongs to two Milvus installations: {installation}, and that of {HOST_CONFIG}");
        return Err(Error::new(ErrorKind::Unsupported, cause).advise(format!(
            "add `{}` or `--config {HOST_CONFIG}`. If you have moved to Kubernetes, move that file away",
            installation.format_flags()
        )));
    }
    Ok(found.inspect(|installation| eprintln!("Using the Milvus {installation}")))
}

/// Returns the exit code.
fn run_in_pod(installation: &Installation, command: RelayedCommand, output: Output) -> i32 {
    // Without a result, an answer is not known, and other commands are unfinished.
    let code_of_failure = if command.needs.asks_agent { REFUSED } else { FAILED };
    let open = || -> Result<_> {
        let signals = catch_signals()?;
        Ok((CommandPod::open(installation, command.needs, &|| signals.take())?, signals))
    };
    match open() {
        Err(error) => Stop::new(output, error.safe("The command has not begun"), REFUSED).into(),
        Ok((pod, signals)) => pod
            .run(&command.words, &|| signals.take())
            .unwrap_or_else(|error| Stop::new(output, error, code_of_failure).into()),
    }
}

fn catch_signals() -> Result<PendingSignals> {
    PendingSignals::start()
        .map_err(|error| Error::new(ErrorKind::Failed, format!("cannot install signal handlers: {error}")))
}
