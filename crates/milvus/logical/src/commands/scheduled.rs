//! Scheduled logical backups with timestamps in their names, and retention.
//!
//! The backups to delete are determined first, from names and times only: see `expired`.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_basics::{Period, UnixMillis};
use eyrie_milvus_formats::logical::{BackupName, Filter, LogicalSection};
use eyrie_object_storage::progress::Reporter;

use super::create::{self, Format};
use crate::clients::Clients;
use crate::config::{ConfigSources, Settings, read};
use crate::repository::store::{State, Store};
use crate::{Error, ErrorKind, Result};

/// Reads the configuration file of the section; returns the settings and warnings for the user.
///
/// # Errors
/// The file can't be read or is invalid.
pub fn read_settings(section: &LogicalSection) -> Result<(Settings, Vec<String>)> {
    let wrong =
        |error: Error| Error::new(ErrorKind::Request, error.what()).advise("correct `logical.config`").caused_by(error);
    let sources = ConfigSources::load(Some(&section.config), "", Vec::new());
    let read = sources.and_then(|sources| read(&sources)).map_err(wrong)?;
    Ok((read.settings, read.warnings))
}

/// Result of a scheduled run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduledRun {
    /// The new backup.
    pub name: BackupName,
    /// Collections that are not in it.
    pub failed: Vec<String>,
    /// Deleted backups.
    pub deleted: Vec<BackupName>,
    /// Why old backups could not be deleted.
    pub kept_for: Option<String>,
}

/// Takes a backup, then deletes expired ones.
///
/// # Errors
/// No backup was taken.
#[boxed(?Send)]
pub async fn run(section: &LogicalSection, reporter: &Reporter) -> Result<ScheduledRun> {
    let (settings, warnings) = read_settings(section)?;
    warnings.into_iter().for_each(|warning| reporter.warn(warning));
    let clients = Clients::open(&settings).await?;
    let now = UnixMillis::now();
    // If existing backups can't be read, take a full backup.
    let known = backups(&clients.store, section).await.unwrap_or_default();
    let whole = known.iter().filter(|one| one.counts && one.holders.is_empty()).map(|one| one.made_ms).max();
    let fresh = whole.is_some_and(|made| now.unsigned().saturating_sub(made) < section.whole_every.millis());
    let options = create::Options {
        // Incremental backups require binlogs.
        format: if section.incremental { Format::Binlog } else { Format::Auto },
        name: Some(section.name_at(now).map_err(|why| Error::invalid(why).advise("correct `logical.prefix`"))?),
        filter: Filter::parse(&section.filter)
            .map_err(|error| Error::invalid(error).advise("correct `logical.filter`"))?,
        rbac: section.rbac,
        incremental: section.incremental && fresh,
        recipients: settings.recipients()?,
        ..create::Options::default()
    };
    let created = create::create(&clients, &settings, &options, reporter).await?;
    let failed = created.failed.iter().map(|one| format!("{}.{}: {}", one.database, one.name, one.why)).collect();
    let mut ran = ScheduledRun { name: created.name, failed, deleted: Vec::new(), kept_for: None };
    // A failed deletion is not an error: it must not cause another backup.
    if let Err(failure) = delete_old(&clients.store, section, &mut ran.deleted, reporter).await {
        ran.kept_for = Some(failure.line());
    }
    Ok(ran)
}

async fn delete_old(
    store: &Store,
    section: &LogicalSection,
    deleted: &mut Vec<BackupName>,
    reporter: &Reporter,
) -> Result<()> {
    let known = backups(store, section).await?;
    for name in expired(&known, section.keep_last, section.keep, UnixMillis::now()) {
        store.remove(&name, reporter).await?;
        deleted.push(name);
    }
    Ok(())
}

/// Properties of a backup that retention depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Known {
    name: BackupName,
    made_ms: u64,
    /// Whether the backup is complete.
    counts: bool,
    /// Whether collections are missing.
    partial: bool,
    /// Backups that hold some of its rows.
    holders: BTreeSet<BackupName>,
    /// Whether the schedule created it.
    own: bool,
}

async fn backups(store: &Store, section: &LogicalSection) -> Result<Vec<Known>> {
    let mut known = Vec::new();
    for one in store.list().await? {
        // An unreadable manifest may reference other backups: then delete nothing.
        let manifest = store.manifest(&one.name).await?;
        let holders = manifest.iter().flat_map(|manifest| manifest.holders());
        known.push(Known {
            made_ms: manifest.as_ref().map_or(0, |manifest| manifest.finished_at_ms),
            counts: one.state.is_finished(),
            partial: matches!(one.state, State::Partial(_)),
            holders: holders.filter_map(|name| BackupName::parse(name).ok()).collect(),
            own: section.is_own(&one.name),
            name: one.name,
        });
    }
    Ok(known)
}

