//! The state of the backup and of the cluster.

use std::convert::Infallible;

use axum::Extension;
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use eyrie_agent::alarms::{Health, ReplicaStatus};
use eyrie_agent::assessment::{Advisor, AgentState, ReplicaCopy, Situation, Summary};
use eyrie_basics::UnixMillis;
use eyrie_catalog::{Catalog, KeysNeeded};
use eyrie_text::ArchiveFlags;
use serde_json::{Value, json};

use super::{Call, Json};
use crate::access::Role;
use crate::archive::stored_bytes;
use crate::limits::{LIVE_BUSY, LIVE_IDLE};
use crate::protection::Banner;
use crate::server::Shared;

pub(super) async fn overview(Extension(role): Extension<Role>, call: Call) -> Json {
    describe(&call.shared, role).await
}

/// Sends the overview at once, and then whenever a job changes or some seconds have passed.
pub(super) async fn live(Extension(role): Extension<Role>, call: Call) -> impl IntoResponse {
    let updates = futures::stream::unfold((call.shared, None), move |(shared, sent)| async move {
        let has_action = shared.actions.ledger.borrow().running().is_some();
        match (&shared.agent, sent) {
            (_, None) => {}
            _ if has_action => tokio::time::sleep(LIVE_BUSY).await,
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
    let mut overview = describe_with_ids(shared, role).await;
    shared.archive.fill_in_names(&shared.config, &mut overview.0).await;
    overview
}

async fn describe_with_ids(shared: &Shared, role: Role) -> Json {
    let known = shared.archive.known().await;
    let catalog = known.catalog();
    let health = shared.monitor.status.health();
    let now_ms = UnixMillis::now().0;
    let drill = catalog.and_then(|catalog| catalog.drills().last());
    let verdict = health.protection.as_ref();
    let restorable = verdict.and_then(|verdict| verdict.restorable.as_ref());
    let keys = restorable.or(verdict.and_then(|verdict| verdict.newest.as_ref())).map(|point| &point.keys);

    let with_command = |banner: Banner| {
        let mut shown = json!(banner);
        shown["command"] = json!(banner.command.map(|words| shared.commands.line(words, keys)));
        shown
    };
    let alarms: Vec<Value> = health.alarms.iter().map(Banner::of_alarm).map(with_command).collect();
    let banner = Banner::of_health(&health, &known.ranges, now_ms, drill.is_some(), catalog);
    let banner = with_command(banner);
    let unflushed = verdict.iter().flat_map(|verdict| &verdict.unflushed).map(|one| {
        json!({"id": one.collection.id.to_string(), "name": one.collection.to_string(), "behind_ms": one.behind_ms})
    });

    let cluster = shared.cluster.last.lock().as_ref().map(|view| {
        let leader = view.members.iter().find(|member| member.role == "leader").map(|member| &member.name);
        let responding = view.members.iter().filter(|member| member.version.is_some()).count();
        json!({"members": view.members.len(), "responding": responding, "leader": leader, "alarms": view.alarms})
    });
    let jobs = shared.agent.as_ref().map(|agent| {
        let failing = agent.status.now().failures.into_keys().collect::<Vec<_>>();
        let jobs = agent.jobs.now();
        json!({"running": jobs.running.as_ref().map(|run| run.job.name()), "failing": failing, "version": jobs.version})
    });

    let actions = {
        let ledger = shared.actions.ledger.borrow();
        json!({"running": ledger.running(), "version": ledger.version})
    };

    let events = shared.archive.events.read();
    Json(json!({
        "now_ms": now_ms,
        "role": role,
        "protection": banner,
        "alarms": alarms,
        "status": summarize(shared, catalog, &health),
        "rpo_ms": health.rows_rpo_ms.or(health.metadata_rpo_ms),
        "rows_rpo_ms": health.rows_rpo_ms,
        "metadata_rpo_ms": health.metadata_rpo_ms,
        "has_rows": health.has_rows,
        "unflushed": unflushed.collect::<Vec<_>>(),
        "queue_note": verdict.and_then(|verdict| verdict.describe_queue()),
        "recoverable_revision": restorable.map(|point| point.revision),
        "oldest_ms": known.ranges.first().map(|range| range.from_ms),
        "verification": catalog.and_then(verification),
        "drill": drill.map(|last| json!({"at_ms": last.at_ms, "ok": last.what.ok, "rto_ms": last.what.measured_rto_ms()})),
        "archive": catalog.map(|catalog| storage(shared, catalog, keys)),
        "cluster": cluster,
        "replicas": health.replicas,
        "jobs": jobs,
        "actions": actions,
        "latest_event": events.latest(),
        "events_added": events.added,
    }))
}

/// What `eyrie status` shows, from the evidence of this process.
fn summarize(shared: &Shared, catalog: Option<&Catalog>, health: &Health) -> Summary {
    let is_running = health.agent == AgentState::Running;
    let copy = |replica: &ReplicaStatus| ReplicaCopy {
        name: replica.name.clone(),
        address: replica.address.clone(),
        behind_ms: replica.behind_ms,
        until_ms: None,
    };
    let is_replica = catalog.is_some_and(|catalog| catalog.replica().is_some());

    Summary::of(&Situation {
        now: UnixMillis::now(),
        config: &shared.config,
        catalog,
        protection: health.protection.as_ref(),
        assessment: &health.assessment,
        replicas: health.replicas.iter().map(copy).collect(),
        agent: health.agent,
        obstacles: Vec::new(),
        releases: shared.monitor.status.now().milvus_releases,
        advisor: Advisor { flags: ArchiveFlags::NONE, has_source: true, is_backup_running: is_running, is_replica },
    })
}

fn verification(catalog: &Catalog) -> Option<Value> {
    let last = catalog.verifications().last()?;
    // one run has a record for each full snapshot
    let ok = last.what.ok && catalog.damaged().next().is_none();
    Some(json!({"at_ms": last.at_ms, "ok": ok, "depth": last.what.depth}))
}

/// `keys` are those of the newest point in time.
fn storage(shared: &Shared, catalog: &Catalog, keys: Option<&KeysNeeded>) -> Value {
    json!({
        "address": eyrie_text::safe_text(&shared.config.archive.url.to_string()),
        "encrypted": keys.map_or(!catalog.sealed_to().is_empty(), |keys| keys.is_encrypted() && !keys.has_clear_data()),
        "keys": keys.map(ToString::to_string),
        "objects": catalog.totals().objects,
        "stored_bytes": stored_bytes(catalog),
    })
}
