//! The secrets of an archived configuration, and how an empty machine gets them again.
//!
//! Whoever can write to an archive could name any file or variable in it. So values are only taken from fixed variables,
//! and from the user.

use eyrie_milvus_queues::QueueConfig;
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl, Secret, SecretSource};

use crate::config::Config;

/// Asks the user for the secret with this title. `None` if the user gives none, or cannot be asked.
pub type AskSecret<'a> = &'a dyn Fn(&str) -> Option<Secret>;

/// A place for a secret in a configuration.
pub struct SecretSlot<'a> {
    /// The name of its file in the agent's folder.
    pub name: String,
    /// What it is, for the user.
    pub title: String,
    /// Where the configuration gets it.
    pub source: &'a mut SecretSource,
}

impl SecretSlot<'_> {
    /// The fixed variable, such as `EYRIE_KAFKA_PASSWORD` for `kafka-password`.
    pub fn variable(&self) -> String {
        format!("EYRIE_{}", self.name.to_ascii_uppercase().replace('-', "_"))
    }

    /// Whether a process without variables can get the secret.
    pub fn is_present(&self) -> bool {
        match &*self.source {
            SecretSource::Given(_) => true,
            SecretSource::File(path) => path.is_absolute() && path.exists(),
            SecretSource::Env(_) => false,
        }
    }

    /// Takes the secret from its variable, or else from the user. Returns whether one of them had it.
    pub fn fill(&mut self, ask: AskSecret<'_>) -> bool {
        let secret = SecretSource::Env(self.variable()).resolve().ok().or_else(|| ask(&self.title));
        let Some(secret) = secret else { return false };
        *self.source = SecretSource::Given(secret);
        true
    }
}

/// All secrets that a configuration names. Their names are those that `init` uses.
pub fn list_secrets<'a>(config: &'a mut Config) -> Vec<SecretSlot<'a>> {
    let mut slots = Vec::new();
    let mut add = |name: &str, title: &str, source: Option<&'a mut SecretSource>| {
        slots.extend(source.map(|source| SecretSlot { name: name.to_owned(), title: title.to_owned(), source }));
    };
    let Config { source, milvus, archive, replicas, agent, console, .. } = config;
    let title_password =
        |user: Option<&str>, server: &str| format!("password of {} in {server}", user.unwrap_or("the user"));

    let mut buckets = vec![("archive".to_owned(), archive)];
    add("etcd-password", &title_password(source.user.as_deref(), "etcd"), source.password.as_mut());
    if let Some(section) = milvus {
        buckets.push(("milvus".to_owned(), &mut section.bucket));
        add("milvus-password", &title_password(section.user.as_deref(), "Milvus"), section.password.as_mut());
        if let Some(queue) = &mut section.queue {
            let kind = if matches!(queue, QueueConfig::Pulsar(_)) { "token" } else { "password" };
            add(&format!("{}-{kind}", queue.type_name()), &format!("{kind} for {queue}"), queue.secret_mut());
        }
    }

    for (index, replica) in replicas.iter_mut().enumerate() {
        buckets.push((format!("replica-{}", index + 1), &mut replica.archive));
    }
    for (name, bucket) in buckets {
        let server = bucket.endpoint.as_ref().map(|server| format!(" on {server}")).unwrap_or_default();
        let owner = if name == "milvus" { "Milvus's bucket " } else { "" };
        let address = format!("{owner}{}{server}", bucket.url);
        add(&format!("{name}-access-key"), &format!("access key for {address}"), bucket.access_key.as_mut());
        add(&format!("{name}-secret-key"), &format!("secret key for {address}"), bucket.secret_key.as_mut());
        add(&format!("{name}-session-token"), &format!("session token for {address}"), bucket.session_token.as_mut());
    }

    for (index, target) in agent.notify.iter_mut().enumerate() {
        add(&format!("notify-{}", index + 1), &format!("URL of webhook {}", index + 1), target.webhook_from.as_mut());
    }
    add("heartbeat", "URL of the heartbeat", agent.heartbeat_from.as_mut());
    add("identity", "private key for drills", agent.drill_identity.as_mut());
    add("console-identity", "private key for the console", console.identity.as_mut());
    add("console-read-token", "read token of the console", console.read_token.as_mut());
    add("console-admin-token", "admin token of the console", console.admin_token.as_mut());
    slots
}

