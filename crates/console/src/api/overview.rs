//! The state of the backup and of the cluster.

use std::convert::Infallible;

use axum::Extension;
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use eyrie_archive::Catalog;
use eyrie_archive::record::Depth;
use eyrie_backup::ErrorKind;
use eyrie_backup::agent::{Job, JobResult};
use eyrie_backup::limits::WRITER_QUIET;
use eyrie_object_storage::time::TimeMs;
use serde_json::{Value, json};

use super::{Call, Json};
use crate::access::Role;
use crate::archive::{Known, has_milvus};
use crate::limits::{LATE_MS, LIVE_BUSY, LIVE_IDLE};
use crate::protection::{Facts, Protection};
use crate::ranges::{Range, RangeState};
use crate::server::Shared;

pub(super) async fn overview(Extension(role): Extension<Role>, call: Call) -> Json {
    describe(&call.shared, role).await
}

/// Sends the overview at once, and then whenever a job changes or some seconds have passed.
pub(super) async fn live(Extension(role): Extension<Role>, call: Call) -> impl IntoResponse {
    let updates = futures::stream::unfold((call.shared, None), move |(shared, sent)| async move {
        match (&shared.agent, sent) {
            (_, None) => {}
            (None, Some(_)) => tokio::time::sleep(LIVE_IDLE).await,
            (Some(agent), Some((version, at))) => {
                let _ = tokio::time::timeout(LIVE_IDLE, agent.jobs.changed_since(version)).await;
                tokio::time::sleep_until(at + LIVE_BUSY).await;
            }
        }
        let sent = (shared.agent.as_ref().map_or(0, |agent| agent.jobs.now().version), tokio::time::Instant::now());
        let event = Event::default().data(describe(&shared, role).await.encode());
        Some((Ok::<_, Infallible>(event), (shared, Some(sent))))
    });
    // nginx would hold the events back otherwise
    ([("x-accel-buffering", "no")], Sse::new(updates))
}

pub(super) async fn cluster(call: Call) -> Json {
    let cluster = &call.shared.cluster;
    let view = match call.text("findings") {
        "false" => cluster
            .last
            .lock()
            .clone()
            .map(|view| crate::ClusterView { findings: Vec::new(), ..view })
            .unwrap_or_default(),
        _ => cluster.diagnose().await,
    };
    let mut answer = json!(view);
    answer["samples"] = json!(cluster.samples.lock().iter().flatten().collect::<Vec<_>>());
    Json(answer)
}

async fn describe(shared: &Shared, role: Role) -> Json {
    let known = shared.archive.known().await;
    let (catalog, facts) = (known.catalog(), facts(shared, &known));
    let found = Protection::of(&facts);
    let mut protection = json!(found);
    protection["command"] = json!(found.command.map(|words| shared.commands.line(words, catalog)));
    let cluster = shared.cluster.last.lock().as_ref().map(|view| {
        let leader = view.members.iter().find(|member| member.role == "leader").map(|member| &member.name);
        let responding = view.members.iter().filter(|member| member.version.is_some()).count();
        json!({"members": view.members.len(), "responding": responding, "leader": leader, "alarms": view.alarms})
    });
    let jobs = shared.agent.as_ref().map(|agent| {
        let (failing, jobs) = (agent.status.now().failures.into_keys().collect::<Vec<_>>(), agent.jobs.now());
        json!({"running": jobs.running.as_ref().map(|run| run.job.name()), "failing": failing, "version": jobs.version})
    });
    let drill = catalog.and_then(|catalog| catalog.drills().last());
    let events = shared.archive.events.read();
    Json(json!({
        "now_ms": facts.now_ms,
        "role": role,
        "protection": protection,
        "rpo_ms": facts.rpo_ms,
        "recoverable_revision": newest(&known.ranges).and_then(|range| range.revisions[1]),
        "oldest_ms": known.ranges.first().map(|range| range.from_ms),
        "verification": catalog.and_then(verification),
        "drill": drill.map(|last| json!({"at_ms": last.at_ms, "ok": last.what.ok, "rto_ms": last.what.rto_ms})),
        "archive": catalog.map(|catalog| storage(shared, catalog)),
        "cluster": cluster,
        "jobs": jobs,
        "latest_event": events.latest(),
        "events_added": events.added,
    }))
}

fn facts<'a>(shared: &Shared, known: &'a Known) -> Facts<'a> {
    let (now, catalog) = (TimeMs::now(), known.catalog());
    let age = |at_ms: i64| now.0.saturating_sub(at_ms.max(0) as u64);
    let agent = shared.agent.as_ref().map(|agent| agent.status.now());
    // the agent knows the present; the catalog is some seconds behind, and all that a standby or a console alone has
    let following = agent.as_ref().filter(|state| state.running && state.responded_at_ms > 0);
    let is_written = catalog.is_some_and(|catalog| u128::from(age(catalog.head_at_ms().0)) < WRITER_QUIET.as_millis());
    let has_milvus = shared.archive.events.read().has_milvus || catalog.is_some_and(has_milvus);
    let last_check = catalog.map(|of| of.verifications().last().map_or(of.opened_at_ms(), |last| last.at_ms).0);
    let schedules = &shared.config.agent;
    let check_due = last_check.and_then(|last| schedules.verify.next(last, schedules.time_zone));
    let has_failed = |job: Job| agent.as_ref().is_some_and(|state| state.jobs[job.name()].result == JobResult::Failed);
    Facts {
        now_ms: now.0 as i64,
        ranges: &known.ranges,
        rpo_ms: newest(&known.ranges).map(|range| following.map_or(age(range.to_ms), |state| state.lag_ms(now))),
        rpo_limit_ms: schedules.healthy_lag_secs.saturating_mul(1000),
        archive_failure: known
            .failure
            .as_ref()
            .filter(|error| error.kind != ErrorKind::NoArchive)
            .map(ToString::to_string),
        is_running: is_written || agent.as_ref().is_some_and(|state| state.running || state.trouble.is_none()),
        damaged_files: known.reading.as_ref().map_or(0, |one| one.damage.len() + one.catalog.damaged().count()),
        lacks_objects: has_milvus && catalog.is_some_and(|catalog| !catalog.current().source.objects),
        drill: catalog.and_then(|catalog| catalog.drills().last()).map(|last| last.what.ok),
        is_unverified: check_due.is_some_and(|due| age(due) > LATE_MS) || has_failed(Job::Verify),
        trouble: agent.and_then(|state| state.trouble),
    }
}

fn newest(ranges: &[Range]) -> Option<&Range> {
    ranges.iter().rfind(|range| range.state == RangeState::Recoverable)
}

fn verification(catalog: &Catalog) -> Option<Value> {
    let last = catalog.verifications().last()?;
    let depth = match last.what.depth {
        Depth::Structure => "structure",
        Depth::Sample => "sample",
        Depth::Data => "data",
    };
    // one run has a record for each full snapshot
    Some(json!({"at_ms": last.at_ms, "ok": last.what.ok && catalog.damaged().next().is_none(), "depth": depth}))
}

fn storage(shared: &Shared, catalog: &Catalog) -> Value {
    let fulls = catalog.timelines().flat_map(|one| one.fulls.values()).map(|full| full.taken.stored.len);
    let change_log = catalog.timelines().flat_map(|one| one.tail.values()).map(|piece| piece.segment.stored.len);
    let objects = catalog.totals();
    json!({
        "address": shared.config.archive.url.to_string(),
        "encrypted": !catalog.sealed_to().is_empty(),
        "objects": objects.objects,
        "stored_bytes": fulls.chain(change_log).fold(objects.stored_bytes, u64::saturating_add),
    })
}
