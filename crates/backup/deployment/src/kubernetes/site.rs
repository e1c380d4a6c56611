//! Stops and starts the parts of a release, and runs its workers.

use std::time::Duration;

use serde_json::Value;

use super::job::{RECOVERY_LABEL, WorkerPod, claim_of};
use super::journal::StoredJournal;
use super::layout::{self, MemberVolume};
use super::stop::{self, Remains};
use super::{Kubectl, Mount, Objects, Release, Workload, discover, neighbors, worker};
use crate::json::text;
use crate::limits::{AGENT_CATCH_UP, HEARTBEAT_EVERY};
use crate::recover::task::{Order, Reply};
use crate::recover::{
    Access, Heartbeat, Journal, Layout, Neighbor, Part, Progress, Replicas, Site, StoreLayout, wait_until,
};
use crate::{Error, ErrorKind, Result};
use eyrie_milvus_settings::{Overrides, Storage};

/// While a `Milvus` resource has this annotation, its operator changes nothing.
const PAUSE_ANNOTATION: &str = "milvus.io/pause-reconcile";

/// A release in Kubernetes, with its backup agent.
#[derive(Debug)]
pub struct KubernetesSite {
    kubectl: Kubectl,
    release: Release,
    agent: Workload,
    layout: Layout,
    member_volumes: Vec<MemberVolume>,
    milvus_mounts: Vec<Mount>,
    stored: StoredJournal,
    heartbeat: Heartbeat,
    timeout: Duration,
}

impl KubernetesSite {
    /// Finds the release. `timeout` limits each wait.
    ///
    /// # Errors
    /// Milvus or its agent is not installed.
    pub fn open(kubectl: Kubectl, name: &str, timeout: Duration) -> Result<Self> {
        let release = discover(&kubectl, name, &Overrides::default())?;
        let full_name = format!("{}/{name}", kubectl.namespace());
        let agent = release.require_agent(kubectl.namespace())?.clone();
        if let Some(set) = release.milvus.iter().find(|workload| workload.loses_claims_at_stop()) {
            return Err(Error::unsupported(format!("stopping Milvus would delete the PVCs of {}", set.key()))
                .advise("set persistentVolumeClaimRetentionPolicy.whenScaled to Retain in that StatefulSet"));
        }

        let stored = StoredJournal::read(&kubectl, name)?;
        // what runs may have been scaled since the journal was written
        let size_before = |workload: &Workload| {
            stored.journal().filter(|_| workload.replicas == 0)?.replicas.get(&workload.key()).copied()
        };
        let store = layout::read_store(&kubectl, &release, release.store.as_ref().and_then(size_before));
        let member_volumes = store.as_ref().map(|(_, volumes)| volumes.clone()).unwrap_or_default();
        let mut replicas = layout::replicas(&release, member_volumes.len());
        let workloads = release.milvus.iter().chain(&release.store).chain(&release.agent);
        replicas.extend(workloads.filter_map(|workload| Some((workload.key(), size_before(workload)?))));

        let layout = Layout {
            name: full_name,
            root: release.settings.etcd.root_path.clone(),
            version: release.version.clone(),
            topic_prefix: release.settings.topic_prefix.clone(),
            woodpecker_prefix: Some(release.settings.woodpecker_prefix.clone()),
            locations: release.record.list_accepted(&release.settings),
            address: release.service.as_ref().map(|service| format!("{service}:{}", release.settings.port)),
            store: store.map(|(store, _)| store),
            is_embedded: release.settings.etcd.embedded_dir.is_some(),
            queue: layout::queue_layout(&release),
            replicas,
            one_worker_because: matches!(release.settings.storage, Storage::Local { .. })
                .then_some("the objects are on a volume that only one node can mount"),
            status_command: kubectl.tool.command_line(&["get", "pods"]),
        };
        let milvus_mounts = layout::milvus_mounts(&release);
        let heartbeat = Heartbeat::default();
        Ok(Self { kubectl, release, agent, layout, member_volumes, milvus_mounts, stored, heartbeat, timeout })
    }

    fn workloads(&self, part: Part) -> &[Workload] {
        match part {
            Part::Milvus => &self.release.milvus,
            Part::Agent => self.release.agent.as_slice(),
            Part::Store => self.release.store.as_slice(),
        }
    }

    fn scale(&self, workload: &Workload, replicas: u32) -> Result<()> {
        self.kubectl.request(&["scale", &workload.key(), &format!("--replicas={replicas}")]).map(drop)
    }

    fn annotate_operated(&self, part: Part, annotation: &str) -> Result<()> {
        if part != Part::Milvus || !self.release.is_operated {
            return Ok(());
        }
        let args = ["annotate", "--overwrite", "milvuses.milvus.io", &self.release.name, annotation];
        self.kubectl.request(&args).map(drop)
    }

    /// Creates the claim of a member if it was deleted, as its `StatefulSet` would.
    fn ensure_claim(&self, volume: &MemberVolume) -> Result<()> {
        let Some(claim) = &volume.new_claim else { return Ok(()) };
        let name = text(&claim["metadata"]["name"]);
        let exists = wait_until(self.timeout, || {
            Ok(match self.kubectl.get("persistentvolumeclaim", name)? {
                Some(found) if !found["metadata"]["deletionTimestamp"].is_null() => {
                    Err(format!("the PVC {name} is still being deleted"))
                }
                found => Ok(found.is_some()),
            })
        })?;
        if exists { Ok(()) } else { self.kubectl.submit("create", claim).map(drop) }
    }

