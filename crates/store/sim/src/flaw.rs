//! Defects that are planted on purpose, to prove that each check finds what it is there for.

use eyrie_raft::driver;

/// What is wrong with every member, or with one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// Reads return whatever a member has applied.
    StaleReads,
    /// Some writes are confirmed without being applied.
    LosesWrites,
    /// One member does not notify its watchers of some changes.
    OmitsEvents,
    /// One member stores other values than were proposed.
    StoresOtherValues,
    /// A defect of the driver.
    Driver(driver::Flaw),
    /// A new leader expires leases before it has restarted their clocks.
    ExpiresBeforeRestart,
    /// A renewal leaves the lease's checkpoint.
    KeepsCheckpoint,
    /// A lease expires while its renewal waits.
    ExpiresDuringRenewal,
    /// Peers are rejected that the applied membership does not have.
    RejectsUnknownPeers,
    /// Messages that are larger than a peer's queue are dropped.
    DropsLargeMessages,
    /// The log is only cut at entries that are still in memory.
    CutsLogOnlyInMemory,
    /// Every member builds the answer to every command.
    AnswersNobody,
    /// A member with a new data directory takes part at once.
    SkipsAdmission,
    /// Members do not compare the marks of their data directories when they connect.
    IgnoresMarks,
    /// A learner that continues alone stays a learner.
    ForcedLearnerStays,
    /// The alarm CORRUPT is cleared only by the leader that removed its member.
    AlarmStays,
    /// The alarm CORRUPT is proposed once.
    ProposesAlarmOnce,
    /// The timer of progress notifications is not set again after an interval with events.
    ProgressStops,
    /// Progress notifications have the revision of the interval before.
    StaleProgress,
}

impl Flaw {
    pub const ALL: [Flaw; 26] = [
        Flaw::StaleReads,
        Flaw::LosesWrites,
        Flaw::OmitsEvents,
        Flaw::StoresOtherValues,
        Flaw::Driver(driver::Flaw::SendsBeforeWrite),
        Flaw::Driver(driver::Flaw::SharesOldReadIndex),
        Flaw::Driver(driver::Flaw::RepeatsForwarded),
        Flaw::Driver(driver::Flaw::ReusesNumbers),
        Flaw::Driver(driver::Flaw::IgnoresLateReadIndex),
        Flaw::Driver(driver::Flaw::CampaignsDuringSnapshot),
        Flaw::Driver(driver::Flaw::LeadsWithFullDisk),
        Flaw::Driver(driver::Flaw::UnlimitedBacklog),
        Flaw::ExpiresBeforeRestart,
        Flaw::KeepsCheckpoint,
        Flaw::ExpiresDuringRenewal,
        Flaw::RejectsUnknownPeers,
        Flaw::DropsLargeMessages,
        Flaw::CutsLogOnlyInMemory,
        Flaw::AnswersNobody,
        Flaw::SkipsAdmission,
        Flaw::IgnoresMarks,
        Flaw::ForcedLearnerStays,
        Flaw::AlarmStays,
        Flaw::ProposesAlarmOnce,
        Flaw::ProgressStops,
        Flaw::StaleProgress,
    ];

    /// The flaw's name in scripts.
    pub fn name(self) -> String {
        match self {
            Flaw::Driver(flaw) => format!("{flaw:?}"),
            flaw => format!("{flaw:?}"),
        }
    }

    /// Returns the flaw with this name.
    pub(crate) fn from_name(name: &str) -> Option<Flaw> {
        Flaw::ALL.into_iter().find(|flaw| flaw.name() == name)
    }
}
