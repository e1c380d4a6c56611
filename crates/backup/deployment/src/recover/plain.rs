//! A Milvus that runs as plain processes, or no longer anywhere. It gets the same plan as any other, but the user stops and
//! starts its parts.

use super::diagnosis::{Case, Diagnosis, refusal};
use super::journal::requested_point;
use super::task::{Findings, StoreFormat, StoredPointChoice};
use super::{Journal, Layout, Options, QueueLayout, Replicas, StoreLayout};
use crate::Result;
use crate::init::Locations;

/// The machine of such a Milvus.
#[derive(Debug)]
pub struct Host<'a> {
    layout: Layout,
    options: &'a Options,
}

impl<'a> Host<'a> {
    /// The machine of the Milvus at `root`. `rocksmq` is the folder of its queue, if it has one.
    pub fn new(root: &str, rocksmq: Option<String>, options: &'a Options) -> Self {
        let layout = Layout {
            name: "Milvus".to_owned(),
            root: root.to_owned(),
            version: None,
            topic_prefix: String::new(),
            woodpecker_prefix: None,
            locations: Locations::default(),
            address: None,
            store: Ok(StoreLayout { members: Vec::new(), mount_paths: Vec::new(), format: StoreFormat::Etcd }),
            is_embedded: false,
            queue: rocksmq.map_or(QueueLayout::External(String::new()), QueueLayout::Rocksmq),
            replicas: Replicas::new(),
            one_worker_because: None,
            status_command: "eyrie doctor".to_owned(),
        };
        Self { layout, options }
    }

    /// The point in time to examine.
    pub fn requested_point(&self) -> StoredPointChoice {
        requested_point(&self.layout, self.options)
    }

    /// Decides what is lost, and plans the steps; none if nothing is lost.
    ///
    /// # Errors
    /// The user must decide, or must stop Milvus or its backup first.
    pub fn plan(&self, findings: &Findings, does_milvus_respond: bool) -> Result<(Diagnosis, Option<Journal>)> {
        let Self { layout, options } = self;
        let case = Case { findings, layout, options, members_with_data: 0, is_half_restored: false };
        let diagnosis = case.diagnose()?;

        // Nothing here can stop Milvus and its agent, as a platform would for a rollback.
        if let Diagnosis::Restore(reason, _) = &diagnosis {
            case.check_no_follower()?;
            if does_milvus_respond || findings.live.as_ref().is_ok_and(|live| live.is_running) {
                return Err(refusal(format!(
                    "Milvus is running, so the restore cannot start. A restore is needed, because {reason}"
                ))
                .advise(
                    "stop Milvus, wait until its sessions in etcd have expired (up to a minute), and run this \
                     command again",
                ));
            }
        }

        let journal = Journal::plan(&case, &diagnosis);
        Ok((diagnosis, journal))
    }
}
