//! Address and credentials of the backup storage for copies that Milvus makes itself.

use eyrie_milvus_formats::logical::BackupName;
use eyrie_object_storage::bucket::SecretSource;
use serde_json::{Map, Value, json};

use crate::config::{Provider, StorageSettings};
use crate::{Error, ErrorKind, Result};

/// A backup folder as Milvus addresses it.
pub(crate) struct External {
    /// URL of the folder, without a trailing slash.
    pub(crate) address: String,
    /// Access settings as JSON, including secrets. Empty if Milvus's own credentials are sufficient.
    pub(crate) spec: String,
}

/// Whether Milvus can copy between its storage and the backup storage: only within one provider, and not to
/// directories.
pub(crate) fn is_reachable(milvus: &StorageSettings, backups: &StorageSettings) -> bool {
    if milvus.provider == Provider::Local || backups.provider == Provider::Local || cloud(backups).is_none() {
        return false;
    }
    let one_cloud = cloud(milvus) == cloud(backups);
    // MinIO servers are identified by their endpoint; a cloud provider is one service for all accounts and regions.
    one_cloud && (cloud(backups) != Some("minio") || endpoint(milvus) == endpoint(backups))
}

impl External {
    /// The folder of a backup.
    ///
    /// # Errors
    /// Milvus does not support this storage or these credentials.
    pub(crate) fn of(milvus: &StorageSettings, backups: &StorageSettings, name: &BackupName) -> Result<External> {
        let key = match backups.root.as_str() {
            "" => name.as_str().to_owned(),
            root => format!("{root}/{name}"),
        };
        let bucket = &backups.bucket_name;
        let own = is_own(milvus, backups);
        let address = match (cloud(backups), host(backups)) {
            (Some("gcpnative"), _) => format!("gcs://{bucket}/{key}"),
            (Some("azure"), host) => format!("azure://{}/{bucket}/{key}", host.unwrap_or(azure_host(backups)?)),
            // Within its own store, Milvus uses its own endpoint: the endpoint configured here may be an alias.
            (Some(_), _) if own && backups.seen_by_milvus.is_none() => format!("s3://{bucket}/{key}"),
            (Some(_), Some(host)) => format!("minio://{host}/{bucket}/{key}"),
            (Some(_), None) => format!("s3://{bucket}/{key}"),
            (None, _) => {
                let what = format!("Milvus cannot copy to or from {}", backups.kind);
                return Err(Error::new(ErrorKind::Unsupported, what).advise("take a backup with --format binlog"));
            }
        };
        let spec = if own { String::new() } else { spec(backups)? };
        Ok(External { address, spec })
    }

    /// Adds the token with which Milvus reads `source`, the storage that it copies from, if the accounts differ.
    pub(crate) fn copying_from(mut self, source: &StorageSettings) -> External {
        if let (Some(token), Ok(mut spec)) = (&source.source_token, serde_json::from_str::<Value>(&self.spec)) {
            spec["extfs"]["source_sas_token"] = token.reveal().trim().trim_start_matches('?').into();
            self.spec = spec.to_string();
        }
        self
    }

    /// URL of a key in the backup folder.
    pub(crate) fn at(&self, key: &str) -> String {
        format!("{}/{key}", self.address)
    }

    /// Converts a URL returned by Milvus into a key relative to the backup folder.
    pub(crate) fn below(&self, name: &BackupName, address: &str) -> Option<String> {
        let below = address.strip_prefix(&format!("{}/", self.address));
        // Milvus may return the URL in another form than the requested one.
        let below = below.or_else(|| address.split_once(&format!("/{name}/")).map(|(_, below)| below));
        below.map(str::to_owned)
    }
}

/// Whether Milvus's own credentials give access to the backup storage.
fn is_own(milvus: &StorageSettings, backups: &StorageSettings) -> bool {
    let region = |storage: &StorageSettings| storage.config.region.clone().unwrap_or_default();
    let account = |storage: &StorageSettings| match storage.provider {
        Provider::Azure => storage.config.access_key.clone(),
        _ => None,
    };
    cloud(milvus) == cloud(backups)
        && endpoint(milvus) == endpoint(backups)
        && region(milvus) == region(backups)
        && account(milvus) == account(backups)
}

/// Milvus's name of the storage provider; `None` if Milvus can't copy there.
fn cloud(storage: &StorageSettings) -> Option<&'static str> {
    Some(match storage.kind.as_str() {
        "s3" | "aws" => "aws",
        "minio" => "minio",
        "gcp" => "gcp",
        "gcpnative" => "gcpnative",
        "azure" => "azure",
        "ali" | "aliyun" | "alibaba" | "alicloud" => "aliyun",
        "tc" | "tencent" => "tencent",
        "hwc" => "huawei",
        _ => return None,
    })
}

/// Endpoint for Milvus: host and port, with the scheme if one is configured.
fn endpoint(storage: &StorageSettings) -> Option<&str> {
    storage.seen_by_milvus.as_deref().or(storage.config.endpoint.as_deref())
}

/// Host and port without the scheme.
fn host(storage: &StorageSettings) -> Option<String> {
    let endpoint = endpoint(storage)?;
    Some(endpoint.split_once("://").map_or(endpoint, |(_, host)| host).trim_matches('/').to_owned())
}

fn azure_host(storage: &StorageSettings) -> Result<String> {
    let account = storage.config.access_key.as_ref().map(secret).transpose()?;
    let none = || {
        let next = "set backup.storage.accountName (v1: minio.backupAccessKeyID)";
        Error::new(ErrorKind::Request, "the backup storage is in Azure, but its account name is not set").advise(next)
    };
    Ok(format!("{}.blob.core.windows.net", account.ok_or_else(none)?))
}

