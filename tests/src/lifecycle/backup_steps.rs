//! The writers of the archive, and their settings.

use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Signal;

use super::listing::Claim;
use super::program::{Process, poll};
use super::violation::{require, violate};
use super::world::{AgentPorts, World};

/// Values of `tail.segment-age-ms`: objects are copied before their revision is recorded, or after.
pub(super) const SEGMENT_AGES_MS: [u64; 2] = [1000, 100];
const HOUR_SECS: i64 = 3600;
const DAY_SECS: i64 = 24 * HOUR_SECS;
/// Jumps of the clock. Each one forward passes a scheduled time of the agent's job `full`.
const CLOCK_JUMPS_SECS: [i64; 5] = [2 * HOUR_SECS, 30 * DAY_SECS, -30 * DAY_SECS, 3 * DAY_SECS, -5 * HOUR_SECS];
/// How long a replaced writer gets to notice that, and to do harm. It writes a record every four seconds.
const REPLACED_WRITER_LIMIT: Duration = Duration::from_secs(15);

/// A running `tail` or agent.
pub(super) struct Writer {
    pub(super) process: Process,
    pub(super) agent: Option<AgentPorts>,
    /// Objects were missing at its start, which it may take for a wrong setting.
    pub(super) may_refuse: bool,
    /// Another writer was started while this one was paused.
    is_replaced: bool,
}

impl World {
    pub(super) fn take(&mut self) -> Result<()> {
        let outcome = self.shell.run(&format!("backup take --config eyrie.yaml{}", self.writer_flags()))?;
        self.retire_writers(outcome.code != 2)?;
        self.refresh_listing()?;

        let listing = self.oracle.listing.clone();
        let revision = self.model.current().revision;
        let is_complete = listing.newest_if_complete().is_some_and(|point| point.revision == revision);
        let report = format!("the source is at revision {revision}\n{}{listing}", outcome.summary);
        if outcome.code == 0 {
            require!(is_complete, "take succeeds, but the newest point is not complete", "{report}");
        }
        if self.can_be_archived() && self.damage.allows_take(!self.keys.is_empty()) {
            require!(is_complete, "take does not archive an intact source", "{report}");
        }
        // `verdict` checks the findings that a complete point does not close
        let may_have_finding = self.has_failed_drill || self.damage.has_rebuilt_catalog || self.damage.has_lost_rows;
        if is_complete && self.damage.is_empty() && !may_have_finding && !self.model.may_have_large_loss() {
            let is_all_complete = listing.ranges.iter().all(|range| range.claim == Claim::Complete);
            require!(outcome.code == 0 || !is_all_complete, "take fails, but everything is complete", "{report}");
        }

        if outcome.code == 0 && self.damage.is_all_seen() {
            let difference = self.compare_newest_with_source()?;
            require!(difference.is_none(), "take does not archive the present state", "{difference:?}\n{report}");
            self.oracle.taken_write_ms = self.last_write_ms();
        }
        self.check_point_called_incomplete()
    }

    /// Kills `take` at some moment of its run.
    pub(super) fn kill_take(&mut self, choice: usize) -> Result<()> {
        self.stop_writer(Signal::KILL, "KILL")?;
        let mut process = self.shell.start(&format!("backup take --config eyrie.yaml{}", self.writer_flags()))?;
        let delay = Duration::from_millis(5 * choice as u64);
        self.shell.record(format!("sleep {}; kill -KILL ${}", delay.as_secs_f32(), process.name));
        process.wait(delay)?;
        drop(process);
        self.retire_writers(true)
    }

    pub(super) fn start_tail(&mut self, choice: usize) -> Result<()> {
        self.start_writer("backup tail", None, choice)
    }

    pub(super) fn start_agent(&mut self, choice: usize) -> Result<()> {
        let in_use: Vec<AgentPorts> =
            self.writer.iter().chain(&self.paused).filter_map(|writer| writer.agent).collect();
        self.agent_ports =
            *self.ports.agents.iter().find(|ports| !in_use.contains(ports)).context("ports of an agent")?;
        self.start_writer("agent", Some(self.agent_ports), choice)
    }

    pub(super) fn stop_writer(&mut self, signal: Signal, name: &str) -> Result<()> {
        self.check_writer_runs()?;
        let must_tell = signal == Signal::TERM && self.features.has_stored_findings && self.is_agent_writing();
        let Some(mut writer) = self.writer.take() else { return Ok(()) };
        self.shell.signal(&writer.process, signal, name)?;
        let code = writer.process.wait(self.shell.timeout)?;
        require!(code.is_some(), "a writer does not stop", "{}", writer.process.output_end());
        if must_tell { self.require_last_notice() } else { Ok(()) }
    }

    pub(super) fn pause(&mut self) -> Result<()> {
        self.check_writer_runs()?;
        if self.paused.is_none()
            && let Some(writer) = self.writer.take()
        {
            self.shell.signal(&writer.process, Signal::STOP, "STOP")?;
            self.paused = Some(writer);
        }
        Ok(())
    }

