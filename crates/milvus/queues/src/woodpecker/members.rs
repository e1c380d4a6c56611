//! Finds the servers of a Woodpecker service through those that are known. Field numbers are those of `logstore.proto`
//! in Woodpecker v0.1.33.

use std::collections::BTreeSet;

use eyrie_api::unary::Unary;

use super::servers::{Servers, Status, describe_failure};
use crate::{Error, Result};

/// The request with which Milvus chooses the servers of a new segment. It changes nothing.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct MembersRequest {
    #[prost(message, repeated, tag = "3")]
    filters: Vec<Filter>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Filter {
    /// 0 selects all.
    #[prost(int32, tag = "4")]
    limit: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct MembersResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) status: Option<Status>,
    #[prost(message, repeated, tag = "2")]
    pub(super) members: Vec<Member>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Member {
    #[prost(string, tag = "4")]
    pub(super) address: String,
}

impl Unary for MembersRequest {
    const PATH: &'static str = "/woodpecker.proto.logstore.LogStore/SelectNodes";
    type Response = MembersResponse;
}

impl Servers {
    /// The known servers and all their peers. Each known one is asked, because pools need not know each other.
    ///
    /// # Errors
    /// None is known, or none responds.
    pub(super) async fn list_members(&mut self, known: &[String]) -> Result<Vec<String>> {
        let mut members: BTreeSet<String> = known.iter().cloned().collect();
        let mut outcome = Err(Error::unavailable(
            "Woodpecker runs as a service, but neither the archived keys nor Milvus's archived settings list its \
             servers",
        ));

        for server in known {
            match self.list_peers(server).await {
                Ok(peers) => {
                    members.extend(peers);
                    outcome = Ok(());
                }
                Err(error) if outcome.is_err() => outcome = Err(error),
                Err(_) => {}
            }
        }
        outcome.map(|()| members.into_iter().collect())
    }

    async fn list_peers(&mut self, server: &str) -> Result<Vec<String>> {
        let response = self.store.list_members(server, MembersRequest { filters: vec![Filter { limit: 0 }] }).await?;
        let status = response.status.unwrap_or_default();
        if status.code != 0 {
            return Err(describe_failure(server, &status.reason));
        }
        Ok(response.members.into_iter().map(|member| member.address).collect())
    }
}
