//! Starts a Milvus on the opened point in time of a drill, and searches every collection.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use eyrie_api::listener::Listener;
use eyrie_milvus::Description;
use eyrie_milvus::catalog::CollectionState;
use eyrie_milvus::description::CollectionDescription;
use eyrie_milvus::ids::CollectionId;
use eyrie_milvus::logical::CollectionName;
use eyrie_milvus::wal::Replayed;
use eyrie_milvus_backup::Milvus;
use eyrie_milvus_backup::client::search::{self, Searched};
use eyrie_object_storage::bucket::Secret;
use eyrie_restore::open::{Access, Addresses, Opened};
use eyrie_restore::whole::ReplayedCollection;
use eyrie_text::plural;
use serde::Serialize;

use super::store::{Group, Store};
use super::{Drill, millis};
use crate::error::AgentError;
use crate::limits::DRILL_MILVUS_POLL;

/// How a drill starts Milvus.
#[derive(Debug, Clone)]
pub struct MilvusCommand {
    /// Runs Milvus in the foreground; passed to `sh -c`, with Milvus's settings in its environment.
    pub command: String,
    /// User and password, if that Milvus requires them.
    pub login: Option<(String, Secret)>,
}

/// What the Milvus of a drill answered.
#[derive(Debug, Clone, Default, Serialize)]
pub struct MilvusReport {
    /// Milliseconds from the start of the drill until it listed its collections.
    pub answered_ms: Option<u64>,
    /// The collections that were checked.
    pub collections: Vec<Searched>,
}

/// A Milvus that was started.
pub(super) struct RunningMilvus {
    pub(super) process: Group,
    pub(super) address: SocketAddr,
    /// Its environment, for the user's command.
    pub(super) variables: Vec<(String, String)>,
}

impl Drill<'_> {
    /// Starts Milvus. It can work once the returned listener is served with the returned keys.
    pub(super) async fn start_milvus(
        &self,
        command: &MilvusCommand,
        opened: &Opened,
        store: &Store,
    ) -> Result<(RunningMilvus, Listener, Access), AgentError> {
        let failed = |cause: std::io::Error| AgentError::other(cause).context("cannot start the --milvus command");
        let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), None).await.map_err(AgentError::other)?;
        let secret_key = opened.state().secret_key.clone();
        let access = Access { bucket: "drill".into(), access_key: "drill".into(), secret_key };
        let at = Addresses { etcd: store.address, s3: listener.address(), certificate: None };
        let no_milvus = || AgentError::Mismatch("this point in time has no Milvus whose objects are archived".into());
        let mut settings = opened.milvus_settings(&at, &access).ok_or_else(no_milvus)?;
        let port = settings.use_free_ports(true).map_err(failed)?;
        opened.write_settings(&settings)?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let variables = vec![
            ("EYRIE_MILVUS".to_owned(), address.to_string()),
            ("EYRIE_OPENED".to_owned(), opened.path().display().to_string()),
        ];
        let all: Vec<_> = settings.variables().chain(variables.clone()).collect();
        let process = Group::start("milvus", &command.command, &all, self.scratch).map_err(failed)?;
        Ok((RunningMilvus { process, address, variables }, listener, access))
    }

    /// Loads, counts and searches the collections that the metadata has, one at a time.
    pub(super) async fn search_all(
        &self,
        command: &MilvusCommand,
        running: &mut RunningMilvus,
        (expected, replayed, counts): (&Description, &[ReplayedCollection], &BTreeMap<CollectionId, u64>),
        report: &mut MilvusReport,
    ) -> Result<(), AgentError> {
        let (address, limit) = (running.address, self.request.command_limit);
        let connect = async || search::connect(address, command.login.clone()).await.map_err(AgentError::Milvus);
        let milvus = running.retry(limit, connect).await.map_err(|why| why.context("Milvus does not respond"))?;
        report.answered_ms = Some(millis(self.began.elapsed()));
        for database in &expected.databases {
            let exists = |one: &&CollectionDescription| one.state == CollectionState::Created && !one.name.is_empty();
            for collection in database.collections.iter().filter(exists) {
                let name = CollectionName { database: database.name.clone(), name: collection.name.clone() };
                self.reporter.step(format!("searching {name}"));
                let rows =
                    replayed.iter().find(|one| one.id == collection.id).map(|one| one.rows.clone()).unwrap_or_default();
                let live = counts.get(&collection.id).copied();
                let searched =
                    running.retry(limit, async || check(&milvus, &name, collection, &rows, live).await).await;
                report.collections.push(searched.map_err(|why| why.context(format!("collection {name}")))?);
                if !collection.loaded {
                    // only to free memory for the next one
                    let _ = search::release(&milvus, &name).await;
                }
            }
        }
        Ok(())
    }
}

