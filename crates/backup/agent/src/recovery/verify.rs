//! Checks a Milvus that serves clients. Nothing is loaded or released.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::{Config, MilvusSection};
use eyrie_capture::flush::FlushClient;
use eyrie_catalog::assessment::Finding;
use eyrie_catalog::{Revision, TimelineId, UnixMillis};
use eyrie_milvus_client::Milvus;
use eyrie_milvus_client::search::{self, Searched};
use eyrie_milvus_formats::Description;
use eyrie_milvus_formats::catalog::CollectionState;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::row_bounds::{Counting, GivenRows};
use eyrie_milvus_formats::wal::Replayed;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{Digest, ReplayedCollection, RestorePlan};
use eyrie_text::command_name;
use futures::StreamExt;

use super::live::{LiveStore, connect, list_findings, read_catalog};
use super::worker::invalid;
use crate::assessment::describe;
use crate::drill::{check_answers, count_given_rows};
use crate::error::AgentError;
use crate::limits::{RECOVERY_CALL_LIMIT, RECOVERY_CHECKS_AT_ONCE, RECOVERY_FLUSH_LIMIT, RECOVERY_POLL};

/// A collection with the rows that it must have.
#[derive(Debug, Clone)]
pub(super) struct Expected {
    /// The collection's ID in Milvus.
    pub id: i64,
    pub name: CollectionName,
    /// What Milvus was given.
    pub given: GivenRows,
    /// Whether Milvus may have further deletes in its queue.
    pub(super) lacks_deletes: bool,
    is_loaded: bool,
    is_partly_loaded: bool,
    /// Whether a doubtful count is checked again, with the live rows in the archive. Only then may it pass for now.
    pub(super) has_second_check: bool,
    replayed: Replayed,
}

impl Expected {
    /// The collections after a restore.
    pub(super) fn of_plan(plan: &RestorePlan) -> Vec<Self> {
        let replayed = plan.rows.as_ref().map(|rows| &rows.collections[..]).unwrap_or_default();
        plan.milvus.iter().flat_map(|milvus| Self::all_of(milvus, replayed)).collect()
    }

    /// The collections of a Milvus after it has replayed these messages.
    pub(super) fn all_of(milvus: &Description, replayed: &[ReplayedCollection]) -> Vec<Self> {
        let replayed: BTreeMap<_, _> = replayed.iter().map(|one| (one.id, &one.rows)).collect();
        let mut all = Vec::new();
        for database in &milvus.databases {
            let existing =
                database.collections.iter().filter(|one| one.state == CollectionState::Created && !one.name.is_empty());
            for collection in existing {
                let replayed = replayed.get(&collection.id).copied().cloned().unwrap_or_default();
                all.push(Self {
                    id: collection.id.0,
                    name: CollectionName { database: database.name.clone(), name: collection.name.clone() },
                    given: count_given_rows(collection, &replayed),
                    lacks_deletes: false,
                    is_loaded: collection.loaded && !collection.is_partly_loaded,
                    is_partly_loaded: collection.is_partly_loaded,
                    has_second_check: false,
                    replayed,
                });
            }
        }
        all
    }

    /// More rows are no fault: clients write as soon as Milvus runs.
    async fn check(&self, milvus: &Milvus) -> Result<Searched, AgentError> {
        let mut searched = search::count_and_search(milvus, &self.name, self.is_loaded).await?;
        if self.is_partly_loaded {
            searched
                .not_done
                .push("the query and the search were not done, because only some partitions are loaded".into());
        }
        let least = self.count_least_rows(&searched);
        if searched.rows < least {
            return Err(describe_shortfall(searched.rows, least));
        }
        check_answers(milvus, &self.name, &self.replayed, &mut searched).await?;
        Ok(searched)
    }

    fn count_least_rows(&self, searched: &Searched) -> u64 {
        let counting = self.counting(searched);
        let possible = if self.has_second_check { self.given.bound(counting) } else { self.given.estimate(counting) };
        *possible.start()
    }

    /// Whether a count is right only if rows had the same key. Only the live rows in the archive can tell.
    pub(super) fn is_in_doubt(&self, searched: &Searched) -> bool {
        searched.rows < *self.given.estimate(self.counting(searched)).start()
    }

    fn counting(&self, searched: &Searched) -> Counting {
        let counting = searched.counting();
        Counting { may_lose_rows: counting.may_lose_rows || self.lacks_deletes && counting.is_query, ..counting }
    }
}

fn describe_shortfall(rows: u64, least: u64) -> AgentError {
    AgentError::Mismatch(format!(
        "Milvus counts {rows} rows, but it must have at least {least}, unless clients have deleted rows since its start"
    ))
}

