//! The action that tests a restore, with the settings of the agent's job.

use eyrie_agent::drill::{self, DrillReport, DrillRequest};
use eyrie_agent::limits::DRILL_OBJECTS_READ;
use eyrie_archive::config::Config;
use eyrie_archive::findings::Warning;
use eyrie_archive::{Archive, Error, ErrorKind, RequestedPoint, Result};
use eyrie_catalog::{Catalog, Completeness, EndBound, Revision, Scope, TimelineId};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;

use super::ledger::{Outcome, RunState};
use super::{ActionKind, ActionPlan, ActionRequest, PreparedAction, hash_of};

pub(super) async fn prepare(
    config: &Config,
    point: Option<(TimelineId, Revision)>,
    reporter: &Reporter,
) -> Result<PreparedAction> {
    let identities = Identities::load(config.agent.drill_identity.iter().chain(&config.console.identity))?;
    let archive = Archive::open(config, &identities)?.reporting_to(reporter.clone());
    let catalog = archive.read_catalog().await?.catalog;

    let protection = catalog.protection();
    let scheduled = DrillRequest::scheduled(config, protection.loss.clone())?;
    let nothing = || Error::new(ErrorKind::NotRestorable, "the archive has no point in time to test");
    let (timeline, revision) = point.or_else(|| resolve(&catalog, &scheduled)).ok_or_else(nothing)?;
    let verdict = catalog.verdict(catalog.timeline(timeline).ok_or_else(nothing)?, revision);
    if verdict.keys.is_encrypted() && identities.is_empty() {
        let error = Error::new(ErrorKind::Request, "the archive is encrypted, and the console has no private key");
        return Err(error.advise("set `agent.drill-identity` or `console.identity`"));
    }

    let request = DrillRequest { point: RequestedPoint::revision(timeline, revision), ..scheduled };

    let loss = protection.loss.filter(|loss| (loss.timeline, loss.revision) == (timeline, revision));
    let is_newest_damaged = protection.newest.is_some_and(|newest| {
        matches!(newest.state, Completeness::ObjectsMissing | Completeness::Lost)
            && (newest.timeline, newest.revision) != (timeline, revision)
    });
    let warnings = [
        loss.map(|_| {
            "This is the last revision before the source lost most of its data, not the newest revision.".into()
        }),
        is_newest_damaged.then(|| "The newest revision cannot be restored completely, and is not tested.".into()),
        (verdict.state != Completeness::Complete).then(|| format!("Revision {revision} {verdict}.")),
    ];
    let plan = ActionPlan {
        action: ActionKind::Drill,
        title: format!("Drill of revision {revision}"),
        lines: describe(&request, timeline, revision, verdict.state != Completeness::MetadataOnly),
        warnings: warnings.into_iter().flatten().collect(),
    };

    let reporter = reporter.clone();
    let work = async move {
        let mut report = drill::drill(&archive, &request, &reporter).await?;
        if is_newest_damaged {
            report.warnings.push(Warning::NewestNotTested);
        }
        reporter.step("recording the result in the archive");
        Ok(summarize(&report, drill::record(&archive, &report).await.err()))
    };
    let pinned = ActionRequest::Drill(Some((timeline, revision)));
    Ok(PreparedAction { plan, pinned, details: hash_of(catalog.archive()), work: Some(Box::pin(work)) })
}

/// The revision that a request stands for now, so that the plan can name it. If none is complete, it is a damaged one.
fn resolve(catalog: &Catalog, request: &DrillRequest) -> Option<(TimelineId, Revision)> {
    let resolve_with = |scope| catalog.resolve(request.point.with_scope(scope));
    let point = resolve_with(Scope::Everything).or_else(|_| resolve_with(Scope::MetadataOnly)).ok()?;
    let (EndBound::Revision(revision) | EndBound::Time { first: revision, .. }) = point.stop;
    Some((point.timeline, revision))
}

/// The text of the command is left out: it may have a secret.
fn describe(request: &DrillRequest, timeline: TimelineId, revision: Revision, has_objects: bool) -> Vec<String> {
    let scratch = request.scratch.display();
    let objects = format!(
        "Checks that the archive has every object of this revision, and reads up to {DRILL_OBJECTS_READ} objects."
    );
    let lines = [
        Some(format!("Restores revision {revision} of timeline {timeline} into a temporary directory in {scratch}.")),
        Some("Starts a temporary metadata store on the restored data, and compares its keys with the archive.".into()),
        has_objects.then_some(objects),
        request.command.as_ref().map(|_| "Runs `agent.drill-command` against that store.".into()),
        request.compare_with.as_ref().map(|_| "Compares some loaded collections with the running Milvus.".into()),
        Some("Records the result in the archive, and deletes the directory. The live system is not changed.".into()),
    ];
    lines.into_iter().flatten().collect()
}

/// `not_recorded` is why the archive does not have the result.
fn summarize(report: &DrillReport, not_recorded: Option<Error>) -> Outcome {
    let (state, headline) = match report.record() {
        Some(drilled) if report.ok => {
            let state = if not_recorded.is_some() { RunState::Incomplete } else { RunState::Succeeded };
            let rto_secs = drilled.rto_ms as f64 / 1000.0;
            (
                state,
                format!("A restore would take about {rto_secs:.1} s (RTO, an estimate). Details: {}.", drilled.detail),
            )
        }
        Some(drilled) if report.is_unknown() => {
            (RunState::Incomplete, format!("The test restore has copied everything, but {}.", drilled.detail))
        }
        Some(drilled) if !report.has_passed => {
            (RunState::Failed, format!("The test restore failed: {}", drilled.detail))
        }
        _ => (RunState::Failed, format!("The test restore failed: {}", report.wrong.join("; "))),
    };

    let not_recorded = not_recorded.map(|error| format!("The result was not recorded: {error}"));
    let next = report.next.as_ref().map(|next| format!("Next: {next}."));
    Outcome::new(state, [headline].into_iter().chain(next).chain(not_recorded)).with_warnings(&report.warnings.lines())
}