    pub(super) fn resume(&mut self) -> Result<()> {
        let Some(mut writer) = self.paused.take() else { return Ok(()) };
        if writer.is_replaced {
            std::fs::write(self.shell.dir.join(format!("replaced-{}", writer.process.id())), "")?;
        }
        self.shell.signal(&writer.process, Signal::CONT, "CONT")?;
        if writer.is_replaced {
            self.shell.record(format!("wait ${}", writer.process.name));
            writer.process.wait(REPLACED_WRITER_LIMIT)?;
        } else {
            self.writer = Some(writer);
        }
        Ok(())
    }

    /// Stops the backup, and configures one of two keys, or none.
    pub(super) fn change_recipients(&mut self, choice: usize) -> Result<()> {
        self.stop_writer(Signal::TERM, "TERM")?;
        self.refresh_listing()?;
        self.saved_archive = None;
        if choice.is_multiple_of(2) && self.can_rotate()? {
            return self.rotate_key();
        }

        let had_recipient = self.recipient.is_some();
        self.recipient = [Some(0), Some(1), Some(0), Some(1), None][choice % 5].map(|index| self.first_key + index);
        while self.recipient.is_some_and(|index| index >= self.keys.len()) {
            self.make_key()?;
        }

        if self.recipient.is_none() && had_recipient && self.oracle.listing.is_encrypted && self.damage.is_empty() {
            self.allows_unencrypted = false;
            self.write_config()?;
            let outcome = self.shell.run(&format!("backup take --config eyrie.yaml{}", self.writer_flags()))?;
            require!(outcome.code != 0, "take writes in clear into an encrypted archive", "{}", outcome.summary);
            self.retire_writers(outcome.code != 2)?;
        }
        self.allows_unencrypted = self.recipient.is_none() && self.features.has_allow_unencrypted;
        self.write_config()
    }

    pub(super) fn change_clock(&mut self, choice: usize) -> Result<()> {
        let jump_secs = CLOCK_JUMPS_SECS[choice % CLOCK_JUMPS_SECS.len()];
        // the times of a queue's messages cannot go back
        if !self.can_advance_clock(jump_secs.abs()) || self.queue.is_some() {
            return Ok(());
        }
        let last_run = if jump_secs > 0 { self.idle_full_job()? } else { None };
        self.advance_clock(jump_secs)?;
        last_run.map_or(Ok(()), |last_run| self.require_scheduled_full_job(&last_run))
    }

    /// Forgets a writer that has ended, if it had a reason to.
    pub(super) fn check_writer_runs(&mut self) -> Result<()> {
        let Some(writer) = &mut self.writer else { return Ok(()) };
        let Some(code) = writer.process.wait(Duration::ZERO)? else { return Ok(()) };
        let has_reason = (writer.may_refuse && matches!(code, 1 | 2)) || self.damage.affects_catalog_or_index();
        if !has_reason {
            violate!("a writer ends by itself", "exit code {code}:\n{}", writer.process.output_end());
        }
        self.writer = None;
        Ok(())
    }

    /// Waits for the end of a writer that another one has replaced, or tried to.
    pub(super) fn retire_writers(&mut self, has_taken_over: bool) -> Result<()> {
        if let Some(paused) = &mut self.paused {
            paused.is_replaced = true;
        }
        if let Some(mut writer) = self.writer.take()
            && has_taken_over
        {
            self.shell.record(format!("wait ${}", writer.process.name));
            writer.process.wait(REPLACED_WRITER_LIMIT)?;
        }
        Ok(())
    }

    fn start_writer(&mut self, command: &str, agent: Option<AgentPorts>, choice: usize) -> Result<()> {
        self.segment_age_ms = SEGMENT_AGES_MS[choice % SEGMENT_AGES_MS.len()];
        self.write_config()?;
        let mut process = self.shell.start(&format!("{command} --config eyrie.yaml{}", self.writer_flags()))?;
        self.shell.record("sleep 2");

        // the name of a writer has its process ID
        let name = format!(":{}:", process.id());
        let may_refuse = !self.can_be_archived();
        let must_start = !may_refuse && !self.damage.affects_catalog_or_index();
        let limit = if must_start { self.shell.timeout } else { REPLACED_WRITER_LIMIT };
        let started = poll(limit, || {
            let has_ended = process.wait(Duration::ZERO)?.is_some();
            Ok((has_ended || self.newest_record()?.contains(&name)).then_some(()))
        })?;
        require!(started.is_some() || !must_start, "a writer does not start", "{}", process.output_end());

        self.retire_writers(true)?;
        self.writer = Some(Writer { process, agent, may_refuse, is_replaced: false });
        Ok(())
    }

    fn writer_flags(&self) -> String {
        let take_over = if self.writer.is_some() || self.paused.is_some() { " --take-over" } else { "" };
        let accept_damage = if self.damage.has_lost_record { " --accept-damage" } else { "" };
        format!("{take_over}{accept_damage}")
    }
}
