//! Scripted faults in place of random ones, for readable regression tests.
//!
//! ```text
//! # description
//! members 3
//! round-trip 400 ms                              all other times are stretched with it, as the members' timeouts are
//! large-values
//! at 400 ms: kill leader, back after 200 ms      `power-cut` in place of `kill` also loses unsynced data
//! at 500 ms: isolate 2
//! at 600 ms: disconnect 1 2                      closes the connections between two members
//! at 650 ms: delay 20 ms                         messages take up to 20 ms longer and may be reordered
//! at 660 ms: write-time 30 ms                    most writes take up to 30 ms
//! at 700 ms: heal                                removes all network faults
//! at 800 ms: transfer 3                          transfers leadership to member 3
//! at 900 ms: remove leader
//! at 910 ms: resize 5                            the operator adds or removes members; also `add-learner`
//! at 940 ms: stop leader                         shuts down in an orderly way and restarts
//! at 950 ms: compact
//! at 955 ms: fill-disk 1                         also `fill-tables`; `free-disk` ends both
//! at 956 ms: stall-apply all 900 ms              applies nothing for this long
//! at 957 ms: flood 500 ms                        requests of the largest size, whose responses nobody waits for
//! at 960 ms: corrupt 2                           corrupts its log; `damage-tables` is found while it runs
//! at 970 ms: wipe 2                              restarts on an empty disk; after `swap-disk`, `return-disks` undoes it
//! at 980 ms: continue-alone learner              as soon as it has all entries; the others are lost
//! at the end: isolate leader                     this fault lasts until the others have served
//! expect: installed the snapshot                 the trace must contain this text at the end
//! detects: SendsBeforeWrite: was committed as    with this flaw, the run must fail with this text
//! ```
//! `leader`, `follower` and `learner` are such members at that time, `all` are all members.

use anyhow::{Context as _, Result, bail};

use crate::flaw::Flaw;
use crate::network::Time;

/// A parsed script.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Script {
    pub(crate) members: u64,
    /// In microseconds on the members' clocks.
    pub(crate) round_trip: u64,
    pub(crate) has_large_values: bool,
    pub(crate) steps: Vec<(Time, Step)>,
    pub(crate) lasting_fault: Option<Step>,
    /// Texts that the trace must contain.
    pub(crate) expected: Vec<String>,
    /// Flaws with which the run must fail, each with a text of the violation.
    pub(crate) detects: Vec<(Flaw, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Crash { target: Target, power_cut: bool, back_after: Time },
    Isolate(Target),
    Disconnect(u64, u64),
    Heal,
    Delay(Time),
    WriteTime(Time),
    Transfer(Target),
    Remove(Target),
    Stop(Target),
    Compact,
    Resize(usize),
    AddLearner,
    FillDisk(Target),
    FillTables(Target),
    FreeDisk(Target),
    StallApply(Target, Time),
    Flood(Time),
    CorruptLog(Target),
    DamageTables(Target),
    Wipe(Target),
    SwapDisk(Target),
    ReturnDisks,
    ContinueAlone(Target),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    Follower,
    Learner,
    All,
    Member(u64),
}

impl Step {
    /// The members that it concerns, if it names any.
    pub(crate) fn target(mut self) -> Option<Target> {
        self.target_mut().copied()
    }

    /// This step for other members.
    pub(crate) fn at(mut self, target: Target) -> Step {
        self.target_mut().into_iter().for_each(|own| *own = target);
        self
    }

    fn target_mut(&mut self) -> Option<&mut Target> {
        match self {
            Step::Crash { target, .. } | Step::StallApply(target, _) | Step::Isolate(target) => Some(target),
            Step::Transfer(target) | Step::Remove(target) | Step::Stop(target) => Some(target),
            Step::FillDisk(target) | Step::FillTables(target) | Step::FreeDisk(target) => Some(target),
            Step::CorruptLog(target) | Step::DamageTables(target) => Some(target),
            Step::Wipe(target) | Step::SwapDisk(target) | Step::ContinueAlone(target) => Some(target),
            Step::Disconnect(..) | Step::Heal | Step::Delay(_) | Step::WriteTime(_) | Step::Compact => None,
            Step::Resize(_) | Step::AddLearner | Step::Flood(_) | Step::ReturnDisks => None,
        }
    }
}

