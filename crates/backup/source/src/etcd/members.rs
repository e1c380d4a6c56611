//! Selects members that are suitable for a snapshot.

use async_recursion::async_recursion as boxed;
use eyrie_api::client::{Address, CallError, Client, Repeat};
use eyrie_api::pb::{AlarmType, StatusRequest};
use eyrie_archive::config::unusable_settings;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_state::{ClusterId, MemberId, Revision, Term};
use tokio::time::Instant;

use super::{Source, failure};
use crate::limits::STATUS_LIMIT;

/// A member may lag this many log entries behind the most recent one.
const LAG_MAX: u64 = 5_000;

/// An endpoint and its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's URL.
    pub endpoint: String,
    pub id: MemberId,
    pub cluster: ClusterId,
    /// The member's revision at the time of the request.
    pub revision: Revision,
    /// The member's Raft term.
    pub term: Term,
    /// The member's applied Raft index.
    pub applied: u64,
    /// Whether the member is a learner; learners can't serve snapshots.
    pub learner: bool,
    pub leader: bool,
    /// Whether the member knows a leader.
    pub has_leader: bool,
    /// Whether the member has raised the CORRUPT alarm.
    pub corrupt: bool,
}

impl Source {
    /// Requests the status of every endpoint; also returns the errors of those that don't respond.
    ///
    /// # Errors
    /// No endpoint responds.
    #[boxed]
    pub(crate) async fn members(&self) -> Result<(Vec<Member>, Vec<String>)> {
        let asked =
            self.client.endpoints().iter().map(|address| status(self.client.to_endpoint(address.clone()), address));
        let mut members: Vec<Member> = Vec::new();
        let mut silent = Vec::new();
        let mut last = None;
        for (address, response) in self.client.endpoints().iter().zip(futures::future::join_all(asked).await) {
            match response {
                Ok(member) if members.iter().any(|other| other.id == member.id) => {}
                Ok(member) => members.push(member),
                Err(error) => {
                    silent.push(format!("{}: {}", address.typed(), failure::plain_cause(&error)));
                    last = Some(error);
                }
            }
        }
        match last {
            Some(error) if members.is_empty() => Err(self.failed("read the status of the members", &error)),
            _ => Ok((members, silent)),
        }
    }

    /// The suitable members, best first: followers (a snapshot slows a member down), then the most recent ones.
    ///
    /// # Errors
    /// No member is suitable, one reports corrupt data, or the endpoints belong to different clusters.
    #[boxed]
    pub async fn fit_members(&self) -> Result<Vec<Member>> {
        let (members, mut unfit) = self.members().await?;
        if let Some(corrupt) = members.iter().find(|member| member.corrupt) {
            let cause = format!("the alarm CORRUPT is raised at {}. No full snapshot was written", corrupt.endpoint);
            return Err(Error::new(ErrorKind::SourceUnusable, cause)
                .advise("run `etcdctl alarm list`, replace the corrupt member, then run `etcdctl alarm disarm`"));
        }
        if let Some(other) = members.iter().find(|member| member.cluster != members[0].cluster) {
            let cause = format!(
                "{} and {} belong to different clusters ({:x}, {:x})",
                members[0].endpoint, other.endpoint, members[0].cluster.0, other.cluster.0
            );
            return Err(unusable_settings(cause).advise("use the endpoints of only one cluster"));
        }
        let newest_applied = members.iter().map(|member| member.applied).max().unwrap_or_default();
        let mut fit = Vec::new();
        for member in members {
            if member.learner {
                unfit.push(format!("{} is a learner", member.endpoint));
            } else if !member.has_leader {
                unfit.push(format!("{} has no leader", member.endpoint));
            } else if member.applied.saturating_add(LAG_MAX) < newest_applied {
                unfit.push(format!("{} is far behind the others", member.endpoint));
            } else {
                fit.push(member);
            }
        }
        if fit.is_empty() {
            return Err(Error::new(ErrorKind::SourceUnavailable, unfit.join("; "))
                .context("no endpoint is suitable for a snapshot")
                .advise("wait until a member has caught up, or add another endpoint"));
        }
        fit.sort_by_key(|member| (member.leader, std::cmp::Reverse(member.applied)));
        Ok(fit)
    }

    /// A client for one member only.
    pub(super) fn at(&self, member: &Member) -> Client {
        self.client.to_endpoint(Address::new(&member.endpoint))
    }
}

async fn status(client: Client, address: &Address) -> Result<Member, CallError> {
    let status = client.call(Some(Instant::now() + STATUS_LIMIT), Repeat::Read, StatusRequest {}).await?;
    let header = status.header.unwrap_or_default();
    let corrupt = status.errors.iter().any(|error| error.contains(AlarmType::Corrupt.as_str_name()));
    Ok(Member {
        endpoint: address.typed().to_owned(),
        id: MemberId(header.member_id),
        cluster: ClusterId(header.cluster_id),
        revision: Revision(header.revision),
        term: Term(status.raft_term),
        applied: status.raft_applied_index,
        learner: status.is_learner,
        leader: status.leader != 0 && status.leader == header.member_id,
        has_leader: status.leader != 0,
        corrupt,
    })
}
