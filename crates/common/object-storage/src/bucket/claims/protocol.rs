//! The claim protocol as a pure state machine: [`Step`]s are requests, and [`Claimant::on_response`] processes their
//! responses.
//!
//! ```text
//! Claim ─▶ List ─▶ no other claim ─▶ Read ─▶ free ─▶ Write ─▶ Withdraw ─▶ New
//!            ├──▶ only later ones: Rest, List again          └▶ taken: Withdraw ─▶ Same, Conflict
//!            └──▶ an earlier one:  Withdraw ─▶ Rest ─▶ Read ─▶ List, until no claim is left ─▶ Claim
//! ```
//! Safety: a writer writes only after a listing that contains its own claim and no other. Of two claims, the writer of
//! the later one sees the earlier one, unless that was withdrawn; then the object exists, and `Read` finds it. `model`
//! checks all interleavings.

use super::super::Created;

/// The next action of a claimant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// Write a claim with a unique name.
    Claim,
    /// List the claims.
    List,
    /// Read the target object.
    Read,
    /// Write the target object.
    Write,
    /// Delete the own claim.
    Withdraw,
    /// Wait before the next check.
    Rest,
    /// Finished, with this outcome.
    Done(Created),
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Response {
    /// The step succeeded.
    Ok,
    /// Result of [`Step::List`].
    Others(Others),
    /// Result of [`Step::Read`]: the object does not exist.
    Free,
    /// Result of [`Step::Read`]: the object exists, with the same or other content.
    Taken(Created),
    /// The step was not performed because the own claim may soon expire for other writers.
    Late,
}

/// The valid claims of other writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Others {
    /// There are none.
    None,
    /// All of them are later than the own claim.
    Later,
    /// At least one is earlier than the own claim.
    Earlier,
}

/// An attempt to create an object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Claimant {
    step: Step,
    claimed: bool,
    outcome: Option<Created>,
}

impl Claimant {
    pub(super) fn new() -> Self {
        Self { step: Step::Claim, claimed: false, outcome: None }
    }

    /// The next step.
    pub(super) fn step(&self) -> Step {
        self.step
    }

    /// Whether the own claim exists in the store.
    pub(super) fn has_claimed(&self) -> bool {
        self.claimed
    }

    /// Processes the response to [`Claimant::step`].
    pub(super) fn on_response(&mut self, response: Response) {
        self.step = match (self.step, response) {
            (_, Response::Late) => Step::Withdraw,
            (Step::Claim, _) => {
                self.claimed = true;
                Step::List
            }
            (Step::List, Response::Others(Others::None)) if self.claimed => Step::Read,
            (Step::List, Response::Others(Others::None)) => Step::Claim,
            (Step::List, Response::Others(Others::Earlier)) if self.claimed => Step::Withdraw,
            (Step::List, _) => Step::Rest,
            (Step::Rest, _) if self.claimed => Step::List,
            (Step::Rest, _) => Step::Read,
            (Step::Read, Response::Taken(found)) => {
                self.outcome = Some(found);
                if self.claimed { Step::Withdraw } else { Step::Done(found) }
            }
            (Step::Read, _) if self.claimed => Step::Write,
            (Step::Read, _) => Step::List,
            (Step::Write, _) => {
                self.outcome = Some(Created::New);
                Step::Withdraw
            }
            (Step::Withdraw, _) => {
                self.claimed = false;
                self.outcome.map_or(Step::Rest, Step::Done)
            }
            (done @ Step::Done(_), _) => done,
        };
    }
}
