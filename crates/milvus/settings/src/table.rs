//! Every setting of Milvus 2.3 to 3.0 that concerns a connection.
//!
//! A comment in a list says what Eyrie does with the names below it. `docs/reference/milvus-settings.md` is generated
//! from these lists.

use super::layers::normalize;

/// The settings that Eyrie follows.
pub const FOLLOWED: [&str; 63] = [
    // Refuses any value other than `etcd`. Default: `etcd`.
    "metastore.type",
    // Connects to these endpoints. Default: `localhost:2379`.
    "etcd.endpoints",
    // Reads Milvus's keys under this prefix. Default: `by-dev`, `meta`.
    "etcd.rootPath",
    "etcd.metaSubPath",
    // Connects to the embedded etcd in Milvus's container. `recover` replaces the data directory. Default: off,
    // `default.etcd`.
    "etcd.use.embed",
    "etcd.data.dir",
    // Authenticates if `etcd.auth.enabled` is on, or if that setting is not set and a password is set. Never
    // authenticates to an embedded etcd. Default: off; in 3.0 on, with `etcdadmin` as user and password.
    "etcd.auth.enabled",
    "etcd.auth.userName",
    "etcd.auth.password",
    // Uses TLS with these files. Default: off.
    "etcd.ssl.enabled",
    "etcd.ssl.tlsCACert",
    "etcd.ssl.tlsCert",
    "etcd.ssl.tlsKey",
    // With the type `local`, mounts the directory `localStorage.path`. Default: a bucket, `/var/lib/milvus/data/`.
    "common.storageType",
    "localStorage.path",
    // Connects to this server. A port in `minio.address` overrides `minio.port`. Default: `localhost`, 9000, off.
    "minio.address",
    "minio.port",
    "minio.useSSL",
    // Reads Milvus's objects from this bucket and prefix. Default: `a-bucket`, empty, empty.
    "minio.bucketName",
    "minio.rootPath",
    "minio.region",
    // Uses these credentials. For Azure, they are the account name and the account key, unless Milvus has
    // `AZURE_STORAGE_CONNECTION_STRING`. Default: `minioadmin`.
    "minio.accessKeyID",
    "minio.secretAccessKey",
    // Trusts these CA certificates. Default: Milvus's `SSL_CERT_FILE`, or the operator's `caConfigMapRef`.
    "minio.ssl.tlsCACert",
    // Uses S3 for `aws`, `aliyun`, `huawei` and `tencent`, and for `gcp` with access keys. Uses the provider's own
    // protocol for `azure` and `gcpnative`, and for `gcp` with a cloud identity. Default: `aws`.
    "minio.cloudProvider",
    // Uses these credentials for `gcpnative`.
    "minio.gcpCredentialJSON",
    // Puts the bucket name into the host name. Always does so for `aliyun`, `huawei` and `tencent`. Default: off.
    "minio.useVirtualHost",
    // Gives the agent Milvus's service account, the label of Azure's workload identity, and the variables and token
    // files of each cloud's identity. Default: off.
    "minio.useIAM",
    // Archives this message queue. `default` means the first queue that has an address, in this order: rocksmq (only
    // for a standalone Milvus), Pulsar, Kafka. `messageQueue` is the operator's name. Default: `default`.
    "mq.type",
    "messageQueue",
    // Treats the topics with this prefix as Milvus's topics. The second name is the older one. Default: `by-dev`.
    "msgChannel.chanNamePrefix.cluster",
    "common.chanNamePrefix.cluster",
    // Mounts this directory.
    "rocksmq.path",
    // Reads Woodpecker's logs from the bucket, or mounts their directory. With the type `service`, also reads from
    // Woodpecker's servers, unless Milvus uses local storage. Default: `minio`.
    "woodpecker.storage.type",
    "woodpecker.storage.rootPath",
    // Archives the queue only if the value is `etcd`. Default: `etcd`.
    "woodpecker.meta.type",
    // Finds the prefix in Milvus's keys, and writes it into the settings of a restored Milvus. `recover` refuses a
    // Milvus 3.0 that has a different prefix. Default: `woodpecker`.
    "woodpecker.meta.prefix",
    // Connects to these brokers, with TLS or SASL as `kafka.securityProtocol` says. Default: plain text.
    "kafka.brokerList",
    "kafka.securityProtocol",
    // Authenticates with PLAIN or SCRAM. With any other mechanism, the queue is not archived.
    "kafka.saslMechanisms",
    "kafka.saslUsername",
    "kafka.saslPassword",
    // Uses these files for TLS. Default: off.
    "kafka.ssl.enabled",
    "kafka.ssl.tlsCaCert",
    "kafka.ssl.tlsCert",
    "kafka.ssl.tlsKey",
    // If the key has a password, the queue is not archived.
    "kafka.ssl.tlsKeyPassword",
    // Connects to this server. `pulsar+ssl://` means TLS. Default: 6650, 80.
    "pulsar.address",
    "pulsar.port",
    "pulsar.webport",
    // Reads the topics in this tenant and namespace. Milvus 2.6.0 to 2.6.8 ignore both settings. Default: `public`,
    // `default`.
    "pulsar.tenant",
    "pulsar.namespace",
    // Authenticates with a token, a token file, or a certificate. With any other plugin, the queue is not archived.
    "pulsar.authPlugin",
    "pulsar.authParams",
    // Uses this port to flush collections and to check rows. Default: 19530.
    "proxy.port",
    // Reads Milvus's health and running settings from this port. The second name is the older one. Default: 9091.
    "metrics.port",
    "common.MetricsPort",
    // Tries the user `root` with this password. If that fails, asks for credentials. Default: off, `Milvus`.
    "common.security.authorizationEnabled",
    "common.security.defaultRootPassword",
    // In mode 1 or 2, trusts the CA in `tls.caPemPath`, and expects a name from the certificate in `tls.serverPemPath`.
    // Default: 0, files in `configs/cert`.
    "common.security.tlsMode",
    "tls.caPemPath",
    "tls.serverPemPath",
    // In mode 2, presents Milvus's own certificate as the client certificate.
    "tls.serverKeyPath",
];