    fn worker_pod(&self, access: Access, archive_folder: Option<&str>) -> Result<WorkerPod> {
        let claims = self.kubectl.list_usable_claims()?;
        let mut of_milvus = self.milvus_mounts.iter().filter_map(|mount| claim_of(mount.volume.as_ref()?));
        if let Some(missing) = of_milvus.find(|claim| !claims.iter().any(|usable| usable == claim)) {
            return Err(Error::new(ErrorKind::NotFound, format!("Milvus's PVC {missing} was deleted"))
                .advise("create the PVC again, for example with `helm upgrade`, and run this command again"));
        }

        // Other claims may be bound to another zone than the volume that the worker needs.
        let of_archive = archive_folder.and_then(|folder| self.agent.mount_of(folder));
        let mut pod = WorkerPod::of_agent(&self.agent, |claim, volume| {
            let is_archive = of_archive.as_ref().is_some_and(|archive| archive.mount["name"] == volume);
            is_archive || (access == Access::ReadMilvus && claims.iter().any(|usable| usable == claim))
        });
        match access {
            Access::Archive => {}
            Access::ReadMilvus | Access::WriteMilvus => {
                let is_writable = access == Access::WriteMilvus;
                for mount in &self.milvus_mounts {
                    pod.mount(mount, text(&mount.mount["mountPath"]), is_writable);
                }
                if is_writable && !self.milvus_mounts.is_empty() {
                    pod.act_as(&self.release.milvus[0]);
                }
            }
            Access::ReadMember(index) | Access::WriteMember(index) => {
                pod.mount(&self.member_volumes[index].mount, StoreLayout::MOUNT, access == Access::WriteMember(index));
                pod.act_as(self.release.store.as_ref().unwrap_or(&self.release.milvus[0]));
            }
        }
        pod.join_holders(&self.kubectl.list("pods", "")?);
        Ok(pod)
    }

    fn run_job(&mut self, job: &Value, orders: &[Order], progress: Progress<'_>) -> Result<Vec<Reply>> {
        let kubectl = &self.kubectl;
        let stored = &mut self.stored;
        let store = move |journal: &Journal| stored.write_heartbeat(kubectl, journal);
        self.heartbeat.during(HEARTBEAT_EVERY, store, || worker::run(kubectl, job, orders, progress))
    }
}

impl Site for KubernetesSite {
    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn read_journal(&mut self) -> Result<Option<Journal>> {
        Ok(self.stored.journal().cloned())
    }

    fn write_journal(&mut self, journal: &Journal) -> Result<()> {
        self.stored.write(&self.kubectl, journal)?;
        self.heartbeat = Heartbeat::of(journal);
        Ok(())
    }

    fn delete_journal(&mut self) -> Result<()> {
        self.heartbeat = Heartbeat::default();
        self.stored.delete(&self.kubectl)
    }

    fn is_started(&self, part: Part) -> Result<bool> {
        Ok(!Remains::read(&self.kubectl, self.workloads(part))?.is_empty())
    }

    fn advise_pause(&self, part: Part) -> String {
        let advise = |workload| stop::advise_pause(self.kubectl.namespace(), workload);
        self.workloads(part).first().map(advise).unwrap_or_default()
    }

    fn stop(&mut self, part: Part) -> Result<()> {
        if part == Part::Agent && self.is_started(part)? {
            std::thread::sleep(AGENT_CATCH_UP);
        }
        self.annotate_operated(part, &format!("{PAUSE_ANNOTATION}=true"))?;
        for workload in self.workloads(part) {
            self.scale(workload, 0)?;
        }
        stop::await_stop(&self.kubectl, self.workloads(part), part == Part::Milvus, self.timeout)
    }

    fn start(&mut self, part: Part, replicas: &Replicas) -> Result<()> {
        for workload in self.workloads(part) {
            self.scale(workload, replicas.get(&workload.key()).copied().unwrap_or(1))?;
        }
        self.annotate_operated(part, &format!("{PAUSE_ANNOTATION}-"))
    }

    fn end_workers(&mut self) -> Result<()> {
        worker::end_all(&self.kubectl, &format!("{RECOVERY_LABEL}={}", self.release.name), self.timeout)
    }

    fn has_volume(&self, member: usize) -> Result<bool> {
        let Some(name) = self.member_volumes[member].mount.volume.as_ref().and_then(claim_of) else { return Ok(true) };
        let Some(claim) = self.kubectl.get("persistentvolumeclaim", name)? else { return Ok(false) };
        Ok(claim["status"]["phase"] == "Bound" && claim["metadata"]["deletionTimestamp"].is_null())
    }

    fn neighbors(&self, named: Option<&str>) -> Result<Vec<Neighbor>> {
        neighbors::find(&self.kubectl, &self.release, named)
    }

    fn run_workers(&mut self, orders: &[Order], progress: Progress<'_>) -> Result<Vec<Reply>> {
        let job = self.worker_pod(Access::Archive, None)?.into_job(&self.release.name, orders.len());
        self.run_job(&job, orders, progress)
    }

    fn run_worker(
        &mut self,
        access: Access,
        archive_folder: Option<&str>,
        order: &Order,
        progress: Progress<'_>,
    ) -> Result<Reply> {
        if let Access::WriteMember(index) = access {
            self.ensure_claim(&self.member_volumes[index])?;
        }
        let mut pod = self.worker_pod(access, archive_folder)?;
        if order.task.has_private_reply() {
            pod.wait_for_exec();
        }
        let job = pod.into_job(&self.release.name, 1);
        Ok(self.run_job(&job, std::slice::from_ref(order), progress)?.remove(0))
    }
}
