//! Reads the alarms of a running agent from its page `/status`.

use std::net::Ipv4Addr;

use eyrie_archive::config::Config;
use eyrie_catalog::assessment::{Finding, StoreFault};
use serde::Deserialize;

use crate::alarms::AlarmKind;
use crate::identify_backup;
use crate::limits::AGENT_PAGE_LIMIT;

#[derive(Deserialize)]
struct Page {
    backup_id: String,
    alarms: Vec<ShownAlarm>,
}

#[derive(Deserialize)]
struct ShownAlarm {
    /// An agent of a later release may have other kinds.
    state: serde_json::Value,
    sentence: String,
}

/// The findings that only the agent can make, and its alarms about its own work. `None` if the agent of this
/// configuration does not respond.
pub(super) async fn read_alarms(config: &Config) -> Option<(Vec<Finding>, Vec<String>)> {
    let mut findings = Vec::new();
    let mut warnings = Vec::new();
    let page = read_page(config).await.filter(|page| page.backup_id == identify_backup(config))?;

    for alarm in page.alarms {
        let sentence = alarm.sentence.trim_end_matches('.').to_owned();
        match serde_json::from_value(alarm.state) {
            Ok(AlarmKind::BucketDamaged) => findings.push(Finding::BucketDamaged(sentence)),
            Ok(AlarmKind::ClusterCritical) => findings.push(Finding::Store(StoreFault::Unhealthy(sentence))),
            Ok(kind) if !kind.is_about_agent() => {}
            _ => warnings.push(sentence),
        }
    }
    Some((findings, warnings))
}

async fn read_page(config: &Config) -> Option<Page> {
    let mut address = config.agent.listen;
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let client = crate::notify::begin_client().no_proxy().tls_certs_only([]).timeout(AGENT_PAGE_LIMIT).build().ok()?;
    let response = client.get(format!("http://{address}/status")).send().await.ok()?;
    serde_json::from_slice(&response.bytes().await.ok()?).ok()
}
