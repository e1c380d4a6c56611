//! Interprets merged settings: the store, and Milvus's own API.

use super::{Etcd, Layers, Login, MilvusSettings, Mode, Queue, Secret, ServerTls, Storage, TlsFiles};
use crate::{Error, ErrorKind, Result};

const DEFAULT_TOPIC_PREFIX: &str = "by-dev";

impl Layers {
    /// Interprets the settings.
    ///
    /// # Errors
    /// A port is invalid, or the metadata is not in etcd.
    pub fn resolve(&self, mode: Mode) -> Result<MilvusSettings> {
        let store = self.get_or("metastore.type", "etcd");
        if store != "etcd" {
            let cause =
                format!("this Milvus keeps its metadata in {store} (metastore.type), and Eyrie backs up only etcd");
            return Err(Error::new(ErrorKind::Unsupported, cause).advise("use `eyrie milvus-backup` for it"));
        }

        let (storage, queue) = (self.resolve_storage()?, self.resolve_queue(mode));
        Ok(MilvusSettings {
            mode,
            etcd: self.resolve_etcd(),
            topic_prefix: self.resolve_topic_prefix(),
            port: self.get_port("proxy.port", 19530)?,
            health_port: self.get_port("metrics.port", self.get_port("common.MetricsPort", 9091)?)?,
            requires_login: self.is_on("common.security.authorizationEnabled"),
            first_root_password: Secret::new(&self.get_or("common.security.defaultRootPassword", "Milvus")),
            tls: self.resolve_server_tls(),
            variables: self.list_storage_variables(&storage),
            not_understood: self.list_not_understood(&list_used_sections(&storage, &queue)),
            effective: self.effective(),
            storage,
            queue,
        })
    }

    fn resolve_etcd(&self) -> Etcd {
        let tls = self.is_on("etcd.ssl.enabled").then(|| TlsFiles {
            ca_file: self.get_path("etcd.ssl.tlsCACert"),
            cert_file: self.get_path("etcd.ssl.tlsCert"),
            key_file: self.get_path("etcd.ssl.tlsKey"),
        });
        let scheme = if tls.is_some() { "https" } else { "http" };
        let with_scheme =
            |address: String| if address.contains("://") { address } else { format!("{scheme}://{address}") };
        let addresses = eyrie_text::list(&self.get_or("etcd.endpoints", "localhost:2379"));

        Etcd {
            endpoints: addresses.into_iter().map(with_scheme).collect(),
            root_path: self.get_or("etcd.rootPath", "by-dev"),
            meta_path: self.get_or("etcd.metaSubPath", "meta"),
            embedded_dir: self.is_on("etcd.use.embed").then(|| self.get_or("etcd.data.dir", "default.etcd")),
            tls,
            login: self.is_on("etcd.auth.enabled").then(|| Login {
                name: self.get_or("etcd.auth.userName", ""),
                secret: Secret::new(&self.get_or("etcd.auth.password", "")),
            }),
        }
    }

    /// The old name also counts while the new one has its default.
    fn resolve_topic_prefix(&self) -> String {
        let chosen = self.get_filled("msgChannel.chanNamePrefix.cluster").filter(|name| *name != DEFAULT_TOPIC_PREFIX);
        chosen.map_or_else(|| self.get_or("common.chanNamePrefix.cluster", DEFAULT_TOPIC_PREFIX), str::to_owned)
    }

    fn resolve_server_tls(&self) -> Option<ServerTls> {
        let mode = self.get("common.security.tlsMode").filter(|mode| ["1", "2"].contains(mode))?;
        Some(ServerTls {
            ca_file: self.get_or("tls.caPemPath", "configs/cert/ca.pem"),
            cert_file: self.get_or("tls.serverPemPath", "configs/cert/server.pem"),
            key_file: (mode == "2").then(|| self.get_or("tls.serverKeyPath", "configs/cert/server.key")),
        })
    }
}

/// The sections with the settings of the connections that Milvus makes.
fn list_used_sections(storage: &Storage, queue: &Queue) -> Vec<&'static str> {
    let of_queue: &[&str] = match queue {
        Queue::Rocksmq { .. } => &["rocksmq"],
        Queue::Kafka(_) => &["kafka"],
        Queue::Pulsar(_) => &["pulsar"],
        Queue::Woodpecker | Queue::LocalWoodpecker { .. } => &["woodpecker.meta", "woodpecker.storage"],
        Queue::Other(_) => &[],
    };
    let of_storage = matches!(storage, Storage::Bucket(_)).then_some("minio");
    ["etcd", "tls"].into_iter().chain(of_storage).chain(of_queue.iter().copied()).collect()
}