impl RunningMilvus {
    /// Repeats an attempt until it succeeds, Milvus ends, or the time is over. A Milvus that is still loading answers
    /// with errors or with a part of the rows.
    async fn retry<T>(
        &mut self,
        limit: Duration,
        attempt: impl AsyncFn() -> Result<T, AgentError>,
    ) -> Result<T, AgentError> {
        let (began, mut last) = (Instant::now(), "no response".to_owned());
        while let Some(left) = limit.checked_sub(began.elapsed()) {
            match tokio::time::timeout(left, attempt()).await {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(why)) => last = why.to_string(),
                Err(_) => break,
            }
            if let Some(status) = self.process.ended() {
                let output = self.process.last_lines();
                let why = format!("the --milvus command must keep running, but it ended with {status}:\n{output}");
                return Err(AgentError::Unfinished(why));
            }
            tokio::time::sleep(DRILL_MILVUS_POLL).await;
        }
        let why = format!(
            "{last} (timed out after {} s; see --command-limit):\n{}",
            limit.as_secs(),
            self.process.last_lines()
        );
        Err(AgentError::Unfinished(why))
    }
}

/// Compares a collection with its metadata, with the messages that Milvus replays, and with the number of its `live`
/// rows in the archive, if that is known.
async fn check(
    milvus: &Milvus,
    name: &CollectionName,
    expected: &CollectionDescription,
    replayed: &Replayed,
    live: Option<u64>,
) -> Result<Searched, AgentError> {
    let searched = search::load_and_search(milvus, name).await?;
    let rows = searched.rows;
    let possible =
        possible_rows((expected.rows.unsigned_abs(), expected.deletes.unsigned_abs()), replayed, live, &searched);
    if !possible.contains(&rows) {
        let source = if replayed.inserts > 0 { "metadata and the row log have" } else { "metadata has" };
        let (least, most) = possible.into_inner();
        let has = if least == most { most.to_string() } else { format!("{least} to {most}") };
        return Err(AgentError::Mismatch(format!("Milvus counts {}, but the {source} {has}", plural(rows, "row"))));
    }
    if rows > 0 && searched.results == Some(0) {
        return Err(AgentError::Mismatch(format!("a search in {} returned no result", plural(rows, "row"))));
    }
    if searched.loaded {
        compare_keys(milvus, name, replayed, searched.rows_expire).await?;
    }
    Ok(searched)
}

/// The counts that a sound collection can have, given the rows and deletes in its binlogs.
fn possible_rows(
    (stored, stored_deletes): (u64, u64),
    replayed: &Replayed,
    live: Option<u64>,
    searched: &Searched,
) -> RangeInclusive<u64> {
    let inserted = stored.saturating_add(replayed.inserts);
    let deletes = stored_deletes.saturating_add(replayed.deletes);
    let (least, most) = match live {
        Some(live) if searched.loaded => (live, live),
        // without queries, only binlogs are counted, and deletes only after a compaction
        _ if !searched.loaded => (stored.saturating_sub(deletes), inserted),
        _ => (inserted.saturating_sub(deletes), inserted),
    };
    if searched.rows_expire { 0..=most } else { least..=most }
}

/// Checks a sample of the primary keys whose last message is an insert, and of those whose last one is a delete.
pub(crate) async fn compare_keys(
    milvus: &Milvus,
    name: &CollectionName,
    replayed: &Replayed,
    rows_expire: bool,
) -> Result<(), AgentError> {
    let count = async |expression| search::count_matching(milvus, name, expression).await;
    if let Some((expression, keys)) = replayed.sample.present().filter(|_| !rows_expire) {
        let found = count(expression).await?;
        if found < keys {
            return Err(AgentError::Mismatch(format!(
                "Milvus has only {found} of {keys} sampled rows that were inserted according to the row log"
            )));
        }
    }
    if let Some((expression, keys)) = replayed.sample.absent() {
        let found = count(expression).await?;
        if found > 0 {
            return Err(AgentError::Mismatch(format!(
                "Milvus still has {found} of {keys} sampled rows that were deleted according to the row log"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loaded_collection_may_neither_lack_a_row_nor_ignore_a_delete() {
        let searched =
            Searched { collection: "birds".into(), rows: 0, loaded: true, results: None, rows_expire: false };
        let replayed = Replayed { inserts: 100, deletes: 1, ..Replayed::default() };

        assert_eq!(possible_rows((1000, 9), &replayed, Some(1092), &searched), 1092..=1092);
        assert_eq!(possible_rows((1000, 9), &replayed, None, &searched), 1090..=1100);
    }
}
