//! A session: a lease that is kept alive while the program runs.

use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use super::{CallError, Client, Repeat};
use crate::etcdserverpb::lease_client::LeaseClient;
use crate::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest};

/// A lease that is renewed in the background.
pub struct Session {
    /// Lease id.
    pub lease: i64,
    ended: watch::Receiver<bool>,
}

impl Session {
    /// Grants a lease and starts to renew it.
    ///
    /// # Errors
    /// The lease was not granted.
    pub async fn begin(client: &std::sync::Arc<Client>, ttl_secs: i64) -> Result<Session, CallError> {
        let request = LeaseGrantRequest { ttl: ttl_secs, id: 0 };
        let granted = client.call(None, Repeat::Write, request).await?;
        let (announce, ended) = watch::channel(false);
        let client = client.clone();
        let lease = granted.id;
        tokio::spawn(async move {
            keep_alive(&client, lease, granted.ttl).await;
            let _ = announce.send(true);
        });
        Ok(Session { lease, ended })
    }

    /// Returns when the lease has expired or was revoked.
    pub async fn ended(&mut self) {
        let _ = self.ended.wait_for(|ended| *ended).await;
    }
}

/// Renews a lease until it no longer exists, reconnecting as needed.
async fn keep_alive(client: &Client, lease: i64, ttl_secs: i64) {
    let mut alive_until = tokio::time::Instant::now() + secs(ttl_secs);
    while tokio::time::Instant::now() < alive_until {
        if let Ok(channel) = client.channel(Some(alive_until)).await {
            let gone = keep_alive_once(client, channel, lease, &mut alive_until).await;
            if gone {
                return;
            }
        }
        client.forget().await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Renews over one stream. Returns true if the server reports that the lease no longer exists.
async fn keep_alive_once(
    client: &Client,
    channel: tonic::transport::Channel,
    lease: i64,
    alive_until: &mut tokio::time::Instant,
) -> bool {
    let (sender, receiver) = mpsc::channel(1);
    let request = client.request(ReceiverStream::new(receiver));
    if sender.send(LeaseKeepAliveRequest { id: lease }).await.is_err() {
        return false;
    }
    let Ok(replies) = LeaseClient::new(channel).lease_keep_alive(request).await else { return false };
    let mut replies = replies.into_inner();
    while let Ok(Some(reply)) = replies.message().await {
        if reply.ttl <= 0 {
            return true;
        }
        *alive_until = tokio::time::Instant::now() + secs(reply.ttl);
        tokio::time::sleep(secs(reply.ttl) / 3).await;
        if sender.send(LeaseKeepAliveRequest { id: lease }).await.is_err() {
            return false;
        }
    }
    false
}

fn secs(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or_default())
}
