//! The members, volumes and sizes of a release, as a recovery needs them.

use serde_json::{Value, json};

use super::job::claim_of;
use super::workload::expand;
use super::{Mount, Objects, Release, Workload};
use crate::json::{items, list_distinct, text};
use crate::recover::task::{Member, StoreFormat};
use crate::recover::{QueueLayout, Replicas, StoreLayout, StoreProcess, cluster_of};
use crate::{Error, Result};
use eyrie_milvus_settings::{Mode, Queue};

#[derive(Debug, Clone)]
pub(super) struct MemberVolume {
    pub(super) mount: Mount,
    /// The claim that its `StatefulSet` would create.
    pub(super) new_claim: Option<Value>,
}

/// The members with their volumes, or why their data cannot be replaced. `size` is that before the recovery.
pub(super) fn read_store(
    objects: &impl Objects,
    release: &Release,
    size: Option<u32>,
) -> Result<(StoreLayout, Vec<MemberVolume>)> {
    let mut members = Vec::new();
    let mut volumes = Vec::new();
    let mut format = StoreFormat::Etcd;

    if let Some(data_dir) = &release.settings.etcd.embedded_dir {
        let mount = persistent_mount(&release.milvus[0], data_dir)
            .ok_or_else(|| Error::unsupported("etcd's data directory is not on a persistent volume"))?;
        members.push(Member::embedded(data_dir));
        volumes.push(MemberVolume { mount, new_claim: None });
    } else {
        let set = release
            .store
            .as_ref()
            .ok_or_else(|| Error::unsupported("etcd is not a StatefulSet in Milvus's namespace"))?;
        if set.loses_claims_at_stop() {
            return Err(Error::unsupported(
                "stopping etcd would delete its PVCs (persistentVolumeClaimRetentionPolicy)",
            ));
        }
        let first = read_process(objects, set, 0)?;
        format = first.format(release.agent.as_ref().map_or("", |agent| text(&agent.container()["image"])));
        let count = match size.unwrap_or(set.replicas) {
            0 => first.listed_count().max(1),
            count => count as usize,
        };
        if count < first.listed_count() {
            // the other volumes may have newer data, and would serve it again later
            return Err(Error::unsupported(format!(
                "etcd's StatefulSet is scaled to {count}, but its initial cluster lists {} members. Scale the \
                 StatefulSet back up, or correct that list",
                first.listed_count()
            )));
        }
        for ordinal in 0..count {
            let member = read_process(objects, set, ordinal)?.member(format)?;
            volumes.push(
                member_volume(set, ordinal, &member.data_dir)
                    .ok_or_else(|| Error::unsupported("etcd's data is not on a PVC of its StatefulSet"))?,
            );
            members.push(member);
        }
    }

    cluster_of(&members)?;
    let mount_paths = volumes.iter().map(|volume| text(&volume.mount.mount["mountPath"]).to_owned()).collect();
    Ok((StoreLayout { members, mount_paths, format }, volumes))
}

/// The mounts of Milvus that have its queue and its objects.
pub(super) fn milvus_mounts(release: &Release) -> Vec<Mount> {
    let paths = release.settings.list_data_paths();
    list_distinct(paths.iter().filter_map(|path| persistent_mount(&release.milvus[0], path)))
}

pub(super) fn queue_layout(release: &Release) -> QueueLayout {
    match &release.settings.queue {
        Queue::Rocksmq { path } if persistent_mount(&release.milvus[0], path).is_some() => {
            QueueLayout::Rocksmq(path.clone())
        }
        Queue::Rocksmq { .. } => QueueLayout::Temporary,
        _ => QueueLayout::external(&release.settings),
    }
}

/// The sizes with which the workloads are started. A part that the user has stopped gets the smallest that works.
pub(super) fn replicas(release: &Release, member_count: usize) -> Replicas {
    let is_stopped = release.milvus.iter().all(|workload| workload.replicas == 0);
    let size = |(at, workload): (usize, &Workload)| {
        // The operator knows the sizes of its other Deployments, some of which must stay empty.
        let is_needed = at == 0 || (release.settings.mode == Mode::Cluster && !release.is_operated);
        (workload.key(), if is_stopped { u32::from(is_needed) } else { workload.replicas })
    };

    let mut replicas: Replicas = release.milvus.iter().enumerate().map(size).collect();
    replicas.extend(release.agent.iter().map(|agent| (agent.key(), agent.replicas.max(1))));
    replicas.extend(
        release.store.iter().map(|set| (set.key(), u32::try_from(member_count).unwrap_or(1).max(set.replicas))),
    );
    replicas
}

fn persistent_mount(workload: &Workload, path: &str) -> Option<Mount> {
    let is_persistent =
        |volume: &Value| claim_of(volume).is_some() || !volume["hostPath"].is_null() || !volume["nfs"].is_null();
    workload.mount_of(path).filter(|mount| mount.volume.as_ref().is_some_and(is_persistent))
}

fn read_process(objects: &impl Objects, set: &Workload, ordinal: usize) -> Result<StoreProcess> {
    let variables = set.variables(objects, &format!("{}-{ordinal}", set.name))?;
    let command = set.command().into_iter().map(|word| expand(word, &variables)).collect();
    Ok(StoreProcess { image: text(&set.container()["image"]).to_owned(), command, variables })
}

fn member_volume(set: &Workload, ordinal: usize, data_dir: &str) -> Option<MemberVolume> {
    let mount = set.mount_of(data_dir)?.mount;
    let templates = items(&set.object["spec"]["volumeClaimTemplates"]);
    let template = templates.iter().find(|template| template["metadata"]["name"] == mount["name"])?;
    if !mount["subPathExpr"].is_null() {
        return None;
    }

    let name = format!("{}-{}-{ordinal}", text(&mount["name"]), set.name);
    let mut labels = template["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    labels.extend(set.object["spec"]["selector"]["matchLabels"].as_object().cloned().unwrap_or_default());
    let metadata = json!({"name": name, "labels": labels, "annotations": template["metadata"]["annotations"]});
    Some(MemberVolume {
        mount: Mount { mount, volume: Some(json!({"persistentVolumeClaim": {"claimName": name}})) },
        new_claim: Some(
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": template["spec"]}),
        ),
    })
}