/// Counts and searches each collection, until it passes, or none has passed for `limit`: Milvus may need hours to load
/// all of them. Each gets at least one attempt.
///
/// # Errors
/// Why Milvus does not respond.
#[boxed(?Send)]
pub(super) async fn check_collections(
    config: &Config,
    collections: &[Expected],
    limit: Duration,
    reporter: &Reporter,
) -> Result<Vec<Result<Searched, AgentError>>, AgentError> {
    let began = &Cell::new(Instant::now());
    let settings = require_section(config)?.connection().map_err(AgentError::Unreadable)?;
    let connect = async || match search::connect_ready(&settings).await {
        Err(error) if error.kind == eyrie_milvus_logical::ErrorKind::Denied => Ok(Err(AgentError::Rejected(format!(
            "the rows cannot be checked without valid Milvus credentials ({}). A restored Milvus has the passwords \
             of its point in time. Pass a user of that time to `{init} --milvus-user`, or set `milvus.user` and \
             `milvus.password` in the agent's eyrie.yaml",
            error.what(),
            init = command_name!("init")
        )))),
        connected => connected.map(Ok).map_err(|error| AgentError::Milvus(error).context("Milvus does not respond")),
    };
    let milvus = &retry(began, limit, connect).await??;

    let checks = collections.iter().map(|collection| async move {
        let shown = RefCell::new(String::new());
        let show = |why: &AgentError| {
            let why = why.to_string();
            if !limit.is_zero() && shown.replace(why.clone()) != why {
                reporter.info(format!("waiting for {}: {why}", collection.name));
            }
        };
        let result = retry(began, limit, async || collection.check(milvus).await.inspect_err(show)).await;
        if result.is_ok() && began.get().elapsed() < limit {
            began.set(Instant::now());
        }
        result
    });
    Ok(futures::stream::iter(checks).buffered(RECOVERY_CHECKS_AT_ONCE).collect::<Vec<_>>().await)
}

/// Waits until the store serves this revision or a later one.
///
/// # Errors
/// Why it does not.
#[boxed(?Send)]
pub(super) async fn await_store(config: &Config, revision: Revision, limit: Duration) -> Result<(), AgentError> {
    let read = async || {
        let source = connect(config).await.map_err(AgentError::Unreadable)?;
        source.pairs_now(b"eyrie/no-such-key", drop).await.map_err(AgentError::Unreadable)
    };
    let found = retry(&Cell::new(Instant::now()), limit, read).await?;
    if found.0 < revision.0 {
        let why = format!(
            "etcd is at revision {}, but the restored data begins at revision {revision}, so etcd uses other data",
            found.0
        );
        return Err(AgentError::Mismatch(why));
    }
    Ok(())
}

/// Checks that the store has begun at this revision with the keys of `digest`, and that no Milvus has run on it since.
///
/// # Errors
/// It has other keys, or cannot be read.
#[boxed(?Send)]
pub(super) async fn compare_store(
    config: &Config,
    root: &str,
    revision: Revision,
    digest: &str,
) -> eyrie_archive::Result<()> {
    let source = connect(config).await?;
    if Digest::read(&source, revision).await?.is_none_or(|served| served.blake3 != digest) {
        return Err(invalid("etcd has the keys of another snapshot"));
    }

    let prefix = format!("{}/", root.trim_end_matches('/'));
    let mut is_changed = false;
    source.pairs_now(prefix.as_bytes(), |pair| is_changed |= pair.mod_revision > revision.0).await?;
    if is_changed { Err(invalid("a Milvus has used this etcd since the restore")) } else { Ok(()) }
}

/// Waits until the current timeline can be restored at this revision or a later one; with `needs_rows`, also until its
/// row log is current, and the backup has compared Milvus with the receipt of its restore.
///
/// # Errors
/// Why it cannot.
#[boxed(?Send)]
pub(super) async fn await_backup(
    config: &Config,
    revision: Revision,
    needs_rows: bool,
    limit: Duration,
) -> Result<(), AgentError> {
    let check = async || {
        let catalog = read_catalog(config).await.map_err(AgentError::Unreadable)?;
        let protection = catalog.protection();
        if protection.restorable.as_ref().is_none_or(|point| point.revision < revision) {
            let why = format!("the archive has no complete point in time at revision {revision} or later");
            return Err(AgentError::Unfinished(why));
        }
        if !needs_rows {
            return Ok(());
        }
        let waiting = list_findings(config, &catalog).into_iter().find(Finding::is_waiting);
        let problem = protection.row_log_problem().or(waiting.as_ref().map(describe));
        problem.map_or(Ok(()), |why| Err(AgentError::Unfinished(why)))
    };
    retry(&Cell::new(Instant::now()), limit, check).await
}

