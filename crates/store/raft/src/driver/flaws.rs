//! Defects that tests plant in the driver.

use std::time::Duration;

use super::{Driver, Host};

/// A defect that tests plant in the driver, to prove that the simulation finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// Votes and acknowledgements are sent before what they confirm is durable.
    SendsBeforeWrite,
    /// Readers use the response to a read-index request that was sent before they arrived.
    SharesOldReadIndex,
    /// Proposals without a known outcome are sent again.
    RepeatsForwarded,
    /// Forwarded proposals are numbered from 1 at each start.
    ReusesNumbers,
    /// A read-index request is given up after 200 ms, and its response is ignored.
    IgnoresLateReadIndex,
    /// A member stands for election while it installs a snapshot.
    CampaignsDuringSnapshot,
    /// A leader with a full disk stays.
    LeadsWithFullDisk,
    /// A leader appends without a limit while nothing is committed or applied.
    UnlimitedBacklog,
}

impl<H: Host> Driver<H> {
    /// Breaks this driver.
    pub fn plant(&mut self, flaw: Flaw) {
        self.flaw = Some(flaw);
        match flaw {
            Flaw::ReusesNumbers => self.forward.last_number = 0,
            Flaw::UnlimitedBacklog => self.settings.backlog_bytes_max = u64::MAX,
            _ => {}
        }
    }

    /// Does what a flaw has to do again and again.
    pub(super) fn apply_flaw(&mut self) {
        match self.flaw {
            Some(Flaw::IgnoresLateReadIndex) => self.reads.forget_earlier_requests(Duration::from_millis(200)),
            Some(Flaw::CampaignsDuringSnapshot) => self.node.candidacy.snapshot_index = 0,
            _ => {}
        }
    }

    /// Passes readers to the request in flight, if the flaw for it is planted.
    pub fn misplace_readers(&mut self, readers: &mut Vec<H::Reader>) {
        if self.flaw == Some(Flaw::SharesOldReadIndex) {
            self.reads.join_request_in_flight(readers);
        }
    }
}
