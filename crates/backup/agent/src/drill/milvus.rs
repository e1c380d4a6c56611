//! Starts a Milvus on the opened point in time of a drill, and searches every collection.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use eyrie_api::listener::Listener;
use eyrie_milvus_client::Milvus;
use eyrie_milvus_client::search::{self, Searched};
use eyrie_milvus_formats::Description;
use eyrie_milvus_formats::catalog::CollectionState;
use eyrie_milvus_formats::description::CollectionDescription;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::row_bounds::GivenRows;
use eyrie_milvus_formats::wal::Replayed;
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
    /// The Milvus process's environment, for the user's command.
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
        let address = running.address;
        let limit = self.request.command_limit;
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
                let searched = searched.map_err(|why| why.context(format!("collection {name}")))?;
                searched.not_done.iter().for_each(|check| self.reporter.warn(format!("{name}: {check}")));
                report.collections.push(searched);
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
        let began = Instant::now();
        let mut last = "no response".to_owned();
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
    let mut searched = search::load_and_search(milvus, name).await?;
    let rows = searched.rows;
    // Without the live rows, an empty collection must not pass because one delete might have removed every row.
    let possible = GivenRows { live, ..count_given_rows(expected, replayed) }.estimate(searched.counting());
    if !possible.contains(&rows) {
        let source = if replayed.inserts > 0 { "metadata and the row log have" } else { "metadata has" };
        let (least, most) = possible.into_inner();
        let has = if least == most { most.to_string() } else { format!("{least} to {most}") };
        return Err(AgentError::Mismatch(format!("Milvus counts {}, but the {source} {has}", plural(rows, "row"))));
    }
    check_answers(milvus, name, replayed, &mut searched).await?;
    Ok(searched)
}

/// The rows in a collection's metadata, and in the messages that Milvus replays.
pub(crate) fn count_given_rows(collection: &CollectionDescription, replayed: &Replayed) -> GivenRows {
    GivenRows {
        stored: collection.rows.unsigned_abs(),
        replayed: replayed.inserts,
        deletes: collection.deletes.unsigned_abs().saturating_add(replayed.deletes),
        live: None,
    }
}

/// Checks the result of the search, and looks up a sample of the keys in the replayed messages.
pub(crate) async fn check_answers(
    milvus: &Milvus,
    name: &CollectionName,
    replayed: &Replayed,
    searched: &mut Searched,
) -> Result<(), AgentError> {
    // the statistics also count deleted rows, which no search finds
    if searched.loaded && searched.rows > 0 && searched.results == Some(0) {
        return Err(AgentError::Mismatch(format!("a search in {} returned no result", plural(searched.rows, "row"))));
    }
    if !searched.loaded {
        return Ok(());
    }

    let present = if searched.rows_expire { None } else { replayed.sample.present() };
    let mut count = async |expression| {
        let counted = search::count_matching(milvus, name, expression).await;
        search::unless_invalid("the lookup of replayed keys", counted, &mut searched.not_done)
    };
    if let Some((expression, keys)) = present
        && let Some(found) = count(expression).await?.filter(|found| *found < keys)
    {
        return Err(AgentError::Mismatch(format!(
            "Milvus has only {found} of {keys} sampled rows that were inserted according to the row log"
        )));
    }
    if let Some((expression, keys)) = replayed.sample.absent()
        && let Some(found @ 1..) = count(expression).await?
    {
        return Err(AgentError::Mismatch(format!(
            "Milvus still has {found} of {keys} sampled rows that were deleted according to the row log"
        )));
    }
    Ok(())
}
