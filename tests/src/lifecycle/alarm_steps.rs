//! What keeps a backup from being protected although its archive is intact: risks, a receiver, a login, a job.

use crate::backup::ALL_RISKS;
use anyhow::Result;
use rustix::process::Signal;

use super::program::poll;
use super::source::PASSWORD;
use super::violation::require;
use super::world::World;
use crate::fake_milvus::{FakeMilvus, State};
use crate::place::Place;

impl World {
    /// Accepts every risk, and tests a restore. Only then can `status` pass.
    pub(super) fn complete_setup(&mut self) -> Result<()> {
        self.refresh_listing()?;
        let can_answer = self.paused.is_none() && self.is_writer_responsive() && self.damage.is_without_trace();
        if !self.features.has_stored_findings || !can_answer || self.oracle.listing.newest_if_complete().is_none() {
            return Ok(());
        }
        let outcome = self.shell.run(&format!("backup acknowledge --config eyrie.yaml --risk {ALL_RISKS}"))?;
        require!(outcome.code == 0, "risks cannot be accepted", "{}", outcome.summary);
        self.drill(0)
    }

    /// The receiver of notifications fails, or works again.
    pub(super) fn toggle_receiver(&mut self) -> Result<()> {
        self.is_receiver_down ^= true;
        let marker = self.shell.dir.join("receiver-down");
        self.shell.record(if self.is_receiver_down { "touch receiver-down" } else { "rm receiver-down" });
        Ok(if self.is_receiver_down { std::fs::write(marker, "") } else { std::fs::remove_file(marker) }?)
    }

    /// Starts a stand-in for Milvus's API, which has no collections, and asks for the present password.
    pub(super) fn start_milvus(&mut self) -> Result<()> {
        let state = State { version: "v2.3.5", login: Some(self.milvus_login()), ..State::default() };
        self.milvus = Some(FakeMilvus::start(&Place::Host, self.ports.milvus, state)?);
        Ok(())
    }

    /// Milvus gets another password than the configuration has, or that one again.
    pub(super) fn toggle_password(&mut self) -> Result<()> {
        let Some(milvus) = &self.milvus else { return Ok(()) };
        self.is_password_changed ^= true;
        self.shell.record(format!("# Milvus's login is now {}", self.milvus_login()));
        milvus.state().login = Some(self.milvus_login());

        self.refresh_listing()?;
        if self.is_password_changed && !self.oracle.listing.ranges.is_empty() && self.damage.is_empty() {
            self.require_finding("login_rejected", true)?;
        }
        Ok(())
    }

    /// The agent's job `full` fails until the folder for its temporary files is back. A restart does not end that finding.
    pub(super) fn fail_job(&mut self, choice: usize) -> Result<()> {
        if !self.features.has_stored_findings || self.idle_full_job()?.is_none() || self.paused.is_some() {
            return Ok(());
        }
        let spool = self.shell.dir.join("spool");
        self.shell.record("rm -r spool; touch spool");
        std::fs::remove_dir_all(&spool)?;
        std::fs::write(&spool, "")?;
        let has_failed = self.run_job("full")?.is_some_and(|result| result == "failed");
        if has_failed {
            self.require_finding("job_failed", true)?;
            self.check_judges()?;
            if choice.is_multiple_of(2) {
                self.stop_writer(Signal::TERM, "TERM")?;
                self.require_finding("job_failed", true)?;
            }
        }

        self.shell.record("rm spool; mkdir spool");
        std::fs::remove_file(&spool)?;
        std::fs::create_dir(&spool)?;
        if self.writer.is_none() {
            self.start_agent(choice)?;
        } else {
            self.run_job("full")?;
        }
        self.require_finding("job_failed", false)
    }

    /// An agent that was the archive's writer has just ended on a signal.
    pub(super) fn require_last_notice(&self) -> Result<()> {
        let notices = self.read_notices();
        let has_told = notices.last().is_some_and(|notice| notice["event"] == "agent-stopped");
        require!(has_told || self.is_receiver_down, "an agent stops without a word", "{notices:?}");
        Ok(())
    }

    /// Waits until `status` on another machine has the finding, or no longer has it.
    fn require_finding(&mut self, code: &str, is_open: bool) -> Result<()> {
        let config = self.write_config_of_new_machine()?;
        let mut status = Default::default();
        let agreed = poll(self.shell.timeout, || {
            status = self.ask(&format!("status --config {config}"))?;
            let agrees = crate::backup::has_finding(&status, code) == is_open;
            if !agrees {
                std::thread::sleep(std::time::Duration::from_secs(1));
            }
            Ok(agrees.then_some(()))
        })?;
        require!(agreed.is_some(), "another machine does not follow a finding", "{code}, {is_open}: {status:#}");
        Ok(())
    }

    fn milvus_login(&self) -> String {
        format!("root:{}", if self.is_password_changed { "changed" } else { PASSWORD })
    }
}
