//! The diagnosis for a Milvus that runs as plain processes, or no longer anywhere. Nothing can stop or start these.

use super::diagnosis::{Case, Diagnosis, refusal};
use super::report::{list_undone, list_warnings};
use super::task::{Findings, StoreFormat};
use super::{Layout, Options, QueueLayout, Replicas, StoreLayout};
use crate::Result;
use crate::init::Locations;

/// Decides what is lost of the Milvus at `root`. A store that does not respond counts as lost: the restore writes a new
/// directory, and leaves the old one alone. Also returns the warnings for a restore.
///
/// # Errors
/// The user must decide, or must stop Milvus first.
pub fn diagnose_plain(findings: &Findings, root: &str, options: &Options) -> Result<(Diagnosis, Vec<String>)> {
    let layout = Layout {
        name: "Milvus".to_owned(),
        root: root.to_owned(),
        version: None,
        topic_prefix: String::new(),
        locations: Locations::default(),
        address: None,
        store: Ok(StoreLayout { members: Vec::new(), mount_paths: Vec::new(), format: StoreFormat::Etcd }),
        is_embedded: false,
        queue: QueueLayout::External(String::new()),
        replicas: Replicas::new(),
        one_worker_because: None,
        status_command: "eyrie doctor".to_owned(),
    };
    let case = Case { findings, layout: &layout, options, members_with_data: 0, is_half_restored: false };
    let diagnosis = case.diagnose()?;

    match (&diagnosis, &findings.live) {
        (Diagnosis::Restore(reason, _), Ok(live)) if live.is_running => {
            Err(refusal(format!("a restore is needed, because {reason}, but Milvus is running"))
                .advise("stop Milvus, wait until its sessions have ended (up to a minute), and run this again"))
        }
        (Diagnosis::Restore(_, preview), _) => {
            let warnings = [list_warnings(&case, preview), list_undone(&case, preview)].concat();
            Ok((diagnosis, warnings))
        }
        _ => Ok((diagnosis, Vec::new())),
    }
}