/// The backups to delete, newest first: created by the schedule, complete, older than `keep`, not among the newest
/// `keep_last` without missing collections, and not referenced by a backup that stays. Incomplete backups are left to
/// the user.
fn expired(known: &[Known], keep_last: usize, keep: Period, now: UnixMillis) -> Vec<BackupName> {
    let mut own: Vec<&Known> = known.iter().filter(|one| one.own && one.counts).collect();
    own.sort_by_key(|one| std::cmp::Reverse(one.made_ms));
    let mut last: BTreeSet<&BackupName> =
        own.iter().filter(|one| !one.partial).take(keep_last.max(1)).map(|one| &one.name).collect();
    // If all have missing collections, keep the newest ones.
    if last.is_empty() {
        last = own.iter().take(keep_last.max(1)).map(|one| &one.name).collect();
    }
    let young = |one: &Known| now.unsigned().saturating_sub(one.made_ms) < keep.millis();
    let mut stays: BTreeSet<&BackupName> = known
        .iter()
        .filter(|one| !one.own || !one.counts || young(one) || last.contains(&one.name))
        .map(|one| &one.name)
        .collect();
    // Keep backups that others reference; repeat, since those may reference more.
    loop {
        let needed: BTreeSet<&BackupName> =
            known.iter().filter(|one| stays.contains(&one.name)).flat_map(|one| &one.holders).collect();
        let before = stays.len();
        stays.extend(needed);
        if stays.len() == before {
            break;
        }
    }
    own.into_iter().filter(|one| !stays.contains(&one.name)).map(|one| one.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;

    fn one(day: u64, change: impl FnOnce(&mut Known)) -> Known {
        let name = BackupName::parse(&format!("regular_2026{day:04}_000000")).unwrap();
        let counts = true;
        let own = true;
        let mut one = Known { name, made_ms: day * DAY, counts, partial: false, holders: BTreeSet::new(), own };
        change(&mut one);
        one
    }

    fn days(known: &[Known], keep_last: usize, keep: u64, now: u64) -> Vec<u64> {
        let expired = expired(known, keep_last, Period::days(keep), UnixMillis::from_unsigned(now * DAY));
        let day = |name: &BackupName| known.iter().find(|one| one.name == *name).unwrap().made_ms / DAY;
        expired.iter().map(day).collect()
    }

    #[test]
    fn newest_recent_referenced_and_foreign_backups_are_kept() {
        let all: Vec<Known> = (1..=10).map(|day| one(day, |_| {})).collect();
        assert_eq!(days(&all, 3, 2, 11), [7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(days(&all, 1, 5, 11), [6, 5, 4, 3, 2, 1], "made five days ago to the moment is not younger");
        assert_eq!(days(&all, 2, 1, 1000), [8, 7, 6, 5, 4, 3, 2, 1], "however late it is, the newest stay");
        let mut strange = all.clone();
        strange[0].own = false;
        strange[1].counts = false;
        let third = strange[2].name.clone();
        let fourth = strange[3].name.clone();
        strange[9].holders.insert(fourth);
        strange[3].holders.insert(third);
        assert_eq!(days(&strange, 1, 1, 1000), [9, 8, 7, 6, 5], "what others hold is needed");
        let mut partial = all;
        partial[9].partial = true;
        assert_eq!(days(&partial, 1, 1, 1000), [10, 8, 7, 6, 5, 4, 3, 2, 1], "the newest that lacks nothing stays");
        partial.iter_mut().for_each(|one| one.partial = true);
        assert_eq!(days(&partial, 1, 1, 1000).len(), 9, "one of those that lack something is better than none");
    }

    #[test]
    fn only_names_of_the_schedule_are_its_own() {
        let text = "{config: backup.yaml, prefix: nightly, keep: 2d}";
        let section: LogicalSection = yaml_serde::from_str(text).unwrap();
        section.check().unwrap();
        let own = |name: &str| section.is_own(&BackupName::parse(name).unwrap());
        let name = section.name_at(UnixMillis(1_795_305_600_000)).unwrap();
        assert!(section.is_own(&name), "{name}");
        for other in ["nightly", "nightly_", "nightly_before_upgrade", "nightly_20261122", "other_20261122_010203"] {
            assert!(!own(other), "{other}");
        }
        assert!(own("nightly_20261122_010203"));
        let none = LogicalSection { keep_last: 0, ..section.clone() };
        assert!(none.check().unwrap_err().contains("keep-last"));
        assert!(LogicalSection { prefix: "1x".into(), ..section }.check().unwrap_err().contains("prefix"));
    }
}
