//! `endpoint health`, `status`, `hashkv`: separate requests to each endpoint.

use std::sync::Arc;
use std::time::Duration;

use eyrie_api::client::{Address, CallError, Client, Config, Deadline, Repeat};
use eyrie_api::etcdserverpb::alarm_request::AlarmAction;
use eyrie_api::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, HashKvRequest, RangeRequest, StatusRequest, StatusResponse,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::member::members;
use crate::context::{Context, Link};
use crate::exit::{self, CommandResult, Failure};
use crate::print::Health;
use crate::screen::error_line;
use crate::zaplog::Logger;

/// The response if the user may not read the probed key: the member responded, so it is healthy.
pub(super) const DENIED: &str = "etcdserver: permission denied";

/// The selected endpoints: those given, or with `--cluster` those of all members.
///
/// # Errors
/// The member list can't be read.
pub(crate) async fn chosen(context: &Context, link: &Link) -> Result<Vec<Address>, Failure> {
    if !context.parsed.bool("cluster") {
        return Ok(link.client.endpoints().to_vec());
    }
    let reply = members(&link.client, link.deadline()).await.map_err(|error| {
        Failure::error(format!("failed to fetch endpoints from etcd cluster member list: {}", error.text()))
    })?;
    Ok(reply.members.into_iter().flat_map(|member| member.client_ur_ls).map(Address::new).collect())
}

/// `endpoint status`
pub(crate) async fn status(mut context: Context) -> CommandResult {
    let link = context.connect().await?;
    let mut statuses = Vec::new();
    let mut failed = false;
    for endpoint in chosen(&context, &link).await? {
        match ask_status(&link.client.to_endpoint(endpoint.clone()), link.deadline()).await {
            Ok(reply) => statuses.push((endpoint.typed().to_owned(), reply)),
            Err(error) => {
                failed = true;
                let text = error.text();
                error_line(format!("Failed to get the status of endpoint {} ({text})", endpoint.typed()));
            }
        }
    }
    link.printer.status(&statuses)?;
    if failed { Err(Failure::silent(exit::ERROR)) } else { Ok(()) }
}

/// Fetches the status of one member.
///
/// # Errors
/// The request failed.
pub(crate) async fn ask_status(client: &Client, deadline: Deadline) -> Result<StatusResponse, CallError> {
    client.call(deadline, Repeat::Read, StatusRequest {}).await
}

/// `endpoint hashkv`
pub(crate) async fn hash_kv(mut context: Context) -> CommandResult {
    let link = context.connect().await?;
    let request = HashKvRequest { revision: context.parsed.int("rev") };
    let mut hashes = Vec::new();
    let mut last_error = None;
    for endpoint in chosen(&context, &link).await? {
        let reply = link.client.to_endpoint(endpoint.clone()).call(link.deadline(), Repeat::Read, request).await;
        match reply {
            Ok(reply) => hashes.push((endpoint.typed().to_owned(), reply)),
            Err(error) => {
                let text = error.text();
                error_line(format!("Failed to get the hash of endpoint {} ({text})", endpoint.typed()));
                last_error = Some(error);
            }
        }
    }
    link.printer.hash_kv(&hashes)?;
    last_error.map_or(Ok(()), |error| Err(error.into()))
}

/// `endpoint health`
pub(crate) async fn health(mut context: Context) -> CommandResult {
    let config = context.config(Logger::Production)?;
    let printer = context.printer()?;
    let endpoints = if context.parsed.bool("cluster") {
        let mut config = config.clone();
        config.report = Logger::ClientDefault.report();
        let link = context.connect_with(config).await?;
        chosen(&context, &link).await?
    } else {
        config.endpoints.clone()
    };
    let timeout = context.parsed.duration("command-timeout");
    let mut probes = JoinSet::new();
    for endpoint in endpoints {
        let mut config = config.clone();
        config.endpoints = vec![endpoint];
        probes.spawn(probe(config, timeout));
    }
    let healths = probes.join_all().await;
    printer.health(&healths)?;
    if healths.iter().any(|health| !health.error.is_empty()) {
        return Err(Failure::error("unhealthy cluster"));
    }
    Ok(())
}

/// Checks an endpoint with a linearizable read, then checks for alarms.
async fn probe(config: Config, timeout: Duration) -> Health {
    let endpoint = config.endpoints[0].typed().to_owned();
    let client = match Client::new(config).await {
        Ok(client) => Arc::new(client),
        Err(error) => return Health { endpoint, healthy: false, took: Duration::ZERO, error: error.text() },
    };
    let began = Instant::now();
    let deadline = Some(began + timeout);
    let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let read = client.call(deadline, Repeat::Read, request).await;
    let mut health = Health { endpoint, healthy: false, took: began.elapsed(), error: String::new() };
    match read {
        Err(error) if error.message() != DENIED => health.error = error.text(),
        _ => match alarms(&client, deadline).await {
            Ok(reply) if reply.alarms.is_empty() => health.healthy = true,
            Ok(reply) => health.error = alarm_text(&reply),
            Err(_) => health.error = "Unable to fetch the alarm list".into(),
        },
    }
    health
}

/// Fetches the active alarms.
///
/// # Errors
/// The request failed.
pub(crate) async fn alarms(client: &Client, deadline: Deadline) -> Result<AlarmResponse, CallError> {
    let request = AlarmRequest { action: AlarmAction::Get as i32, member_id: 0, alarm: AlarmType::None as i32 };
    client.call(deadline, Repeat::Read, request).await
}

fn alarm_text(reply: &AlarmResponse) -> String {
    let names: Vec<&str> = reply
        .alarms
        .iter()
        .map(|alarm| match alarm.alarm() {
            AlarmType::Nospace => "NOSPACE ",
            AlarmType::Corrupt => "CORRUPT ",
            AlarmType::None => "UNKNOWN ",
        })
        .collect();
    format!("Active Alarm(s): {}", names.join(", "))
}
