//! The timeline: its chart, its events, and one point of it.

use eyrie_agent::alarms::unflushed_collections;
use eyrie_archive::point_in_time::format_at;
use eyrie_archive::{Point, RequestedPoint};
use eyrie_basics::UnixMillis;
use eyrie_catalog::rows::RowVerdict;
use eyrie_catalog::{EndBound, MissingData, PointInTime, RecoveryPoint, Scope, Timeline, Verdict};
use eyrie_milvus_formats::history::Deployments;
use eyrie_restore::history::Difference;
use serde::Serialize;
use serde_json::{Value, json};

use super::{Call, Json, Problem, RouteResult};
use crate::events::Filter;
use crate::limits::{BINS_MAX, DETAILS_MAX, PAGE_LEN};
use crate::moment::Moment;
use crate::ranges::Bins;

/// What one column has of one kind.
#[derive(Serialize)]
struct Mark {
    /// The time of the first.
    at_ms: i64,
    count: u64,
}

pub(super) async fn timeline(call: Call) -> RouteResult {
    let known = call.shared.archive.known().await;
    let filter = filter(&call)?;
    let to_ms = call.get("to_ms")?.unwrap_or(UnixMillis::now().0);
    let from_ms = call.get("from_ms")?.or(known.ranges.first().map(|range| range.from_ms)).unwrap_or(0);
    let bins = Bins { from_ms, to_ms, count: call.get("bins")?.unwrap_or(BINS_MAX).clamp(1, BINS_MAX) };
    let timelines = || known.catalog().into_iter().flat_map(|catalog| catalog.timelines());
    let fulls = timelines().flat_map(|timeline| timeline.fulls.values()).map(|full| full.taken.taken_at_ms.0);
    let restores = timelines().filter(|timeline| timeline.id.0 > 1).map(|timeline| timeline.began_at_ms.0);
    let events = call.shared.archive.events.read();
    let mut drops = Vec::new();
    let selected = events.between(from_ms, to_ms).iter().filter(|event| filter.has(event));
    let selected = selected.inspect(|event| drops.extend(event.is_loss().then_some(event.at.at_ms.0)));
    Ok(Json(json!({
        "from_ms": from_ms,
        "to_ms": to_ms,
        "ranges": bins.merge(&known.ranges),
        "fulls": marks(bins, fulls),
        "restores": marks(bins, restores),
        "events": marks(bins, selected.map(|event| event.at.at_ms.0)),
        "drops": marks(bins, drops.into_iter()),
    })))
}

pub(super) async fn events(call: Call) -> RouteResult {
    call.shared.archive.known().await;
    let events = call.shared.archive.events.read();
    let filter = filter(&call)?;
    let within = events.between(call.get("from_ms")?.unwrap_or(i64::MIN), call.get("to_ms")?.unwrap_or(i64::MAX));
    let mut selected = within.iter().rev().filter(|event| filter.has(event)).skip(call.offset()?);
    Ok(Json(json!({
        "events": selected.by_ref().take(PAGE_LEN).collect::<Vec<_>>(),
        "more": selected.next().is_some(),
        "added": events.added,
        "complete": events.is_complete,
        "problem": events.failure.clone().map(Problem::from),
    })))
}

