//! What happens to the store: outages, losses, and restores after which the history goes on.

use anyhow::{Result, ensure};

use super::listing::{Claim, Point};
use super::model::State;
use super::probe::Probe;
use super::queue::Queue;
use super::steps::choose;
use super::violation::require;
use super::world::World;

impl World {
    pub(super) fn compact_etcd(&mut self) -> Result<()> {
        self.source.compact(self.model.current().revision)
    }

    pub(super) fn add_user(&mut self) -> Result<()> {
        let name = format!("user{}", self.model.next_id());
        self.source.add_user(&name)
    }

    /// The store dies, and comes back with its data.
    pub(super) fn interrupt_source(&mut self) -> Result<()> {
        let notices = self.read_notices().len();
        let was_healthy = self.is_agent_writing() && !self.is_receiver_down && self.is_agent_free_of_alarms();
        self.source.kill();
        if was_healthy {
            self.require_alarm_about_dead_source(notices)?;
        }
        self.source.start()
    }

    /// The store comes back without its data. The bucket stays.
    pub(super) fn empty_source(&mut self) -> Result<()> {
        self.oracle.note_emptied_source();
        let data_dir = self.new_data_dir();
        self.continue_on(&data_dir, &State::default())
    }

    /// Saves a snapshot of the store, without the backup.
    pub(super) fn save_source(&mut self) -> Result<()> {
        let saved = self.shell.run(&format!("{} snapshot save saved.db", self.source.ctl()))?;
        ensure!(saved.code == 0, "{}", saved.summary);
        self.saved_state = Some(self.model.current().clone());
        Ok(())
    }

    /// Puts the store back to that snapshot, with the same IDs and revisions. The bucket stays.
    pub(super) fn set_source_back(&mut self) -> Result<()> {
        // a queue may no longer have the messages of earlier checkpoints
        let Some(state) = self.saved_state.clone().filter(|_| self.queue.is_none()) else { return Ok(()) };
        let data_dir = self.new_data_dir();
        let restored = self.shell.run(&format!("utl snapshot restore saved.db --data-dir {data_dir}"))?;
        ensure!(restored.code == 0, "{}", restored.summary);

        self.model.was_set_back = true;
        // nothing tells which content of a name these keys meant
        for object in self.unavailable_objects(&state) {
            self.model.note_ambiguous(object);
        }
        self.continue_on(&data_dir, &state)
    }

    /// The store is lost, and perhaps the bucket. A complete point is restored, and Milvus continues on it: the
    /// newest, a recent one, or one after which Milvus will use a name again.
    pub(super) fn restore(&mut self, choice: usize) -> Result<()> {
        self.refresh_listing()?;
        let mut points = self.oracle.listing.points_with(Claim::Complete);
        let is_before_flush = |point: &Point| self.model.is_before_flush(point.revision);
        if choice >= 60 && points.iter().any(is_before_flush) {
            points.retain(is_before_flush);
        }
        let recent = points.into_iter().rev().take(if choice < 30 { 1 } else { 8 });
        let Some(point) = choose(recent, choice / 3) else { return Ok(()) };
        let Probe::Restored(restored) = self.probe_complete(point)? else { return Ok(()) };
        let state = restored.state;
        if state.collections.is_empty() {
            return Ok(());
        }

        self.source.kill();
        let had_milvus = self.milvus.take().is_some();
        let queue_flag = self.queue.as_ref().map_or("", |queue| {
            queue.close();
            " --move-queue-aside"
        });
        let scope = match choice % 3 {
            0 => {
                self.shell.record("rm -r bucket");
                std::fs::remove_dir_all(self.shell.dir.join("bucket"))?;
                ""
            }
            1 if self.unavailable_objects(&state).is_empty() => "--metadata-only",
            _ => "--into-existing",
        };
        let data_dir = self.new_data_dir();
        let target = format!("--timeline {} --at {} --data-dir {data_dir}", point.timeline, point.revision);
        let command = format!("backup restore --config eyrie.yaml {target} {scope}{queue_flag}{}", self.identities());
        let mut outcome = self.shell.run(&command)?;
        // `list` calls a point complete whatever the row log has
        if outcome.code == 2 && self.damage.has_lost_rows && outcome.summary.contains("row log is damaged") {
            outcome = self.shell.run(&format!("{command} --partial"))?;
        }
        require!(outcome.code == 0, "a complete point cannot be restored in place", "{}", outcome.summary);
        std::fs::create_dir_all(self.shell.dir.join("bucket"))?;
        self.queue.as_mut().map(Queue::reopen).transpose()?;
        had_milvus.then(|| self.start_milvus()).transpose()?;

        let wrong = self.unavailable_objects(&state);
        require!(wrong.is_empty(), "a restore in place leaves wrong objects", "{wrong:?}\n{}", outcome.summary);
        self.continue_on(&data_dir, &state)?;
        let is_more_open = state.needs_login && !self.source.needs_login;
        require!(!is_more_open, "a restored store needs no login", "{}", outcome.summary);
        Ok(())
    }

    /// Starts the store on a data directory that must have the keys of `expected`.
    pub(super) fn continue_on(&mut self, data_dir: &str, expected: &State) -> Result<()> {
        if self.writer.is_some() || self.paused.is_some() {
            self.model.note_unfinished_copies();
        }
        self.oracle.taken_write_ms = None;
        self.source.start_on(data_dir)?;

        let (revision, keys) = self.source.read()?;
        let state =
            State { revision, needs_login: self.source.needs_login, ..expected.without_omitted_segments(&keys) };
        require!(state.keys() == keys, "a restored store has wrong keys", "{keys:?}\ninstead of\n{:?}", state.keys());
        self.shell.record(format!("# the source is at revision {revision}"));
        self.model.push(state);
        Ok(())
    }

    fn new_data_dir(&mut self) -> String {
        format!("data{}", self.model.next_id())
    }
}
