//! `--workers`: copies the objects with several pods before the agent starts.

use eyrie_deployment::Result;
use eyrie_deployment::init::{AgentState, Site};
use eyrie_deployment::kubernetes::{Kubectl, KubernetesSite};
use eyrie_deployment::recover::Recovery;
use eyrie_text::{byte_size, plural};

use super::rehearsal::{WAIT_LIMIT, latest};
use super::{Init, facts};
use crate::progress::Output;
use crate::progress::workers::WorkerOutput;

impl Init {
    /// The number of workers, if there are several.
    pub(super) fn count_workers(&self) -> Option<u32> {
        self.workers.filter(|count| *count > 1)
    }

    /// The agent must be installed, since the workers have its image, settings and secrets.
    pub(super) fn copy_with_workers(&self, agent: &dyn Site) -> Result<()> {
        let (Some(count), Some(release)) = (self.count_workers(), &self.kubernetes) else { return Ok(()) };
        if agent.state()? != AgentState::Stopped {
            facts::note("Workers   not started: the agent is already running, and copies the objects itself");
            return Ok(());
        }
        eprintln!("Workers   {count} pods copy the objects. If interrupted, run the same command to continue");

        let kubectl = Kubectl::new(&release.namespace, self.context.as_deref());
        let mut site = KubernetesSite::open(kubectl, &release.name, WAIT_LIMIT)?;
        let output = WorkerOutput::new("init", Output::Text);
        let show = |line| output.show(line);
        let taken = Recovery { site: &mut site, options: &latest(), progress: &show }.take_shares(count);
        output.finish();

        let taken = taken.map_err(|error| error.or_advise("run the same command again"))?;
        let copied = format!("{} ({})", plural(taken.objects, "object"), byte_size(taken.bytes));
        facts::note(match (taken.skipped_because, taken.copied_before) {
            (Some(why), _) => format!("Workers   not used, so the agent copies the missing objects: {why}"),
            (None, 0) => format!("Copied    {copied}; the agent adds them to the backup"),
            (None, before) => {
                format!("Copied    {copied}, and {before} in earlier runs; the agent adds them to the backup")
            }
        });
        Ok(())
    }
}