impl Script {
    /// Parses a script.
    ///
    /// # Errors
    /// The invalid line.
    pub(crate) fn parse(text: &str) -> Result<Script> {
        let mut script = Script { members: 3, ..Script::default() };
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            script.parse_line(line).with_context(|| format!("invalid line in a script: {line}"))?;
        }
        Ok(script)
    }

    fn parse_line(&mut self, line: &str) -> Result<()> {
        if let Some(members) = line.strip_prefix("members ") {
            self.members = members.parse()?;
        } else if let Some(text) = line.strip_prefix("expect: ") {
            self.expected.push(text.to_owned());
        } else if let Some(rest) = line.strip_prefix("detects: ") {
            let (flaw, text) = rest.split_once(": ").unwrap_or((rest, ""));
            self.detects.push((Flaw::from_name(flaw).context("unknown flaw")?, text.to_owned()));
        } else if let Some(time) = line.strip_prefix("round-trip ") {
            self.round_trip = parse_millis(time)?;
        } else if line == "large-values" {
            self.has_large_values = true;
        } else if let Some(step) = line.strip_prefix("at the end: ") {
            self.lasting_fault = Some(parse_step(step)?);
        } else {
            let (at, step) = line.strip_prefix("at ").and_then(|rest| rest.split_once(": ")).context("no time")?;
            self.steps.push((parse_millis(at)?, parse_step(step)?));
        }
        Ok(())
    }
}

fn parse_step(text: &str) -> Result<Step> {
    Ok(match text.split(' ').collect::<Vec<_>>()[..] {
        [how @ ("kill" | "power-cut"), target, "back", "after", time, "ms"] => {
            let back_after = parse_millis(&format!("{time} ms"))?;
            let target = parse_target(target.trim_end_matches(','))?;
            Step::Crash { target, power_cut: how == "power-cut", back_after }
        }
        ["isolate", target] => Step::Isolate(parse_target(target)?),
        ["disconnect", one, other] => Step::Disconnect(one.parse()?, other.parse()?),
        ["heal"] => Step::Heal,
        ["write-time", time, "ms"] => Step::WriteTime(parse_millis(&format!("{time} ms"))?),
        ["delay", time, "ms"] => Step::Delay(parse_millis(&format!("{time} ms"))?),
        ["transfer", to] => Step::Transfer(parse_target(to)?),
        ["remove", target] => Step::Remove(parse_target(target)?),
        ["stop", target] => Step::Stop(parse_target(target)?),
        ["compact"] => Step::Compact,
        ["corrupt", target] => Step::CorruptLog(parse_target(target)?),
        ["resize", size] => Step::Resize(size.parse()?),
        ["add-learner"] => Step::AddLearner,
        ["fill-disk", target] => Step::FillDisk(parse_target(target)?),
        ["fill-tables", target] => Step::FillTables(parse_target(target)?),
        ["free-disk", target] => Step::FreeDisk(parse_target(target)?),
        ["stall-apply", target, time, "ms"] => {
            Step::StallApply(parse_target(target)?, parse_millis(&format!("{time} ms"))?)
        }
        ["flood", time, "ms"] => Step::Flood(parse_millis(&format!("{time} ms"))?),
        ["damage-tables", target] => Step::DamageTables(parse_target(target)?),
        ["wipe", target] => Step::Wipe(parse_target(target)?),
        ["swap-disk", target] => Step::SwapDisk(parse_target(target)?),
        ["return-disks"] => Step::ReturnDisks,
        ["continue-alone", target] => Step::ContinueAlone(parse_target(target)?),
        _ => bail!("unknown step"),
    })
}

fn parse_target(text: &str) -> Result<Target> {
    Ok(match text {
        "leader" => Target::Leader,
        "follower" => Target::Follower,
        "learner" => Target::Learner,
        "all" => Target::All,
        id => Target::Member(id.parse()?),
    })
}

fn parse_millis(text: &str) -> Result<Time> {
    Ok(text.strip_suffix(" ms").context("no time in ms")?.parse::<Time>()? * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_parsed_or_rejected() {
        let text = "# x\nmembers 5\nat 4 ms: power-cut leader, back after 20 ms\nexpect: a b\ndetects: LosesWrites\n";
        let crash = Step::Crash { target: Target::Leader, power_cut: true, back_after: 20_000 };
        let steps = vec![(4_000, crash)];
        let detects = vec![(Flaw::LosesWrites, String::new())];
        let expected = Script { members: 5, steps, expected: vec!["a b".into()], detects, ..Script::default() };
        assert_eq!(Script::parse(text).unwrap(), expected);
        for invalid in ["at 4: heal", "at 4 ms: help", "kill 1", "at 4 ms: kill x, back after 1 ms", "detects: it"] {
            assert!(Script::parse(invalid).is_err(), "{invalid}");
        }
    }
}