/// The commands need only the catalog, so they are there even if the content can't be read.
pub(super) async fn point(call: Call) -> RouteResult {
    let known = call.shared.archive.known().await;
    let reader = call.shared.archive.reader();
    let catalog = known.required_catalog()?;
    let at = call.at()?.unwrap_or(PointInTime::Latest);
    let timeline = call.timeline()?;
    let request = RequestedPoint::named(at, timeline).with_scope(Scope::MetadataOnly);
    let choice = reader.choose(catalog, request).await;
    let point = match &choice {
        Ok(point) => RecoveryPoint::clone(point),
        Err(error) => catalog.resolve(request).map_err(|_| error.clone())?,
    };
    let (EndBound::Revision(revision) | EndBound::Time { first: revision, .. }) = point.stop;
    let line = catalog.timeline(point.timeline).unwrap_or(catalog.current());
    let verdict = catalog.verdict(line, revision);
    let chosen = Point::new(catalog, at, line.id, revision)?;

    let mut content = None;
    let mut problem = None;
    let mut collection = None;
    match async { Moment::Archived(choice?.hold().await).milvus().await }.await {
        Ok((read, then)) => {
            collection = then.collections().into_iter().find(|one| one.id == call.text("collection"));
            content = Some(content_of(&call, read.at_ms, &then).await?);
        }
        Err(error) => problem = Some(Problem::from(error)),
    }
    Ok(Json(json!({
        "timeline": point.timeline,
        "revision": revision,
        "at": format_at(chosen.at()),
        "verdict": verdict.state,
        "has_objects": verdict.lacks != Some(MissingData::NotKept),
        "missing": verdict.lacks.as_ref().filter(|lacks| **lacks != MissingData::NotKept).map(ToString::to_string),
        "keys": verdict.keys.to_string(),
        "cautions": cautions(line, at, &verdict),
        "collection": collection.as_ref().map(|one| format!("{}.{}", one.database, one.name)),
        "content": content,
        "problem": problem,
        "steps": call.shared.commands.steps(&verdict, chosen, collection.as_ref()),
    })))
}

/// What a restore of this point does not give, although nothing is missing from the archive.
fn cautions(line: &Timeline, at: PointInTime, verdict: &Verdict) -> Vec<String> {
    let mut cautions = Vec::new();
    let revision = verdict.revision;
    if let PointInTime::Time(time) = at
        && let Some(outage) = line.outage_at(time)
    {
        cautions.push(format!(
            "This time is uncertain: the backup was not watching the source from {} to {}. At the chosen time, the \
             source was at one of the revisions {} to {}.",
            outage.from_ms, outage.to_ms, outage.after, outage.until
        ));
    }
    match &verdict.rows {
        Some(RowVerdict::Archived) => return cautions,
        Some(RowVerdict::Gap { cause }) => cautions.push(format!("The row log has a gap here: {cause}.")),
        None => {}
    }
    if let Some(known) = line.summary_at(revision)
        && known.revision == revision
        && !known.summary.unflushed.is_empty()
    {
        let collections = unflushed_collections(&known.summary.unflushed);
        cautions.push(format!("The last inserts and deletes of {collections} were only in Milvus's message queue."));
    }
    if let Some(window) = line.summary_at(revision).and_then(|known| known.summary.queue_window) {
        cautions.push(format!("In any collection, {window}."));
    }
    cautions
}

async fn content_of(call: &Call, at_ms: i64, then: &Deployments) -> Result<Value, Problem> {
    let (compared_with, now) = Moment::find(&call.shared, None, None).await?.milvus().await?;
    let collections = then.collections();
    let differences = Difference::between(then, &now);
    Ok(json!({
        "at_ms": at_ms,
        "has_milvus": !then.roots().is_empty() || !now.roots().is_empty(),
        "totals": super::milvus::totals(&collections),
        "compared_with": compared_with,
        "difference_count": differences.len(),
        "differences": differences.iter().take(DETAILS_MAX).map(|one| &one.text).collect::<Vec<_>>(),
    }))
}

fn filter(call: &Call) -> Result<Filter, Problem> {
    Ok(Filter {
        find: call.text("find").to_lowercase(),
        kind: call.get("kind")?,
        collection_id: call.get("collection")?,
    })
}

fn marks(bins: Bins, times: impl Iterator<Item = i64>) -> Vec<Mark> {
    let mut columns: Vec<Option<Mark>> = std::iter::repeat_with(|| None).take(bins.count).collect();
    for (column, at_ms) in times.filter_map(|at_ms| Some((bins.of(at_ms)?, at_ms))) {
        columns[column].get_or_insert(Mark { at_ms, count: 0 }).count += 1;
    }
    columns.into_iter().flatten().collect()
}
