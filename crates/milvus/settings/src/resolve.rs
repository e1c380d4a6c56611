//! Interprets merged settings: the store, and Milvus's own API.

use super::{Etcd, Layers, Login, MilvusSettings, Mode, Queue, Secret, ServerTls, Storage, TlsFiles};
use crate::{Error, Result};

const DEFAULT_TOPIC_PREFIX: &str = "by-dev";
/// Both the user and the password with which Milvus 3.0 logs in to etcd.
const DEFAULT_ETCD_LOGIN: &str = "etcdadmin";
const DEFAULT_HEALTH_PORT: u16 = 9091;

impl Layers {
    /// Interprets the settings.
    ///
    /// # Errors
    /// The port of the API or of the bucket is invalid, or the metadata is not in etcd.
    pub fn resolve(&self, mode: Mode) -> Result<MilvusSettings> {
        let store = self.get_or("metastore.type", "etcd");
        if store != "etcd" {
            let cause =
                format!("this Milvus keeps its metadata in {store} (metastore.type), and Eyrie backs up only etcd");
            return Err(Error::unsupported(cause).advise("back up this Milvus with `eyrie milvus-backup`"));
        }

        let storage = self.resolve_storage()?;
        let queue = self.resolve_queue(mode);
        let mut not_understood = self.list_not_understood(&list_used_sections(&storage, &queue));
        let health_port = self.resolve_health_port(&mut not_understood);

        Ok(MilvusSettings {
            mode,
            etcd: self.resolve_etcd(),
            topic_prefix: self.resolve_topic_prefix(),
            woodpecker_prefix: self.get("woodpecker.meta.prefix").unwrap_or("woodpecker").trim_matches('/').to_owned(),
            port: self.get_port("proxy.port", 19530)?,
            health_port,
            requires_login: self.is_on("common.security.authorizationEnabled"),
            first_root_password: Secret::new(&self.get_or("common.security.defaultRootPassword", "Milvus")),
            tls: self.resolve_server_tls(),
            variables: self.list_storage_variables(&storage),
            not_understood,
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
            login: self.resolve_etcd_login(),
        }
    }

    /// Milvus 3.0 logs in unless that is switched off. An etcd without authentication accepts any login.
    fn resolve_etcd_login(&self) -> Option<Login> {
        let is_enabled = match self.get_filled("etcd.auth.enabled") {
            Some(_) => self.is_on("etcd.auth.enabled"),
            None => self.get_filled("etcd.auth.password").is_some(),
        };
        (is_enabled && !self.is_on("etcd.use.embed")).then(|| Login {
            name: self.get_or("etcd.auth.userName", DEFAULT_ETCD_LOGIN),
            secret: Secret::new(&self.get_or("etcd.auth.password", DEFAULT_ETCD_LOGIN)),
        })
    }

    /// A backup works without this port, so an invalid one is only added to `not_understood`.
    fn resolve_health_port(&self, not_understood: &mut Vec<String>) -> u16 {
        let mut port = DEFAULT_HEALTH_PORT;
        for name in ["common.MetricsPort", "metrics.port"] {
            match self.get_port(name, port) {
                Ok(stated) => port = stated,
                Err(_) => not_understood.push(name.to_owned()),
            }
        }
        port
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
