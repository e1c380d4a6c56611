//! The critical findings about the source of a backup, for the alarms of the agent and the console.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use crate::SourceCheck;
use crate::alarms::{CriticalFinding, SourceReport};
use eyrie_archive::config::Config;

use super::collect::{Members, observe, source_flags};
use super::model::Observations;
use super::rules::{Finding, Severity, findings};

/// Checks the source. It reads neither Milvus's keys nor this machine: no finding about those is critical.
pub fn source_check(config: Config) -> SourceCheck {
    // The endpoints that must respond: those that are configured, or have responded before. Another address of the
    // member list may never be reachable from this machine.
    let shared = Arc::new((config, Mutex::new(BTreeSet::new())));
    Box::new(move || {
        let shared = shared.clone();
        Box::pin(async move {
            let (config, expected) = &*shared;
            let client = match config.source().and_then(|source| source.client()) {
                Ok(client) => client,
                Err(error) => return SourceReport { unreachable: Some(error.what()), ..SourceReport::default() },
            };
            let configured: Vec<String> = client.endpoints.iter().map(|endpoint| endpoint.typed().to_owned()).collect();
            let mut seen = observe(client, Members::ListedIfMore, None).await;
            seen.client = source_flags(&config.source);

            let mut expected = expected.lock().unwrap_or_else(PoisonError::into_inner);
            expected.extend(configured);
            report(&seen, &mut expected)
        })
    })
}

fn report(seen: &Observations, expected: &mut BTreeSet<String>) -> SourceReport {
    let responding = seen.members.iter().filter(|member| member.status.is_ok());
    expected.extend(responding.map(|member| member.endpoint.clone()));

    let is_unreachable = seen.listed.is_empty() && seen.members.iter().all(|member| member.status.is_err());
    let cause = seen.members.first().and_then(|member| member.status.as_ref().err()).map(ToString::to_string);
    let counts = |finding: &Finding| match finding.kind {
        _ if finding.severity != Severity::Critical => false,
        "no-answer" if is_unreachable => {
            seen.members.iter().any(|member| member.endpoint == finding.about && member.refuses_login())
        }
        "no-answer" => expected.contains(&finding.about),
        _ => true,
    };

    let critical = findings(seen).into_iter().filter(counts);
    SourceReport {
        unreachable: if is_unreachable { cause } else { None },
        findings: critical
            .map(|one| CriticalFinding { kind: one.kind, about: one.about, what: one.what, next: one.then })
            .collect(),
        is_settled: false,
    }
}
