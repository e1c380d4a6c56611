//! Carries the requests of clients and holders of leases to members, and the responses back.

use anyhow::Result;

use super::{Event, Simulation};
use crate::member::{Received, Reply, Request, RequestId};
use crate::network::Time;

/// Client timeout.
const REQUEST_TIMEOUT: Time = 1_500_000;

impl Simulation {
    pub(super) fn start_request(&mut self, number: usize) -> Result<()> {
        if self.phase.is_converging() {
            return Ok(());
        }
        let id = self.next_request_id();
        let unproven = self.unproven_members();
        let client = &mut self.clients[number];
        client.member = unproven.get(number % unproven.len().max(1)).copied().unwrap_or(client.member);

        let request = client.next_request(id, self.now, &mut self.last_value, &mut self.rng);
        let member = client.member;
        self.after(REQUEST_TIMEOUT, Event::Response(id, Box::new(Reply::Unknown)));
        self.send_request(member, id, request)
    }

    /// A follower would pass a renewal on to the leader that it knows, which may be a former one.
    pub(super) fn start_lease_request(&mut self, number: usize) -> Result<()> {
        if self.phase.is_converging() {
            return Ok(());
        }
        let id = self.next_request_id();
        let asked = self.random_member();
        let request = self.holders[number].next_request(id, self.now, self.scale, &mut self.rng);
        let leader = self.members[&asked].original().map_or(0, |running| running.node().status().leader);
        let member = if matches!(request, Request::Renew(_)) { leader } else { asked };

        let is_up = self.members.get(&member).is_some_and(|member| member.is_up());
        self.after(if is_up { REQUEST_TIMEOUT } else { 1_000 }, Event::Response(id, Box::new(Reply::Unknown)));
        self.send_request(member, id, request)
    }

    /// Sends a request to a member. Stopped members don't respond, and learners reject requests.
    pub(crate) fn send_request(&mut self, to: u64, id: RequestId, request: Request) -> Result<()> {
        let running = self.members.get(&to).and_then(|member| member.original());
        if running.is_some_and(|running| running.node().membership().voters.contains(&to)) {
            self.input(to, Received::Request(id, request))?;
        }
        Ok(())
    }

    pub(crate) fn next_request_id(&mut self) -> RequestId {
        self.next_request += 1;
        self.next_request
    }

    pub(crate) fn random_member(&mut self) -> u64 {
        let at = self.rng.below(self.members.len() as u64) as usize;
        self.members.keys().copied().nth(at).unwrap_or(1)
    }

    pub(super) fn handle_response(&mut self, request: RequestId, reply: Reply) -> Result<()> {
        if let Some(number) = self.holders.iter().position(|holder| holder.is_waiting_for(request)) {
            let pause = self.holders[number].handle_response(&reply, &mut self.invariants, &mut self.rng)?;
            if matches!(reply, Reply::Renewed(true)) {
                self.phase.note_renewal();
            }
            self.after(pause, Event::Holder(number));
            return Ok(());
        }

        let Some(number) = self.clients.iter().position(|client| client.is_waiting_for(request)) else { return Ok(()) };
        let Some(op) = self.clients[number].handle_response(request, reply, self.now)? else { return Ok(()) };
        if self.is_verbose {
            self.note(&op.describe());
        }
        let failed = op.answer().is_none();
        self.phase.note_response(self.clients[number].member, &op);
        self.ops.push(op);

        // Some clients never change their member.
        if failed && number % 3 > 0 {
            self.clients[number].member = self.random_member();
        }
        let pause = 500 + self.rng.below(if failed { 60_000 } else { 12_000 });
        self.after(pause, Event::Client(number));
        Ok(())
    }
}