/// The bucket with the server that this process uses for it.
pub fn with_endpoint(bucket: &BucketConfig) -> BucketConfig {
    let mut used = bucket.clone();
    apply_variables(&mut used, |name| std::env::var(name).ok());
    BucketConfig { endpoint: used.endpoint, ..bucket.clone() }
}

/// Fills in what a bucket takes from the variables of its cloud, which `variable` reads.
pub fn apply_variables(bucket: &mut BucketConfig, variable: impl Fn(&str) -> Option<String>) {
    let first = |names: &[&str]| names.iter().find_map(|name| variable(name).filter(|value| !value.is_empty()));
    let given = |names: &[&str]| first(names).map(|secret| SecretSource::Given(Secret::new(secret)));

    let keys = match bucket.url {
        BucketUrl::S3 { .. } => {
            let endpoint = first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "AWS_S3_ENDPOINT"]);
            bucket.endpoint = bucket.endpoint.take().or(endpoint);
            bucket.region = bucket.region.take().or(first(&["AWS_REGION", "AWS_DEFAULT_REGION"]));

            let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
            match first(&["AWS_SESSION_TOKEN"]) {
                // A backup would end with temporary keys, so they count as missing.
                Some(_) => names.map(|name| Some(SecretSource::Env(name.to_owned()))),
                None => names.map(|name| given(&[name])),
            }
        }
        BucketUrl::Azure { .. } => [
            given(&["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"]),
            given(&["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY"]),
        ],
        BucketUrl::Gcs { .. } => {
            let file = first(&["GOOGLE_APPLICATION_CREDENTIALS"]).and_then(|path| std::path::absolute(path).ok());
            [None, file.map(SecretSource::File)]
        }
        BucketUrl::File(_) | BucketUrl::Memory { .. } => return,
    };
    if bucket.access_key.is_none() && bucket.secret_key.is_none() {
        [bucket.access_key, bucket.secret_key] = keys;
    }
}

/// Removes credentials and parameters from all addresses.
pub(crate) fn strip_addresses(config: &mut Config) {
    let mut addresses: Vec<&mut String> = config.source.endpoints.iter_mut().collect();
    addresses.extend(config.archive.endpoint.as_mut());
    addresses.extend(config.replicas.iter_mut().filter_map(|replica| replica.archive.endpoint.as_mut()));
    if let Some(section) = &mut config.milvus {
        addresses.extend(section.bucket.endpoint.iter_mut().chain(&mut section.address));
        match &mut section.queue {
            Some(QueueConfig::Kafka(kafka)) => addresses.extend(&mut kafka.brokers),
            Some(QueueConfig::Pulsar(pulsar)) => addresses.extend(pulsar.brokers.iter_mut().chain(&mut pulsar.admin)),
            Some(QueueConfig::RocksMq { .. } | QueueConfig::Woodpecker | QueueConfig::LocalWoodpecker { .. })
            | None => {}
        }
    }
    for address in addresses {
        *address = eyrie_text::strip_address(address);
    }

    let replicas = config.replicas.iter_mut().map(|replica| &mut replica.archive);
    for bucket in replicas.chain([&mut config.archive]) {
        if let Some((address, _)) = bucket.url.to_string().split_once('?')
            && let Ok(url) = BucketUrl::parse(address)
        {
            bucket.url = url;
        }
    }

    // a URL that was typed in the place of its file or variable
    for slot in list_secrets(config) {
        let is_url = match &*slot.source {
            SecretSource::File(path) => path.to_string_lossy().contains("://"),
            SecretSource::Env(name) => name.contains("://"),
            SecretSource::Given(_) => false,
        };
        if is_url {
            *slot.source = SecretSource::Env(slot.variable());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_permanent_keys_are_taken_from_the_variables() {
        for is_temporary in [false, true] {
            let mut bucket = BucketConfig::new(BucketUrl::parse("s3://backups").unwrap());
            apply_variables(&mut bucket, |name| (is_temporary || name != "AWS_SESSION_TOKEN").then(|| "value".into()));

            assert_eq!(bucket.endpoint.as_deref(), Some("value"));
            assert_eq!(matches!(bucket.secret_key, Some(SecretSource::Given(_))), !is_temporary);
        }
    }
}
