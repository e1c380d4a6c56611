//! Finds the CA that a pod adds to the certificates of its system, as the operator does for `caConfigMapRef`.
//!
//! An init container writes the system's certificates and those of a `ConfigMap` to a temporary volume, which then hides
//! the system's file. Milvus's settings name no CA.

use super::{Mount, Workload};
use crate::json::{items, text};

const SYSTEM_CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

impl Workload {
    /// The file with the added certificates, by its path in the init container, and its mount there.
    pub(crate) fn find_added_ca(&self) -> Option<(String, Mount)> {
        let merged = self.mount_of(SYSTEM_CERTIFICATES)?.volume.filter(|volume| volume["emptyDir"].is_object())?;
        let mut all_mounts = items(&self.pod()["initContainers"]).iter().map(|init| items(&init["volumeMounts"]));
        let mounts = all_mounts.find(|mounts| mounts.iter().any(|mount| mount["name"] == merged["name"]))?;

        mounts.iter().find_map(|mount| {
            let volume = self.list_volumes().find(|volume| volume["name"] == mount["name"])?;
            let [file] = items(&volume["configMap"]["items"]) else { return None };
            let path = format!("{}/{}", text(&mount["mountPath"]), text(&file["path"]));
            Some((path, Mount { mount: mount.clone(), volume: Some(volume) }))
        })
    }
}
