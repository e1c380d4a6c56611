//! Serves the requests of other processes, which can't write to the archive while this run does.
//!
//! A background task polls for requests and passes them to the main loop as commands, like the agent's jobs.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use eyrie_archive::running_backup::is_renewal;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::WriterId;
use eyrie_object_storage::bucket::Bucket;
use serde_json::Value;
use tokio::task::JoinSet;

use super::commands::{self, CommandReceiver, QueuedExpiries, TailHandle};
use super::run::Run;
use crate::limits::REQUESTS_POLL_EVERY;
use crate::maintenance::expire;
use crate::maintenance::requests::{Request, files};
use crate::maintenance::traffic::TrafficMeter;

/// Time after which the files of a request are removed, if its sender did not do that.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// The state of the requests.
#[derive(Default)]
pub(super) struct Requests {
    /// Receives the commands of the polling task; `None` until that is started.
    commands: Option<CommandReceiver>,
    /// Aborts the polling task and that of the [`TrafficMeter`] on drop.
    poller: JoinSet<()>,
    is_measuring: bool,
    pub(super) expiries: QueuedExpiries,
}

impl Run<'_> {
    /// Called after each event of the main loop, and at least every tick.
    pub(super) async fn serve_requests(&mut self) -> Result<()> {
        let commands = self.requests.commands.get_or_insert_with(|| {
            let (tail, commands) = commands::channel();
            self.requests.poller.spawn(poll(self.backup.archive.clone(), self.writer.me().clone(), tail));
            commands
        });
        if let Ok(command) = commands.0.try_recv() {
            self.handle_command(command).await?;
        }
        self.start_measuring_if_due();
        self.start_next_expiry().await?;
        self.clean_up_if_due().await?;
        self.restart_if_incomplete()
    }

    /// The first backup and a `take` say nothing about a month.
    fn start_measuring_if_due(&mut self) {
        if !self.requests.is_measuring && self.goal.is_none() && self.writer.catalog().monthly_traffic().is_some() {
            self.requests.is_measuring = true;
            self.requests.poller.spawn(TrafficMeter::begin(&self.backup.config, self.backup.bucket().clone()).run());
        }
    }
}

/// Responds to each request once. Failures are left to the sender, which reports that it got no response.
async fn poll(archive: Archive, writer: WriterId, tail: TailHandle) {
    let mut first_seen: HashMap<String, Instant> = HashMap::new();
    let mut responses = JoinSet::new();
    loop {
        tokio::time::sleep(REQUESTS_POLL_EVERY).await;
        let Ok(listed) = files::list(archive.unguarded().bucket()).await else { continue };
        while responses.try_join_next().is_some() {}

        for file in listed {
            if first_seen.contains_key(&file) {
                continue;
            }
            first_seen.insert(file.clone(), Instant::now());
            if is_renewal(&file) {
                tail.renew_row_mark().await;
                // if that fails, it is removed as abandoned
                let _ = archive.unguarded().bucket().delete(&file).await;
            } else if files::is_request_to(&writer, &file) {
                let archive = archive.clone();
                let tail = tail.clone();
                responses.spawn(async move {
                    files::respond(archive.unguarded().bucket(), &file, |request| execute(&archive, &tail, request))
                        .await
                });
            }
        }

        if responses.is_empty() {
            remove_abandoned(archive.unguarded().bucket(), &mut first_seen).await;
        }
    }
}

async fn remove_abandoned(bucket: &Bucket, first_seen: &mut HashMap<String, Instant>) {
    let abandoned = first_seen.iter().filter(|(_, at)| at.elapsed() >= ABANDONED_AFTER);
    let abandoned: Vec<String> = abandoned.map(|(file, _)| file.clone()).collect();
    for file in abandoned {
        // a request that can't be deleted must not count as new
        match bucket.delete(&file).await {
            Ok(()) => first_seen.remove(&file),
            Err(_) => first_seen.insert(file, Instant::now()),
        };
    }
}

async fn execute(archive: &Archive, tail: &TailHandle, request: Request) -> Result<Value> {
    match request {
        Request::Record(records) => tail.record(records).await?,
        Request::Repair(objects) => tail.repair(objects).await,
        Request::RecordIndex(rebuilt) => return Ok(tail.record_index(rebuilt).await?.into()),
        Request::Expire(policy) => {
            let outcome = tail.expire(expire::Survey::read(archive, policy).await?).await?;
            return Ok(outcome.to_response());
        }
    }
    Ok(Value::Null)
}
