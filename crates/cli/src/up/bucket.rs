//! Remembers the settings of Milvus's bucket that come from the environment. Without them, a later start would look for
//! the bucket on another server.
//!
//! Each value is also kept in a file of its own: `eyrie.yaml` takes keys only from files, and a setting that differs
//! from its file was edited by hand, and stays.

use std::mem::discriminant;
use std::path::{Path, PathBuf};

use eyrie_object_storage::bucket::{BucketConfig, BucketUrl, SecretSource};
use yaml_serde::value::{Tag, TaggedValue};
use yaml_serde::{Mapping, Value};

/// The folder of these files in the data directory.
pub(super) const FOLDER: &str = "bucket-settings";

const KEYS: [&str; 2] = ["access-key", "secret-key"];
/// The names of these servers contain the region, which counts more than a variable.
const REGIONAL_HOSTS: [&str; 2] = [".amazonaws.com", ".aliyuncs.com"];

/// Sets the address. Other settings stay if the bucket is in the same kind of store.
pub(super) fn set_url(settings: &mut Value, earlier: Option<BucketUrl>, url: &BucketUrl) {
    if !settings.is_mapping() || earlier.is_none_or(|earlier| discriminant(&earlier) != discriminant(url)) {
        *settings = Mapping::new().into();
    }
    settings["url"] = url.to_string().into();
}

/// Adds what the environment says about the bucket. Returns the files that must be written, with their content.
pub(super) fn take_from_environment(settings: &mut Value, url: &BucketUrl, folder: &Path) -> Vec<(PathBuf, String)> {
    let is_edited = |name: &str| {
        let path = folder.join(name);
        let remembered = if KEYS.contains(&name) { Some(file_value(&path)) } else { read_value(&path) };
        settings.get(name).is_some_and(|value| Some(value) != remembered.as_ref())
    };
    let are_keys_edited = KEYS.into_iter().any(is_edited);
    let mut found = read_environment(url);
    found.retain(|(name, _)| if KEYS.contains(name) { !are_keys_edited } else { !is_edited(name) });

    let mut files = Vec::new();
    for (name, value) in found {
        let path = folder.join(name);
        settings[name] = if KEYS.contains(&name) { file_value(&path) } else { value.as_str().into() };
        files.push((path, value));
    }
    files
}

/// Points remembered keys to this data directory, which may have been moved or copied.
pub(super) fn follow_move(config: &mut Value, folder: &Path) {
    for name in KEYS {
        let key = config.get_mut("milvus").and_then(|milvus| milvus.get_mut("bucket")?.get_mut(name));
        let is_remembered = |key: &Value| key.as_str().is_some_and(|path| path.ends_with(&format!("/{FOLDER}/{name}")));
        if let Some(key) = key.filter(|key| is_remembered(key) && folder.join(name).exists()) {
            *key = file_value(&folder.join(name));
        }
    }
}

/// Where the keys are, if they were remembered.
pub(super) fn folder_with_keys(bucket: &BucketConfig) -> Option<&Path> {
    match &bucket.secret_key {
        Some(SecretSource::File(path)) => path.parent().filter(|folder| folder.ends_with(FOLDER)),
        _ => None,
    }
}

/// The settings that a bucket at this address would take from variables.
fn read_environment(url: &BucketUrl) -> Vec<(&'static str, String)> {
    let first = |names: &[&str]| names.iter().find_map(|name| std::env::var(name).ok().filter(|text| !text.is_empty()));
    let mut found = Vec::new();
    let keys = match url {
        BucketUrl::S3 { .. } => {
            let endpoint = first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "AWS_S3_ENDPOINT"]);
            if !endpoint.as_ref().is_some_and(|endpoint| REGIONAL_HOSTS.iter().any(|host| endpoint.contains(host))) {
                found.extend(first(&["AWS_REGION", "AWS_DEFAULT_REGION"]).map(|region| ("region", region)));
            }
            // `eyrie.yaml` has no secrets.
            found.extend(endpoint.filter(|endpoint| !endpoint.contains('@')).map(|endpoint| ("endpoint", endpoint)));

            // Temporary credentials expire.
            if first(&["AWS_SESSION_TOKEN"]).is_some() {
                return found;
            }
            first(&["AWS_ACCESS_KEY_ID"]).zip(first(&["AWS_SECRET_ACCESS_KEY"]))
        }
        BucketUrl::Azure { .. } => first(&["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"])
            .zip(first(&["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY"])),
        _ => None,
    };
    found.extend(keys.into_iter().flat_map(|(access, secret)| KEYS.into_iter().zip([access, secret])));
    found
}

fn read_value(path: &Path) -> Option<Value> {
    std::fs::read_to_string(path).ok().map(Value::from)
}

fn file_value(path: &Path) -> Value {
    Value::Tagged(Box::new(TaggedValue { tag: Tag::new("file"), value: path.to_string_lossy().into() }))
}
