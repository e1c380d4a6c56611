//! Calls about a lease that only the leader can answer.

use std::time::{Duration, Instant};

use eyrie_api::peer as wire;
use eyrie_cluster::leases::{OtherTerm, Renewal};
use eyrie_state::{Command, LeaseId};

use crate::cluster::members::{POLL_INTERVAL, is_lost, leader_error};
use crate::errors::ServeError;
use crate::store::Store;

/// The kind of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseCall {
    /// Resets the remaining TTL to the granted one; an expired lease counts as missing.
    Renew,
    /// Changes nothing.
    TimeToLive,
}

/// The TTLs of a lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseTimes {
    /// Zero when it has expired.
    pub(crate) remaining: Duration,
    pub(crate) granted: Duration,
}

/// `None` when there is no such lease.
type Answer = Result<Option<LeaseTimes>, ServeError>;

impl Store {
    /// Remaining and granted TTL of a lease, from the leader.
    ///
    /// # Errors
    /// No leader was found in time.
    pub(crate) async fn lease_times(&self, id: LeaseId, call: LeaseCall) -> Answer {
        let end = Instant::now() + self.request_timeout();
        loop {
            let leader = self.leader_by(end).await?;
            let answer = if leader == self.identity().member.0 {
                self.lease_times_here(id, call).await
            } else {
                let asked = tokio::time::timeout_at(end.into(), self.ask_leader(leader, id, call));
                asked.await.unwrap_or(Err(ServeError::Timeout))
            };
            // Both calls can be repeated.
            match answer {
                Err(ServeError::NoLeader) => tokio::time::sleep(POLL_INTERVAL).await,
                answer => return answer,
            }
        }
    }

    /// As [`Store::lease_times`], on the leader. Confirms the leadership first, since a former leader cannot extend a
    /// lease.
    pub(crate) async fn lease_times_here(&self, id: LeaseId, call: LeaseCall) -> Answer {
        if call == LeaseCall::Renew {
            return Ok(self.renew(id).await?.map(|ttl| LeaseTimes { remaining: ttl, granted: ttl }));
        }
        let term = self.still_leading().await?;
        let times = self.lessor().with(|clock, now| clock.times(term, id, now))?;
        Ok(times.map(|(remaining, granted)| LeaseTimes { remaining, granted }))
    }

    async fn renew(&self, id: LeaseId) -> Result<Option<Duration>, ServeError> {
        let _hold = self.lessor().hold(id);
        let term = self.still_leading().await?;
        match self.lessor().with(|clock, now| clock.renew(term, id, now))? {
            Renewal::Missing => Ok(None),
            Renewal::Done(ttl) => Ok(Some(ttl)),
            Renewal::AfterClearing(ttl, checkpoint) => {
                self.propose_in_term(term, &Command::LeaseCheckpoint { remaining: vec![(id, 0)] }).await?;
                self.lessor().with(|clock, _| clock.checkpoint_cleared(id, checkpoint));
                Ok(Some(ttl))
            }
        }
    }

    /// Fails with [`ServeError::NoLeader`] if that member does not answer as the leader.
    async fn ask_leader(&self, leader: u64, id: LeaseId, call: LeaseCall) -> Answer {
        let mut client = self.client_of(leader).ok_or(ServeError::NoLeader)?;
        let request = wire::LeaseRequest { cluster: self.identity().cluster.0, id: id.0 };
        let response = async {
            match call {
                LeaseCall::Renew => client.renew_lease(request).await,
                LeaseCall::TimeToLive => client.lease_time_to_live(request).await,
            }
        };
        // A leader that hangs must not keep the renewal from its successor, whose clock runs.
        let replaced = async {
            while [0, leader].contains(&self.raft_status().leader) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let response = tokio::select! {
            response = response => response,
            () = replaced => return Err(ServeError::NoLeader),
        };
        let response =
            response.map_err(|status| if is_lost(&status) { ServeError::NoLeader } else { leader_error(&status) })?;

        let wire::LeaseResponse { exists, left, granted, applied } = response.into_inner();
        if call == LeaseCall::TimeToLive {
            // The caller reads the lease's keys here: wait until this member has applied what the leader had.
            self.applied_up_to(applied).await?;
        }
        Ok(exists
            .then(|| LeaseTimes { remaining: Duration::from_millis(left), granted: Duration::from_millis(granted) }))
    }
}

impl From<OtherTerm> for ServeError {
    fn from(_: OtherTerm) -> Self {
        ServeError::NoLeader
    }
}
