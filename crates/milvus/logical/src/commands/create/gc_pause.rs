//! Pauses Milvus's garbage collection while binlogs are copied.
//!
//! The pause expires automatically and is renewed periodically. It is never ended explicitly, since another backup may
//! still need it. If Milvus can't pause, that is a warning: the backup lists segments again when a binlog disappears.

use eyrie_milvus_client::http::{self, unavailable};
use eyrie_milvus_client::management::find_login;
use eyrie_object_storage::bucket::{Secret, cause};
use eyrie_object_storage::progress::Reporter;
use tokio::task::JoinSet;

use crate::config::Settings;
use crate::limits::GC_PAUSE;
use crate::{Error, ErrorKind, Result};

/// Pauses garbage collection. Returns the renewal, which runs until it is dropped.
pub(crate) async fn pause(settings: &Settings, reporter: &Reporter) -> JoinSet<()> {
    let mut renewal = JoinSet::new();
    if !settings.pause_gc {
        return renewal;
    }
    let url = format!(
        "{}/management/datacoord/garbage_collection/pause?pause_seconds={}",
        settings.milvus.management,
        GC_PAUSE.as_secs()
    );
    let login = find_login(&settings.milvus);
    let paused = async {
        let client = http::client(settings.milvus.ca.as_ref(), GC_PAUSE / 30)?;
        ask(&client, &url, login.as_ref()).await.map(|()| client)
    };

    let paused = paused.await;
    match paused {
        Ok(client) => drop(renewal.spawn(renew(client, url, login, reporter.clone()))),
        Err(error) if error.kind == ErrorKind::Unsupported => reporter
            .info("this Milvus cannot pause garbage collection; the backup detects binlogs that are deleted meanwhile"),
        Err(Error { cause: why, .. }) => reporter.warn(format!(
            "cannot pause Milvus's garbage collection ({why}); the backup continues and detects binlogs that are \
             deleted meanwhile. Check backup.gcPause.address (v2: milvus.management.endpoint)"
        )),
    }
    renewal
}

async fn renew(client: reqwest::Client, url: String, login: Option<(String, Secret)>, reporter: Reporter) {
    loop {
        tokio::time::sleep(GC_PAUSE / 3).await;
        if let Err(Error { cause: why, .. }) = ask(&client, &url, login.as_ref()).await {
            reporter.warn(format!("cannot renew the pause of Milvus's garbage collection: {why}"));
        }
    }
}

async fn ask(client: &reqwest::Client, url: &str, login: Option<&(String, Secret)>) -> Result<()> {
    let mut request = client.get(url);
    if let Some((user, password)) = login {
        request = request.basic_auth(user, Some(password.reveal()));
    }
    let answer = request.send().await.map_err(cause).map_err(unavailable)?;
    match answer.status() {
        status if status.is_success() => Ok(()),
        // Versions such as 2.3 have no pause.
        reqwest::StatusCode::NOT_FOUND => Err(Error::new(ErrorKind::Unsupported, "endpoint not found")),
        reqwest::StatusCode::UNAUTHORIZED | reqwest::StatusCode::FORBIDDEN => {
            Err(unavailable("Milvus allows that only for the user root"))
        }
        status => Err(unavailable(format!("unexpected response: {status}"))),
    }
}
