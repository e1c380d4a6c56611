//! Simulated holders of leases. Each gets a lease, renews it for a while, often late, and then lets it expire.

use anyhow::Result;
use eyrie_state::{Command, CommandResponse, LeaseId};
use eyrie_tests::load::Rng;

use crate::invariants::Invariants;
use crate::limits::Scale;
use crate::member::{Reply, Request, RequestId};
use crate::network::Time;

const SECOND: Time = 1_000_000;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Holder {
    /// The holder's lease, which is granted or being granted, and the TTL.
    lease: Option<(LeaseId, Time)>,
    /// The request without a response, and when it was sent.
    in_flight: Option<(RequestId, Time)>,
}

impl Holder {
    /// Chooses the next request.
    pub(crate) fn next_request(&mut self, request: RequestId, now: Time, scale: Scale, rng: &mut Rng) -> Request {
        self.in_flight = Some((request, now));
        if let Some((id, _)) = self.lease.filter(|_| rng.below(12) > 0) {
            return Request::Renew(id);
        }

        let id = LeaseId(request as i64);
        let secs = 1 + rng.below(3);
        self.lease = Some((id, secs * SECOND));
        Request::Propose {
            command: Command::LeaseGrant { id, ttl_secs: (secs * scale.0) as i64 }.encode(),
            change: None,
        }
    }

    /// Whether this request is in flight.
    pub(crate) fn is_waiting_for(&self, request: RequestId) -> bool {
        self.in_flight.is_some_and(|(id, _)| id == request)
    }

    /// Records what a response promises: the TTL, from when the request was sent. Returns the pause before the next one.
    pub(crate) fn handle_response(
        &mut self,
        reply: &Reply,
        invariants: &mut Invariants,
        rng: &mut Rng,
    ) -> Result<Time> {
        let (Some((_, sent)), Some((id, ttl))) = (self.in_flight.take(), self.lease) else { return Ok(0) };
        let is_promised = match reply {
            Reply::Applied(applied) => matches!(applied.outcome, Ok(CommandResponse::LeaseGrant { .. })),
            Reply::Renewed(false) => {
                self.lease = None;
                false
            }
            reply => matches!(reply, Reply::Renewed(true)),
        };
        if !is_promised {
            return Ok(5_000 + rng.below(20_000));
        }

        invariants.check_promised(id, sent + ttl)?;
        let longest = if rng.below(4) == 0 { ttl } else { ttl / 8 };
        Ok(rng.below(longest))
    }
}
