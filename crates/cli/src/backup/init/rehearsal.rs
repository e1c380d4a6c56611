//! Plans a recovery as `recover` would, and does not carry it out.

use std::time::Duration;

use eyrie_agent::init::Prepared;
use eyrie_deployment::compose::ComposeSite;
use eyrie_deployment::init::config::IDENTITY;
use eyrie_deployment::kubernetes::{Kubectl, KubernetesSite};
use eyrie_deployment::recover::task::Rehearsed;
use eyrie_deployment::recover::{Choice, Options, Recovery, Site};
use eyrie_deployment::{Error, ErrorKind, Result};
use eyrie_milvus_settings::Secret;
use eyrie_text::command_name;

use super::{Init, facts, find_project, inside};

/// The limit of each wait of the worker.
pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Rehearsal {
    /// Why a recovery would fail.
    pub(super) failure: Option<Error>,
    pub(super) found: Rehearsed,
    pub(super) warnings: Vec<String>,
}

impl Init {
    pub(super) fn rehearse(&self, prepared: &Prepared) -> Rehearsal {
        let mut rehearsal = Rehearsal::default();
        let has_key = prepared.files.secrets.contains_key(IDENTITY);
        let planned = match self.open_site(&mut rehearsal.warnings) {
            Err(error) => Err(error),
            Ok(_) if !has_key => {
                facts::note("Recovery  not checked, because the agent has no private key");
                return rehearsal;
            }
            Ok(Some(mut site)) => Recovery { site: site.as_mut(), options: &latest(), progress: &|_| {} }.rehearse(),
            Ok(None) => inside::rehearse(prepared.site.as_ref(), &prepared.files),
        };
        match planned {
            Ok(found) => {
                facts::note(concat!("Recovery  checked with a dry run of `", command_name!("recover"), "`"));
                Rehearsal { found, ..rehearsal }
            }
            Err(error) => Rehearsal { failure: Some(error), ..rehearsal },
        }
    }

    /// `None` for a Milvus without containers.
    fn open_site(&self, warnings: &mut Vec<String>) -> Result<Option<Box<dyn Site>>> {
        let site: Box<dyn Site> = match &self.kubernetes {
            _ if self.from.is_some() => return Ok(None),
            Some(release) => {
                let kubectl = Kubectl::new(&release.namespace, self.context.as_deref());
                Box::new(KubernetesSite::open(kubectl, &release.name, WAIT_LIMIT)?)
            }
            None => {
                let site = ComposeSite::open(find_project(&self.compose, self.container.as_deref())?)?;
                warnings.extend(site.find_data_without_volume().map(|path| {
                    format!(
                        "etcd has its data in {path}, which is not on a volume. Whenever etcd's container is replaced, \
                         for example for a new image, Milvus loses ALL collections, and you must run `{recover}`",
                        recover = command_name!("recover")
                    )
                }));
                Box::new(site)
            }
        };

        match &site.layout().store {
            Ok(_) => {}
            Err(cause) if site.layout().is_embedded => {
                return Err(Error::new(
                    ErrorKind::Unsupported,
                    format!("etcd's data cannot be replaced: {}", cause.what()),
                )
                .advise(
                    "stop Milvus, copy etcd's data directory out of the container with `docker cp`, and start Milvus \
                     with the copy mounted at the same path. Then run the same command again",
                ));
            }
            Err(cause) => warnings.push(format!(
                "`recover` cannot replace etcd's data, because {}. `recover` restores everything else, and writes a \
                 snapshot that you restore into etcd yourself",
                cause.what()
            )),
        }
        Ok(Some(site))
    }
}

pub(super) fn latest() -> Options {
    Options {
        choice: Choice { at: Some("latest".to_owned()), ..Choice::default() },
        absolute_at: Some("latest".to_owned()),
        is_queue_empty: false,
        starts_over: false,
        is_dry_run: true,
        snapshot_folder: std::path::PathBuf::new(),
        timeout: WAIT_LIMIT,
        keys: Secret::new(""),
        flags: Vec::new(),
        now_secs: 0,
    }
}
