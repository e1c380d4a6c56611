//! The observations and findings of `doctor`, in the form that the console shows.

use std::sync::Arc;

use eyrie_agent::doctor::{MemberStatus, Observations, ObservedMember, findings, observe_source, quota_bytes};
use eyrie_archive::config::Config;
use eyrie_text::ArchiveFlags;

use crate::{ClusterView, Finding, Inspector, MemberView};

/// Each duration, with the histograms that may have it: the first is that of etcd 3.7.
const HISTOGRAMS: [(&str, &[&str]); 3] = [
    (
        "request",
        &["etcd_server_request_duration_seconds", "grpc_server_handling_seconds", "etcd_server_apply_duration_seconds"],
    ),
    ("sync", &["etcd_disk_wal_fsync_duration_seconds"]),
    ("commit", &["etcd_disk_backend_commit_duration_seconds"]),
];

/// Inspects the source of a backup.
pub fn inspector(config: Config) -> Inspector {
    let config = Arc::new(config);
    Box::new(move |diagnose| Box::pin(inspect(config.clone(), diagnose)))
}

async fn inspect(config: Arc<Config>, diagnose: bool) -> ClusterView {
    let seen = match observe_source(&config, diagnose).await {
        Ok(seen) => seen,
        Err(error) => {
            let what = error.what();
            let next = error.next_step(ArchiveFlags::NONE);
            let findings = vec![Finding { severity: "critical".into(), about: "cluster".into(), what, next }];
            return ClusterView { findings, ..ClusterView::default() };
        }
    };
    let found = if diagnose { findings(&seen) } else { Vec::new() };
    let found = found.into_iter().map(|one| Finding {
        severity: format!("{:?}", one.severity).to_lowercase(),
        about: one.about,
        what: one.what,
        next: one.then,
    });
    ClusterView {
        members: seen.members.iter().map(|one| member(&seen, one)).collect(),
        alarms: seen.alarms.iter().map(|(id, alarm)| format!("{alarm} on {}", name(&seen, *id))).collect(),
        findings: found.collect(),
    }
}

fn member(seen: &Observations, member: &ObservedMember) -> MemberView {
    let status = member.status.as_ref().ok();
    let metrics = member.metrics.as_ref().ok();
    let histogram = |(of, names): (_, &[&str])| Some((of, names.iter().find_map(|name| metrics?.histogram(name))?));
    MemberView {
        name: status.map_or_else(|| member.endpoint.clone(), |status| name(seen, status.member)),
        endpoint: member.endpoint.clone(),
        role: status.map_or("no response", MemberStatus::role),
        version: status.map(|status| status.version.clone()),
        revision: status.map(|status| status.revision),
        database_bytes: status.map(|status| status.db_bytes),
        quota_bytes: metrics.and_then(quota_bytes).map(|bytes| bytes as u64),
        histograms: HISTOGRAMS.into_iter().filter_map(histogram).collect(),
    }
}

fn name(seen: &Observations, id: u64) -> String {
    seen.listed
        .iter()
        .find(|listed| listed.member == id)
        .map_or_else(|| format!("{id:x}"), |listed| listed.name.clone())
}
