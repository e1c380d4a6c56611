//! A client that writes to changing members all the time, and remembers what was acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use eyrie_api::pb::{AuthenticateRequest, PutRequest, auth_client::AuthClient, kv_client::KvClient};
use eyrie_tests::caller::Caller;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::{Setup, Store};

const PAUSE: Duration = Duration::from_millis(20);
/// A member without a majority would hold a call for seconds.
const CALL_LIMIT: Duration = Duration::from_millis(1500);
const PROGRESS_LIMIT: Duration = Duration::from_secs(90);

pub(crate) struct Writer {
    is_stopped: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<(String, i64)>>,
}

impl Writer {
    pub(crate) fn start(members: &[Setup]) -> Result<Self> {
        Self::start_as(members, None)
    }

    /// With a password, it logs in as root before each write.
    pub(crate) fn start_as(members: &[Setup], password: Option<&'static str>) -> Result<Self> {
        let callers = members.iter().map(Caller::new).collect::<Result<Vec<_>>>()?;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicUsize::new(0));
        let stop = is_stopped.clone();
        let counter = count.clone();

        let thread = std::thread::spawn(move || {
            let mut acknowledged = Vec::new();
            for (number, caller) in callers.iter().cycle().enumerate() {
                // The test has ended, possibly by an error.
                if stop.load(Ordering::Relaxed) || Arc::strong_count(&stop) == 1 {
                    break;
                }
                let key = format!("written/{number}");
                let put = PutRequest { key: key.clone().into(), ..PutRequest::default() };
                let outcome = caller.call(|channel| async move {
                    let response = tokio::time::timeout(CALL_LIMIT, put_as(channel, put, password)).await;
                    response.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("no response")))
                });
                if let Ok(response) = outcome {
                    acknowledged.push((key, response.header.map_or(0, |header| header.revision)));
                    counter.fetch_add(1, Ordering::Relaxed);
                }
                std::thread::sleep(PAUSE);
            }
            acknowledged
        });
        Ok(Self { is_stopped, count, thread })
    }

    /// Waits until ten more writes are acknowledged.
    pub(crate) fn progresses(&self) -> Result<()> {
        let goal = self.count.load(Ordering::Relaxed) + 10;
        ensure!(wait_until(PROGRESS_LIMIT, || self.count.load(Ordering::Relaxed) >= goal), "writes have stopped");
        Ok(())
    }

    /// Stops, and checks that each of these members has every acknowledged write.
    pub(crate) fn finish<'a>(self, members: impl IntoIterator<Item = &'a Store>) -> Result<()> {
        let acknowledged: Vec<String> = self.stop()?.into_iter().map(|(key, _)| key).collect();
        for member in members {
            let keys = member.etcdctl_ok(&["get", "written/", "--prefix", "--keys-only", "--command-timeout=30s"])?;
            let keys: BTreeSet<&str> = keys.lines().collect();
            let lost: Vec<&String> = acknowledged.iter().filter(|key| !keys.contains(key.as_str())).collect();
            ensure!(lost.is_empty(), "{} lacks {lost:?}", member.setup.name);
        }
        Ok(())
    }

    /// Returns the acknowledged keys with their revisions, in order.
    pub(crate) fn stop(self) -> Result<Vec<(String, i64)>> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("the writer has panicked"))
    }
}

async fn put_as(
    channel: tonic::transport::Channel,
    put: PutRequest,
    password: Option<&str>,
) -> Result<tonic::Response<eyrie_api::pb::PutResponse>, tonic::Status> {
    let mut request = tonic::Request::new(put);
    if let Some(password) = password {
        let login = AuthenticateRequest { name: "root".into(), password: password.into() };
        let token = AuthClient::new(channel.clone()).authenticate(login).await?.into_inner().token;
        request
            .metadata_mut()
            .insert("token", token.parse().map_err(|_| tonic::Status::internal("an unusable token"))?);
    }
    KvClient::new(channel).put(request).await
}