/// Access settings of the backup storage, as JSON.
fn spec(storage: &StorageSettings) -> Result<String> {
    let config = &storage.config;
    let mut fields = Map::new();
    let mut add = |key: &str, value: String| drop(fields.insert(key.to_owned(), Value::String(value)));
    add("cloud_provider", cloud(storage).unwrap_or_default().to_owned());
    add("use_ssl", endpoint(storage).is_none_or(|endpoint| endpoint.starts_with("https://")).to_string());
    if let Some(region) = &config.region {
        add("region", region.clone());
    }
    if config.session_token.is_some() {
        let what = "Milvus cannot use the temporary credentials (sessionToken) of the backup storage";
        return Err(Error::new(ErrorKind::Unsupported, what)
            .advise("use permanent credentials, or take a backup with --format binlog"));
    }
    match (&config.access_key, &config.secret_key, storage.provider) {
        (_, Some(file), Provider::Gcs) => add("credential_json", secret(file)?),
        (Some(id), Some(key), _) => {
            add("access_key_id", secret(id)?);
            add("access_key_value", secret(key)?);
        }
        _ => add("use_iam", "true".to_owned()),
    }
    Ok(json!({ "extfs": fields }).to_string())
}

fn secret(source: &SecretSource) -> Result<String> {
    let secret = source
        .resolve()
        .map_err(|error| Error::new(ErrorKind::Request, error.cause).advise("correct backup.storage.auth"))?;
    Ok(secret.reveal().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ConfigSources, read};

    fn settings(set: &[&str]) -> (StorageSettings, StorageSettings) {
        let set = set.iter().map(|set| (*set).to_owned()).collect();
        let settings = read(&ConfigSources { set, ..ConfigSources::default() }).unwrap().settings;
        (settings.storage, settings.backup)
    }

    fn location(set: &[&str]) -> (String, String) {
        let (milvus, backups) = settings(set);
        let external = External::of(&milvus, &backups, &BackupName::parse("one").unwrap()).unwrap();
        (external.address, external.spec)
    }

    #[test]
    fn milvus_gets_the_location_as_it_can_reach_it() {
        assert_eq!(location(&[]), ("s3://a-bucket/backup/one".into(), String::new()), "its own store needs no address");
        let other = "minio.backupBucketName=other";
        assert_eq!(location(&[other]), ("s3://other/backup/one".into(), String::new()));
        let (address, spec) = location(&["minio.backupAddress=10.0.0.9", "minio.backupAccessKeyID=me"]);
        assert_eq!(address, "minio://10.0.0.9:9000/a-bucket/backup/one");
        let spec: Value = serde_json::from_str(&spec).unwrap();
        assert_eq!(spec["extfs"]["cloud_provider"], "minio");
        assert_eq!((&spec["extfs"]["access_key_id"], &spec["extfs"]["use_ssl"]), (&json!("me"), &json!("false")));
    }

    #[test]
    fn milvus_gets_the_credentials_of_another_azure_account() {
        let azure = ["minio.storageType=azure", "milvus.storage.accountName=first"];
        assert_eq!(location(&azure).1, "", "Milvus has the credentials of its own account");

        let (address, spec) = location(&[azure[0], azure[1], "backup.storage.accountName=second"]);
        assert_eq!(address, "azure://second.blob.core.windows.net/a-bucket/backup/one");
        let spec: Value = serde_json::from_str(&spec).unwrap();
        assert_eq!(spec["extfs"]["access_key_id"], "second");
    }

    #[test]
    fn a_copy_between_azure_accounts_has_the_token_of_its_source() {
        let (milvus, backups) = settings(&[
            "minio.storageType=azure",
            "milvus.storage.accountName=first",
            "milvus.storage.sourceSASToken=?sig=1",
            "backup.storage.accountName=second",
        ]);
        let token_for = |source| {
            let external = External::of(&milvus, &backups, &BackupName::parse("one").unwrap()).unwrap();
            serde_json::from_str::<Value>(&external.copying_from(source).spec).unwrap()["extfs"]["source_sas_token"]
                .take()
        };
        assert_eq!([token_for(&milvus), token_for(&backups)], [json!("sig=1"), Value::Null]);
    }

    #[test]
    fn only_one_service_can_copy_by_itself() {
        let reaches = |set: &[&str]| {
            let (milvus, backups) = settings(set);
            is_reachable(&milvus, &backups)
        };
        assert!(reaches(&[]));
        assert!(!reaches(&["minio.backupAddress=10.0.0.9"]), "two stores of one's own");
        assert!(!reaches(&["minio.storageType=local", "minio.rootPath=/tmp/x", "minio.backupRootPath=/tmp/y"]));
        assert!(!reaches(&["minio.backupStorageType=azure"]));
    }

    #[test]
    fn what_milvus_exported_is_found_in_the_backup() {
        let (milvus, backups) = settings(&[]);
        let name = BackupName::parse("one").unwrap();
        let external = External::of(&milvus, &backups, &name).unwrap();
        for address in ["s3://a-bucket/backup/one/bundle/x.json", "minio://h:9000/a-bucket/backup/one/bundle/x.json"] {
            assert_eq!(external.below(&name, address).unwrap(), "bundle/x.json");
        }
        assert_eq!(external.below(&name, "s3://a-bucket/backup/two/bundle/x.json"), None);
    }
}