/// The settings that a backup does not need: they tune Milvus's own client, or Eyrie finds their value in the keys.
const NOT_NEEDED: [&str; 32] = [
    // Does not need these settings, nor those below `tls.clusters`.
    "etcd.config.path",
    "etcd.dialKeepAliveTime",
    "etcd.dialKeepAliveTimeout",
    "etcd.dialTimeout",
    "etcd.kvSubPath",
    "etcd.log.level",
    "etcd.log.path",
    "etcd.requestTimeout",
    "etcd.ssl.tlsMinVersion",
    "kafka.queuedmaxkbytes",
    "kafka.readTimeout",
    "minio.crt_queue_sizes",
    "minio.listObjectsMaxKeys",
    "minio.logLevel",
    "minio.maxConnections",
    "minio.multipartCopyThreshold",
    "minio.requestTimeoutMs",
    "minio.ssl.tlsMinVersion",
    "minio.ssl.useCRC32C",
    "pulsar.backlogAutoClearBytes",
    "pulsar.enableClientMetrics",
    "pulsar.maxMessageSize",
    "pulsar.requestTimeout",
    "pulsar.webaddress",
    "rocksmq.compactionInterval",
    "rocksmq.compressionTypes",
    "rocksmq.lrucacheratio",
    "rocksmq.retentionSizeInMB",
    "rocksmq.retentionTimeInMinutes",
    "rocksmq.rocksmqPageSize",
    "rocksmq.timtickerInterval",
    "woodpecker.storage.forceLocalStorage",
];

/// The settings that Eyrie knows, and cannot follow. Unlike unknown ones, they are also found among the variables.
pub(super) const NOT_FOLLOWED: [&str; 1] = [
    // Does not use this setting, and prints a warning.
    "minio.iamEndpoint",
];

/// The options of librdkafka below `kafka.consumer` that Eyrie follows.
pub(super) const KAFKA_OPTIONS: [&str; 9] = [
    // Uses these options in place of the other Kafka settings. Warns of other options of TLS, SASL and brokers.
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.key.password",
];

/// Whether Eyrie follows this setting, or knows that it need not.
pub(super) fn is_understood(name: &str) -> bool {
    let name = normalize(name);
    let is_among = |names: &[&str], name: &str| names.iter().any(|known| normalize(known) == name);
    match ["kafkaconsumer", "kafkaproducer"].iter().find_map(|section| name.strip_prefix(section)) {
        Some(option) => {
            is_among(&KAFKA_OPTIONS, option) || !["ssl", "sasl", "bootstrap"].iter().any(|word| option.contains(word))
        }
        None => is_among(&FOLLOWED, &name) || is_among(&NOT_NEEDED, &name) || name.starts_with("tlsclusters"),
    }
}

/// Whether an unknown setting is switched off, or only tunes Milvus's client. New releases ship with such settings.
pub(super) fn is_harmless(name: &str, value: &str) -> bool {
    let name = normalize(name);
    let is_off = ["false", "0", "default"].iter().any(|word| value.eq_ignore_ascii_case(word));
    let is_tuning = ["timeout", "keepalive", "interval", "retry", "retries"].iter().any(|word| name.contains(word));

    // A check of certificates that is switched off explains why only Milvus can connect.
    (is_off && !name.contains("verif")) || is_tuning
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_setting() {
        let page = include_str!("../../../../docs/reference/milvus-settings.md");
        for name in FOLLOWED.iter().chain(&NOT_NEEDED).chain(&NOT_FOLLOWED).chain(&KAFKA_OPTIONS) {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
