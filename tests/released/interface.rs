//! What users of earlier releases depend on is still there: settings, exit codes, JSON fields, metrics, routes and
//! notifications. `tests/released/README.md` says how it is stored, and how a release adds its own.

use std::path::PathBuf;

use anyhow::{Context, Result};
use eyrie_tests::verdict::Verdict;

use self::observed::{Observations, agent, backup, milvus_backup, plain, settings, store, time_travel, upkeep};

#[path = "../src/interface/mod.rs"]
mod observed;

#[test]
fn etcds_commands_routes_and_metrics_are_those_of_earlier_releases() -> Verdict {
    Ok(store::observe()?.include_all_released()?)
}

#[test]
fn variables_and_settings_of_earlier_releases_are_accepted_and_have_their_effect() -> Verdict {
    Ok(settings::observe()?.include_all_released()?)
}

#[test]
fn backups_and_mirrors_answer_as_in_earlier_releases() -> Verdict {
    Ok(backup::observe()?.include_all_released()?)
}

#[test]
fn the_agent_shows_and_notifies_what_it_did_in_earlier_releases() -> Verdict {
    Ok(agent::observe()?.include_all_released()?)
}

#[test]
fn logical_backups_answer_as_in_earlier_releases() -> Verdict {
    Ok(milvus_backup::observe()?.include_all_released()?)
}

#[test]
fn plain_outputs_have_the_words_and_columns_of_earlier_releases() -> Verdict {
    Ok(plain::observe()?.include_all_released()?)
}

#[test]
fn history_and_console_answer_as_in_earlier_releases() -> Verdict {
    Ok(time_travel::observe()?.include_all_released()?)
}

#[test]
fn holds_replicas_keys_and_repairs_answer_as_in_earlier_releases() -> Verdict {
    Ok(upkeep::observe()?.include_all_released()?)
}

#[test]
#[ignore = "writes what a release has, whose program EYRIE_BIN names, to the folder EYRIE_WRITE"]
fn write_the_interface_of_a_release() -> Verdict {
    Ok(write()?)
}

fn write() -> Result<()> {
    let to = PathBuf::from(std::env::var_os("EYRIE_WRITE").context("EYRIE_WRITE names no folder")?);
    let only = std::env::var("EYRIE_AREA").unwrap_or_default();
    let areas: [(&str, fn() -> Result<Observations>); 8] = [
        ("store", store::observe),
        ("settings", settings::observe),
        ("backup", backup::observe),
        ("agent", agent::observe),
        ("milvus-backup", milvus_backup::observe),
        ("plain", plain::observe),
        ("time-travel", time_travel::observe),
        ("upkeep", upkeep::observe),
    ];
    for (_, observe) in areas.iter().filter(|(name, _)| only.is_empty() || only == *name) {
        observe()?.write(&to)?;
    }
    Ok(())
}
