//! `eyrie serve`, also called as `etcd`: runs a member with etcd's configuration.

mod archive;
mod auth;
mod discover;
mod feature_gates;
mod file;
mod flag_values;
pub(crate) mod flags;
mod help;
mod image;
mod settings;
mod tls;
mod values;

#[cfg(test)]
mod tests;

use std::ffi::OsString;

use eyrie_server::log;

use self::flag_values::{Note, Stop};
use crate::{Exit, output, run, version};

/// Runs a member until a signal stops it; returns the exit code.
pub(crate) fn run(program: &str, args: Vec<OsString>) -> Exit {
    let end = |stop: Stop| end(program, stop);
    let args: Vec<String> = args.into_iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let variables: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .collect();
    let mut given = flag_values::read(&args, &variables, |path| Ok(eyrie_text::read(path)?)).map_err(end)?;
    log::init(&settings::log_config(&given)).map_err(Stop::verify).map_err(end)?;
    let is_default_dir = given.get("data-dir").is_none_or(str::is_empty);
    image::apply(&mut given, &variables).map_err(end)?;
    let mut config = settings::config(&given).map_err(end)?;
    config.ignores_disaster_recovery = image::asks_for_snapshots(&variables);

    for note in &given.notes {
        log_note(note);
    }
    let from_file = given.notes.iter().any(|note| matches!(note, Note::FileOnly(_)));
    let used =
        |name: &str, value: &str| !from_file && !value.is_empty() && flags::all().any(|flag| flag.variable() == name);
    for (name, value) in variables.iter().filter(|(name, value)| used(name, value)) {
        log::info!("recognized and used environment variable", "variable-name" = name, "variable-value" = value);
    }
    log::info!(
        "Running: ",
        "args" = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect::<Vec<_>>()
    );
    if is_default_dir {
        log::warn!("'data-dir' was empty; using default", "data-dir" = config.data_dir);
    }
    let has_unit = given.get("auto-compaction-retention").is_some_and(|text| text.contains(char::is_alphabetic));
    if has_unit && given.get("auto-compaction-mode") == Some("revision") {
        log::warn!(
            "history is never compacted: as in etcd, --auto-compaction-mode=revision needs a number of revisions. For a \
             duration, set --auto-compaction-mode=periodic"
        );
    }
    if config.max_learners == 0 {
        log::warn!("with --max-learners=0, a damaged member cannot be rebuilt automatically");
    } else if settings::number(&given, "max-learners", 0) > config.max_learners {
        log::warn!("--max-learners is above the limit, and is lowered", "max-learners" = config.max_learners);
    }
    let backup_config = given.get("backup-config-file").filter(|file| !file.is_empty());
    if backup_config.is_some() && !config.auto_membership {
        log::warn!("--backup-config-file has no effect without --auto-membership");
    }
    run::until_signal(&config, backup_config.map(|file| archive::check_of(file.into())), |_| {})
}

fn end(program: &str, stop: Stop) -> i32 {
    match stop {
        Stop::Help => {
            output::out(&help::text(program));
            0
        }
        Stop::Version => {
            output::out(&version::text());
            0
        }
        Stop::Usage(message) => {
            eprintln!(
                "{message}\nUsage:\n\n  {program} [flags]\n    Start an etcd server.\n\n  {program} --help\n    Show all flags."
            );
            2
        }
        Stop::Verify(error) => {
            log::error!("failed to verify flags", "error" = error);
            1
        }
        Stop::Conflict(variable) => {
            log::fatal!(
                "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))",
                "environment-variable" = variable
            );
            1
        }
    }
}

fn log_note(note: &Note) {
    match note {
        Note::NoEffect(flag, why) => {
            log::info!("flag is accepted and has no effect", "flag" = format!("--{flag}"), "reason" = why);
        }
        Note::GateNoEffect(gate, why) => {
            log::info!("feature gate is accepted and has no effect", "feature-gate" = gate, "reason" = why);
        }
        Note::OverruledKey(key) => {
            log::warn!(
                "ignoring a key of the configuration file: the file's section of TLS settings overrides this key",
                "key" = key
            );
        }
        Note::UnknownKey(key) => {
            log::warn!("ignoring an unknown key of the configuration file", "key" = key);
        }
        // Log only the name: the value may be a secret of another program.
        Note::UnknownVariable(name) => log::warn!("unrecognized environment variable", "environment-variable" = name),
        Note::FileOnly(ignored) => {
            log::warn!(
                "ignoring flags and environment variables because a configuration file is given",
                "ignored" = ignored
            );
        }
    }
}
