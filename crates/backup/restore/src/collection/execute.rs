//! Executes a restore into a running Milvus, several collections at a time.

use std::sync::{Arc, Mutex, PoisonError};

use async_recursion::async_recursion as boxed;
use eyrie_archive::findings::Warning;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_milvus_logical as logical;
use eyrie_milvus_logical::restore::staged::{StagedCollection, StagedOutcome, StagedRestore};
use eyrie_object_storage as storage;
use eyrie_object_storage::progress::{Event, Reporter};
use futures::StreamExt;

use super::contents::Contents;
use super::copy::{advise_on_archive, copy_binlogs};
use super::prepare::PreparedCollections;
use super::{CollectionReport, RestoredCollection, list_points};
use crate::limits::COLLECTIONS_RESTORED_AT_ONCE;
use crate::render::Findings;

impl PreparedCollections {
    /// Executes the plan. Succeeds only if Milvus has counted the rows of every collection.
    ///
    /// # Errors
    /// The first failure, with what is left of it and which collections were restored nevertheless.
    #[boxed(?Send)]
    pub async fn run(self, reporter: &Reporter) -> Result<CollectionReport> {
        let points = list_points(&self.plan.collections);
        let report = self.archive.holding(&points, reporter, self.restore_all(reporter)).await;
        report.map_err(|error| self.renderer.complete(error))
    }

    async fn restore_all(&self, reporter: &Reporter) -> Result<CollectionReport> {
        let warnings = Arc::new(Mutex::new(self.plan.warnings.clone()));
        let names = self.jobs.iter().map(|(job, _)| (job.temporary().name, job.target.name.clone())).collect();
        let reporter = &recording(reporter, warnings.clone(), names);
        if let Some((job, _)) = self.jobs.first() {
            self.milvus.create_database(job).await.map_err(|error| failure(&error, "No collection was changed"))?;
        }

        let restores = futures::stream::iter(&self.jobs).map(|(job, contents)| self.restore(job, contents, reporter));
        let results: Vec<_> = restores.buffered(COLLECTIONS_RESTORED_AT_ONCE).collect().await;
        let mut collections = Vec::new();
        let mut finished = Vec::new();
        let mut failures = Vec::new();
        for (result, (job, contents)) in results.into_iter().zip(&self.jobs) {
            match result {
                Ok((restore, outcome)) => {
                    collections.push(describe(job, contents, outcome));
                    finished.push(restore);
                }
                Err(error) => failures.push(error.context(format!("{} was not restored", job.target))),
            }
        }
        // The records of finished collections stay until all are: by them, the same command knows what it has done.
        if let Some(error) = first_failure(failures, &collections) {
            return Err(error);
        }

        for restore in finished {
            if let Err(error) = restore.clean().await {
                reporter.warn(format!("cannot delete the temporary files in Milvus's bucket: {}", error.line()));
            }
        }
        let warnings = warnings.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let took_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        Ok(CollectionReport { collections, warnings, took_ms })
    }

    async fn restore<'r>(
        &'r self,
        job: &'r StagedCollection,
        contents: &Contents,
        reporter: &'r Reporter,
    ) -> Result<(StagedRestore<'r>, StagedOutcome)> {
        let begun = StagedRestore::begin(&self.milvus, job, reporter).await;
        let mut restore = begun.map_err(|error| failure(&error, "This run imported nothing"))?;

        if let Some(folder) = restore.staging_folder() {
            reporter.step(format!("{}: copying binlogs to Milvus's bucket", job.target));
            let files = contents.at_point.hold(&self.archive).await;
            if let Err(mut error) = copy_binlogs(&files, &contents.binlogs, folder, reporter).await {
                let is_passing = error.kind == ErrorKind::Storage(storage::ErrorKind::Unavailable);
                let kind = if is_passing { logical::ErrorKind::Unavailable } else { logical::ErrorKind::Damaged };
                error.cause = format!("{}. {}", error.cause, restore.abandon(kind).await);
                return Err(advise_on_archive(error));
            }
        }
        match restore.complete().await {
            Ok(outcome) => Ok((restore, outcome)),
            Err(error) => Err(failure(&error, &restore.abandon(error.kind).await)),
        }
    }
}

/// Passes all events on, and keeps the warnings. `names` is as for [`use_target_names`].
fn recording(reporter: &Reporter, warnings: Arc<Mutex<Findings<Warning>>>, names: Vec<(String, String)>) -> Reporter {
    let reporter = reporter.clone();
    Reporter::new(move |mut event: Event| {
        if let Event::Warning(warning) = &mut event {
            *warning = use_target_names(warning, &names);
            warnings.lock().unwrap_or_else(PoisonError::into_inner).push(Warning::Reported(warning.clone()));
        }
        reporter.report(event);
    })
}

/// Replaces each temporary name by the name that its collection has after the restore.
fn use_target_names(warning: &str, names: &[(String, String)]) -> String {
    names.iter().fold(warning.to_owned(), |text, (temporary, target)| text.replace(temporary.as_str(), target))
}

fn describe(job: &StagedCollection, contents: &Contents, outcome: StagedOutcome) -> RestoredCollection {
    RestoredCollection {
        target: job.target.to_string(),
        partition: job.partition.clone(),
        revision: contents.at_point.revision,
        rows: outcome.rows,
        loaded: outcome.is_loaded,
        search_results: outcome.search_results,
        aliases: outcome.aliases,
        replaced: outcome.replaced.map(|name| name.to_string()),
        complete: contents.at_point.verdict.has_all_rows(),
        doubt: contents.at_point.verdict.doubt.clone(),
        left_to_do: outcome.left_to_do,
    }
}

/// A failure of the import. Its own advice names flags of `milvus-backup`, which this command does not have.
fn failure(error: &logical::Error, left: &str) -> Error {
    let next = match error.kind {
        logical::ErrorKind::Damaged => {
            "check that `milvus.bucket` and `milvus.root-path` point to the storage of the Milvus at \
             `milvus.address`. If Milvus sees a local folder under another path, pass --milvus-local-path PATH. Then \
             run the command again"
        }
        logical::ErrorKind::Denied => "grant the missing privilege to `milvus.user`, then run the same command again",
        logical::ErrorKind::Exists => {
            "if another restore is running, wait until it ends. Then run the same command again to see your options"
        }
        _ => "fix the cause (Milvus's log has details), then run the same command again",
    };
    Error::new(ErrorKind::Unverified, format!("{}. {left}", error.line())).advise(next).caused_by(error.clone())
}

/// The first failure, with the outcome of the other collections.
fn first_failure(failures: Vec<Error>, restored: &[RestoredCollection]) -> Option<Error> {
    let mut failures = failures.into_iter();
    let mut first = failures.next()?;
    for other in failures {
        first.cause = format!("{}. {}", first.cause, other.what());
    }
    for (is_complete, outcome) in [(true, "Restored and verified"), (false, "Perhaps incomplete")] {
        let alike = restored.iter().filter(|collection| collection.complete == is_complete);
        let names: Vec<&str> = alike.map(|collection| collection.target.as_str()).collect();
        if !names.is_empty() {
            first.cause = format!("{}. {outcome}: {}", first.cause, names.join(", "));
        }
    }
    Some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_has_the_name_that_the_user_has_chosen() {
        let names = [("faq_restoring_58509a80".to_owned(), "faq".to_owned())];

        assert_eq!(use_target_names("the TTL of zoo.faq_restoring_58509a80", &names), "the TTL of zoo.faq");
    }
}
