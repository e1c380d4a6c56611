//! Runs a seed, with or without a script or a flaw, and returns the result.

use std::panic::AssertUnwindSafe;

use anyhow::{Result, anyhow, bail};
use eyrie_tests::history::Checked;

use crate::flaw::Flaw;
use crate::invariants::Counts;
use crate::script::Script;
use crate::simulation::Simulation;

/// The result of a run without a violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// What was checked in the client history.
    pub checked: Checked,
    /// What the invariants were checked on.
    pub invariants: Counts,
    /// Number of member starts.
    pub starts: u64,
    /// The steps, one per line.
    pub trace: String,
}

/// A violated guarantee.
#[derive(Debug)]
pub struct Failure {
    /// The seed that reproduces it.
    pub seed: u64,
    /// The violation.
    pub error: anyhow::Error,
    /// The steps up to the violation.
    pub trace: String,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seed = self.seed;
        let error = &self.error;
        write!(f, "seed {seed}: {error:#}. EYRIE_SEED={seed} runs it again and prints every step")
    }
}

/// The result of each history check by name.
pub type CheckResults = Vec<(&'static str, Result<()>)>;

/// Runs a seed and checks all guarantees.
///
/// # Errors
/// The first violation.
pub fn run(seed: u64) -> Result<Report, Failure> {
    finish(seed, Simulation::new(seed, None))
}

/// Like [`run`], with every packet and request in the trace.
///
/// # Errors
/// The first violation.
pub fn run_traced(seed: u64) -> Result<Report, Failure> {
    finish(seed, Simulation { is_verbose: true, ..Simulation::new(seed, None) })
}

/// Like [`run`], with scripted faults. The seed determines everything that the script leaves open.
///
/// # Errors
/// See [`run`]. Also fails if the script is invalid or does not have the expected effect.
pub fn run_script(seed: u64, script: &str) -> Result<Report, Failure> {
    let failure = |error, trace| Failure { seed, error, trace };
    let script = Script::parse(script).map_err(|error| failure(error, String::new()))?;
    let expected = script.expected.clone();
    let report = finish(seed, Simulation::new(seed, Some(script)))?;
    match expected.into_iter().find(|text| !report.trace.contains(text)) {
        Some(text) => Err(failure(anyhow!("the trace does not contain the expected text: {text}"), report.trace)),
        None => Ok(report),
    }
}

/// Runs a seed with deliberately broken members. Returns the violation that was detected, if any.
pub fn run_with_flaw(seed: u64, flaw: Flaw) -> Option<String> {
    violation(seed, None, flaw)
}

/// Like [`run_with_flaw`], with scripted faults.
///
/// # Errors
/// If the script is invalid.
pub fn run_script_with_flaw(seed: u64, script: &str, flaw: Flaw) -> Result<Option<String>> {
    Ok(violation(seed, Some(Script::parse(script)?), flaw))
}

/// Like [`run_with_flaw`], but checks only the client history, at the end. Returns the result of each check, or `None` if
/// the run did not complete, which is possible with broken members.
pub fn check_history_with_flaw(seed: u64, flaw: Flaw) -> Option<CheckResults> {
    let mut sim = Simulation::new(seed, None);
    sim.flaw = Some(flaw);
    sim.invariants.disabled = true;
    let run = || sim.run_until_converged().and_then(|()| sim.history());
    let history = std::panic::catch_unwind(AssertUnwindSafe(run)).ok()?.ok()?;
    Some(history.verdicts())
}

/// Returns the flaws that a script must detect, each with a text of its violation.
///
/// # Errors
/// If the script is invalid.
pub fn flaws_of_script(script: &str) -> Result<Vec<(Flaw, String)>> {
    Ok(Script::parse(script)?.detects)
}

fn violation(seed: u64, script: Option<Script>, flaw: Flaw) -> Option<String> {
    let mut sim = Simulation::new(seed, script);
    sim.flaw = Some(flaw);
    finish(seed, sim).err().map(|failure| format!("{:#}", failure.error))
}

fn finish(seed: u64, mut sim: Simulation) -> Result<Report, Failure> {
    // A panic would end a member's process, so it counts as a violation.
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| sim.run()));
    let result = result.unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().cloned();
        let message = message.or_else(|| panic.downcast_ref::<&str>().map(|message| message.to_string()));
        bail!("a panic: {}", message.unwrap_or_default())
    });
    result.map_err(|error| Failure { seed, error, trace: std::mem::take(&mut sim.trace) })
}
