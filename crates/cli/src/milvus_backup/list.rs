//! `list`, `get`, `delete`.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_milvus_logical::Error;
use eyrie_milvus_logical::store::{Listed, State, Store};
use eyrie_text::{byte_size, plural};
use serde_json::json;

use super::{Context, DONE, Delete};
use crate::output::out;
use crate::progress::{Output, json};

/// Maximum number of names that `delete --dry-run` prints; the rest is counted.
const SHOWN: usize = 20;

/// Parses a backup name.
pub(super) fn name(typed: &str) -> Result<BackupName, Error> {
    BackupName::parse(typed).map_err(|why| Error::invalid(why).advise("correct -n"))
}

pub(super) async fn list(context: &Context) -> Result<i32, Error> {
    let store = Store::open(&context.settings)?;
    let listed = store.list().await?;
    match context.output {
        Output::Json => listed.iter().for_each(|one| json(&machine(one))),
        Output::Text => {
            let own = if listed.is_empty() { format!("No backups in {}.\n", store.bucket()) } else { page(&listed) };
            eprint!("{own}");
            out(&super::scripts::list_names(&listed));
        }
    }
    Ok(DONE)
}

/// Formats a backup as JSON.
pub(crate) fn machine(one: &Listed) -> serde_json::Value {
    let info = one.info.clone().unwrap_or_default();
    let missing = match &one.state {
        State::Partial(missing) => missing.clone(),
        _ => Vec::new(),
    };
    json!({
        "id": info.id, "name": one.name.as_str(), "state": one.state.word(), "size": info.size,
        "milvus_version": info.milvus_version, "backup_timestamp": info.backup_timestamp, "missing": missing, "format": info.format,
        "sealed": one.is_sealed(), "unfinished_restores": one.restores.iter().map(|restore| &restore.target).collect::<Vec<_>>(),
    })
}

/// Formats all backups as a table.
pub(crate) fn page(listed: &[Listed]) -> String {
    let width = listed.iter().map(|one| one.name.as_str().len()).max().unwrap_or_default();
    let mut page = String::new();
    for one in listed {
        let size = one.info.as_ref().map_or("-".into(), |info| byte_size(info.size));
        let version = one.info.as_ref().map(|info| info.milvus_version.clone()).unwrap_or_default();
        let more = match &one.state {
            State::Whole => String::new(),
            State::Partial(missing) => format!("  MISSING {}", missing.join(", ")),
            State::Running(writer) => format!("  in progress by {writer}"),
            State::Incomplete => {
                format!("  unfinished: continue with `create -n {}`, or remove the backup with `delete`", one.name)
            }
            State::Damaged(why) => format!("  {why}"),
        };
        let sealed = if one.is_sealed() { "  encrypted" } else { "" };
        page +=
            &format!("{:width$}  {:10}  {size:>12}  {version}{sealed}{more}\n", one.name.as_str(), one.state.word());
        for restore in &one.restores {
            page += &match (&restore.worker, restore.rows.is_some()) {
                (Some(writer), _) => format!("  restore to {} in progress by {writer}\n", restore.target),
                (None, true) => {
                    format!(
                        "  restored to {} in {}, but other collections of that run were not restored\n",
                        restore.target, restore.milvus
                    )
                }
                (None, false) => format!(
                    "  a restore to {} in {} is unfinished: run the same restore again to continue\n",
                    restore.target, restore.milvus
                ),
            };
        }
    }
    page
}

pub(super) async fn get(context: &Context, typed: &str) -> Result<i32, Error> {
    let store = Store::open(&context.settings)?;
    let name = name(typed)?;
    let mut backup = store.read(&name).await?;
    // As in the short format of milvus-backup, omits the individual segments, of which there may be thousands.
    for collection in &mut backup.info.collection_backups {
        collection.l0_segments.clear();
        collection.partition_backups.iter_mut().for_each(|partition| partition.segment_backups.clear());
    }
    let text = match context.output {
        Output::Text => {
            let mut brief = json!(backup.info);
            brief["progress"] = backup.info.progress.into();
            brief["meta_size"] = store.measure_metadata(&name).await?.into();
            serde_json::to_string_pretty(&brief)
        }
        Output::Json => serde_json::to_string(&backup.info),
    };
    out(&format!("{}\n", text.unwrap_or_default()));
    Ok(DONE)
}

pub(super) async fn delete(context: &Context, delete: &Delete) -> Result<i32, Error> {
    let name = name(&delete.one.name)?;
    let store = Store::open(&context.settings)?;
    let keys = store.plan_delete(&name).await?;
    if delete.dry_run {
        let mut page: String = keys.iter().take(SHOWN).map(|key| format!("would delete {key}\n")).collect();
        if keys.len() > SHOWN {
            page += &format!("... and {} more\n", keys.len() - SHOWN);
        }
        context.output.print(&json!({ "event": "plan", "name": name.as_str(), "objects": keys }), &page);
        return Ok(DONE);
    }

    store.delete(&keys, &context.progress("delete")).await?;
    let event = json!({ "event": "deleted", "name": name.as_str(), "objects": keys.len() });
    let text = format!("{name} deleted: {}\n", plural(keys.len() as u64, "object"));
    context.print_result(&event, &text, "delete backup done\n");
    Ok(DONE)
}
