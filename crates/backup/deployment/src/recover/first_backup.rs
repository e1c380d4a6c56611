//! Runs the shards of a first backup with the workers of a recovery. The shards keep receipts in the archive, so this
//! needs no journal to continue.

use eyrie_text::command_name;

use super::diagnosis::refusal;
use super::task::{Order, Taken, Task};
use super::{Part, Recovery};
use crate::Result;

impl Recovery<'_> {
    /// Copies Milvus's objects into the archive with `count` workers. The agent adopts the copies when it starts.
    ///
    /// # Errors
    /// The agent runs, a recovery is unfinished, or a worker has failed.
    pub fn take_shares(&mut self, count: u32) -> Result<Taken> {
        // its workers must not be ended
        if self.site.read_journal()?.is_some() {
            return Err(refusal("a recovery of this Milvus is unfinished").advise(concat!(
                "finish it with `",
                command_name!("recover"),
                "`, or omit --workers"
            )));
        }
        if self.site.is_started(Part::Agent)? {
            return Err(refusal("the agent is running, and copies the objects itself").advise("omit --workers"));
        }
        self.site.end_workers()?;

        let orders: Vec<Order> = (1..=count).map(|number| self.order(Task::TakeShare { number, count })).collect();
        let mut all = Taken::default();
        for reply in self.site.run_workers(&orders, self.progress)? {
            let taken: Taken = reply.parse()?;
            all.objects += taken.objects;
            all.bytes += taken.bytes;
            all.copied_before += taken.copied_before;
            all.skipped_because = all.skipped_because.or(taken.skipped_because);
        }
        Ok(all)
    }
}
