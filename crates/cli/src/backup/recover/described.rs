//! Completes the flags of `recover` with the archive's description of the installation, and with the user's secrets.

use std::io::IsTerminal;

use eyrie_agent::recovery;
use eyrie_archive::config::Config;
use eyrie_archive::setup::Setup;
use eyrie_archive::{Archive, Result};
use eyrie_disk::datadir::DataDirFormat;
use eyrie_object_storage::bucket::Secret;
use eyrie_restore::render::Operation;
use eyrie_restore::whole::{AgentRequest, ClusterTarget, Invocation};
use eyrie_text::printable;

use super::Recover;
use crate::backup::init::ask_hidden;
use crate::backup::restore::{new_token, single_member};
use crate::backup::{Output, invalid, whole};

impl Recover {
    /// The new store, and what the restore knows of this process. A machine without a configuration also gets an agent.
    pub(super) async fn choose_installation(
        &self,
        config: &Config,
        archive: &Archive,
    ) -> Result<(ClusterTarget, Invocation)> {
        // The newest one, whatever point in time is restored. The plan warns of settings that cannot be read.
        let setup = recovery::read_last_setup(archive, None).await.ok().flatten();
        let store = setup.as_ref().and_then(Setup::local_store);
        let format = match self.store.as_deref() {
            Some("eyrie") => DataDirFormat::Eyrie,
            Some(_) => DataDirFormat::Etcd,
            None => recovery::choose_format(store.as_ref()),
        };
        let data_dir = self
            .data_dir
            .clone()
            .unwrap_or_else(|| recovery::choose_data_dir(store.as_ref(), &config.source.endpoints));
        let cluster = ClusterTarget { format, ..single_member(&data_dir, &new_token(archive).await?)? };

        let mut invocation = whole::invocation(&self.settings, config, &self.identity, Operation::Recover);
        invocation.shows_plan = !self.yes;
        invocation.last_data_dir = store.map(|store| store.data_dir);
        if let (Some(setup), None, None) = (&setup, &invocation.config_file, config.archive.as_of) {
            let program =
                std::env::current_exe().map_err(|error| invalid(format!("cannot find this program: {error}")))?;
            let ask = |title: &str| match self.dry_run {
                true => None,
                false => self.ask_secret(&format!("{title} (for the agent; Enter skips it)")),
            };
            let is_replica = archive.read_recent_catalog().await?.catalog.replica().is_some();
            let key_file = invocation.key_file.as_deref();
            invocation.agent = AgentRequest::new(setup, config, is_replica, key_file, program, &ask).ok();
        }
        Ok((cluster, invocation))
    }

    /// `None` for an empty response, without a terminal, and with `--yes`.
    pub(super) fn ask_secret(&self, title: &str) -> Option<Secret> {
        if self.yes || self.output == Output::Json || !std::io::stdin().is_terminal() {
            return None;
        }
        ask_hidden(&format!("Type the {} (not shown): ", printable(title))).map(Secret::new)
    }
}
