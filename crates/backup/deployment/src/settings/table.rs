//! Every setting of Milvus 2.3 to 3.0 that concerns a connection. `docs/milvus-settings.md` says what Eyrie does with each.

use super::layers::normalize;

/// The settings that Eyrie follows.
pub(super) const FOLLOWED: [&str; 63] = [
    "common.chanNamePrefix.cluster",
    "common.MetricsPort",
    "common.security.authorizationEnabled",
    "common.security.defaultRootPassword",
    "common.security.tlsMode",
    "common.storageType",
    "etcd.auth.enabled",
    "etcd.auth.password",
    "etcd.auth.userName",
    "etcd.data.dir",
    "etcd.endpoints",
    "etcd.metaSubPath",
    "etcd.rootPath",
    "etcd.ssl.enabled",
    "etcd.ssl.tlsCACert",
    "etcd.ssl.tlsCert",
    "etcd.ssl.tlsKey",
    "etcd.use.embed",
    "kafka.brokerList",
    "kafka.saslMechanisms",
    "kafka.saslPassword",
    "kafka.saslUsername",
    "kafka.securityProtocol",
    "kafka.ssl.enabled",
    "kafka.ssl.tlsCaCert",
    "kafka.ssl.tlsCert",
    "kafka.ssl.tlsKey",
    "kafka.ssl.tlsKeyPassword",
    "localStorage.path",
    "messageQueue",
    "metastore.type",
    "metrics.port",
    "minio.accessKeyID",
    "minio.address",
    "minio.bucketName",
    "minio.cloudProvider",
    "minio.gcpCredentialJSON",
    "minio.port",
    "minio.region",
    "minio.rootPath",
    "minio.secretAccessKey",
    "minio.ssl.tlsCACert",
    "minio.useIAM",
    "minio.useSSL",
    "minio.useVirtualHost",
    "mq.type",
    "msgChannel.chanNamePrefix.cluster",
    "proxy.port",
    "pulsar.address",
    "pulsar.authParams",
    "pulsar.authPlugin",
    "pulsar.namespace",
    "pulsar.port",
    "pulsar.tenant",
    "pulsar.webport",
    "rocksmq.path",
    "tls.caPemPath",
    "tls.serverKeyPath",
    "tls.serverPemPath",
    "woodpecker.meta.prefix",
    "woodpecker.meta.type",
    "woodpecker.storage.rootPath",
    "woodpecker.storage.type",
];

/// The settings that a backup does not need: they tune Milvus's own client, or Eyrie finds their value in the keys.
const NOT_NEEDED: [&str; 30] = [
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
    "minio.listObjectsMaxKeys",
    "minio.logLevel",
    "minio.maxConnections",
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
pub(super) const NOT_FOLLOWED: [&str; 1] = ["minio.iamEndpoint"];

/// The options of librdkafka below `kafka.consumer` that Eyrie follows.
pub(super) const KAFKA_OPTIONS: [&str; 9] = [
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
        let page = include_str!("../../../../../docs/milvus-settings.md");
        for name in FOLLOWED.iter().chain(&NOT_NEEDED).chain(&NOT_FOLLOWED).chain(&KAFKA_OPTIONS) {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