/// Waits until the archive has the keys of a revision. Returns whether it does.
#[boxed(?Send)]
pub(super) async fn await_revision(config: &Config, revision: Revision, limit: Duration) -> bool {
    let check = async || {
        let newest = read_catalog(config).await.map_err(AgentError::Unreadable)?.current().newest_revision();
        if newest >= Some(revision) { Ok(()) } else { Err(AgentError::Unfinished(String::new())) }
    };
    retry(&Cell::new(Instant::now()), limit, check).await.is_ok()
}

/// Makes Milvus flush every collection, and waits until the archive has all earlier writes.
///
/// # Errors
/// Why it does not.
#[boxed(?Send)]
pub(super) async fn archive_rows(config: &Config, root: &str, limit: Duration) -> Result<(), AgentError> {
    let began = &Cell::new(Instant::now());
    let began_ms = UnixMillis::now();
    let section = require_section(config)?;
    let client = FlushClient::new(section);
    let limit = limit.min(RECOVERY_FLUSH_LIMIT);
    for collection in LiveStore::read(config, root).await.map_err(AgentError::Unreadable)?.write_states() {
        // Milvus limits the rate of flushes
        let flush = async || client.flush(&collection).await.map_err(|failure| AgentError::Rejected(failure.cause));
        retry(began, limit, flush)
            .await
            .map_err(|why| why.context(format!("{} cannot be flushed", collection.name)))?;
    }

    let check = async || {
        let until_ms = read_catalog(config).await.map_err(AgentError::Unreadable)?.protection().rows_until_ms;
        let unproven =
            || AgentError::Unfinished("Milvus's checkpoints do not show yet that the flush has finished".into());
        if until_ms >= Some(began_ms) { Ok(()) } else { Err(unproven()) }
    };
    retry(began, limit, check).await
}

/// Waits until the running backup of this timeline has all metadata up to a later time than this one; with
/// `needs_rows`, also all rows.
pub(super) async fn await_time(
    config: &Config,
    timeline: TimelineId,
    (time, needs_rows): (UnixMillis, bool),
    limit: Duration,
) -> Result<(), AgentError> {
    let check = async || {
        let catalog = read_catalog(config).await.map_err(AgentError::Unreadable)?;
        let protection = catalog.protection();
        let has_rows = !needs_rows || protection.replayed_until_ms() > Some(time);
        let has_passed = catalog.current().id == timeline && protection.metadata_until_ms > Some(time) && has_rows;
        if has_passed { Ok(()) } else { Err(AgentError::Unfinished(format!("the archive ends before {time}"))) }
    };
    retry(&Cell::new(Instant::now()), limit, check).await
}

fn require_section(config: &Config) -> Result<&MilvusSection, AgentError> {
    config.milvus.as_ref().ok_or_else(|| AgentError::Config("the agent's configuration has no section `milvus`".into()))
}

/// Tries until `limit` has passed since `began`, which may advance meanwhile.
async fn retry<T>(
    began: &Cell<Instant>,
    limit: Duration,
    attempt: impl AsyncFn() -> Result<T, AgentError>,
) -> Result<T, AgentError> {
    let silence = || AgentError::Unfinished(format!("no response within {} s", RECOVERY_CALL_LIMIT.as_secs()));
    loop {
        let result = tokio::time::timeout(RECOVERY_CALL_LIMIT, attempt()).await;
        match result.unwrap_or_else(|_| Err(silence())) {
            Err(_) if began.get().elapsed() < limit => tokio::time::sleep(RECOVERY_POLL).await,
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delete_lets_a_low_count_pass_only_until_its_second_check() {
        let mut expected = Expected {
            id: 1,
            name: CollectionName { database: "default".into(), name: "birds".into() },
            given: GivenRows { stored: 1000, replayed: 0, deletes: 1, live: None },
            lacks_deletes: false,
            is_loaded: true,
            is_partly_loaded: false,
            has_second_check: false,
            replayed: Replayed::default(),
        };
        let collection = "default.birds".into();
        let searched =
            Searched { collection, rows: 5, loaded: true, results: None, rows_expire: false, not_done: vec![] };
        assert_eq!(expected.count_least_rows(&searched), 999);

        expected.has_second_check = true;
        assert_eq!(expected.count_least_rows(&searched), 0);
        assert!(expected.is_in_doubt(&searched));
    }
}
