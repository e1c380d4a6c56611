//! Finds the archive's server and keys, and writes its settings for the agent.

use std::path::Path;

use eyrie_deployment::init::config::Archive;
use eyrie_deployment::init::{Secrets, parse_config};
use eyrie_deployment::{Error, Result};
use eyrie_milvus_settings::{Bucket, BucketAccess, Storage};
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl, Secret, SecretSource};

use super::invalid;

/// The name of the file with the CA of the archive's server.
pub const CA_FILE: &str = "archive-ca";

const HOW_TO_NAME: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and also AWS_ENDPOINT_URL unless the \
                           server is AWS. Or pass --archive-config FILE (docs/buckets.md)";

/// Completes an address without settings: from the user's variables, or else with Milvus's own server.
///
/// # Errors
/// There are no lasting credentials for the address.
pub fn find_server(
    bucket: &mut BucketConfig,
    milvus: &Storage,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<()> {
    match bucket.url {
        BucketUrl::File(_) => return Ok(()),
        BucketUrl::S3 { .. } => {}
        _ => {
            return Err(invalid(
                format!("{} needs storage settings", bucket.url),
                "pass --archive-config FILE (docs/buckets.md)",
            ));
        }
    }
    let first = |names: &[&str]| names.iter().find_map(|name| variable(name));
    let given = |secret: &str| Some(SecretSource::Given(Secret::new(secret)));
    let endpoint = first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "AWS_S3_ENDPOINT"]);

    match (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"), milvus) {
        (Some(_), Some(_), _) if variable("AWS_SESSION_TOKEN").is_some() => {
            return Err(invalid(
                "the credentials in AWS_ACCESS_KEY_ID are temporary, so the backup would stop when they expire",
                HOW_TO_NAME,
            ));
        }
        (Some(access), Some(secret), _) => {
            (bucket.endpoint, bucket.region) = (endpoint, first(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
            (bucket.access_key, bucket.secret_key) = (given(&access), given(&secret));
        }
        (None, None, Storage::Bucket(own @ Bucket { access: BucketAccess::S3(keys), .. })) if endpoint.is_none() => {
            (bucket.endpoint, bucket.region) = (Some(own.endpoint.clone()), own.region.clone());
            bucket.path_style = own.uses_virtual_host.then_some(false);
            bucket.ca_file = own.ca_file.as_ref().map(Into::into);
            if let Some(keys) = keys {
                (bucket.access_key, bucket.secret_key) = (given(&keys.name), given(keys.secret.expose()));
            }
        }
        _ => return Err(invalid(format!("no credentials were found for {}", bucket.url), HOW_TO_NAME)),
    }
    Ok(())
}

/// Reads the secrets, and names them as files in `folder`. With `is_of_user`, also the CA's file is on this machine.
///
/// # Errors
/// A secret cannot be read.
pub fn for_agent(mut bucket: BucketConfig, folder: &Path, is_of_user: bool) -> Result<Archive> {
    let wrong = |cause: String| invalid(cause, "correct --archive-config");
    let mut secrets = Secrets::new();
    for (name, source) in [
        ("archive-access-key", &mut bucket.access_key),
        ("archive-secret-key", &mut bucket.secret_key),
        ("archive-session-token", &mut bucket.session_token),
    ] {
        let Some(source) = source else { continue };
        secrets.insert(name.to_owned(), source.resolve().map_err(|error| wrong(error.cause))?.reveal().to_owned());
        *source = SecretSource::File(folder.join(name));
    }
    if is_of_user && let Some(path) = bucket.ca_file.as_mut() {
        let pem = eyrie_text::read(path).map_err(|error| wrong(format!("{}: {error}", path.display())))?;
        secrets.insert(CA_FILE.to_owned(), pem);
        *path = folder.join(CA_FILE);
    }

    let as_yaml = |bucket: &BucketConfig| yaml_serde::to_value(bucket).map_err(|error| wrong(error.to_string()));
    let mut section = as_yaml(&bucket)?;
    let defaults = as_yaml(&BucketConfig::new(bucket.url.clone()))?;
    if let Some(settings) = section.as_mapping_mut() {
        settings.retain(|key, value| *key == "url" || defaults.get(key) != Some(&*value));
    }
    Ok(Archive { section, secrets, keeps_policy: false })
}

/// Whether this text of an `eyrie.yaml` names the same address on the same server.
pub fn is_in(archive: &Archive, config: &str) -> bool {
    let wanted = yaml_serde::to_string(&archive.section).ok().and_then(|text| eyrie_text::yaml::parse(&text).ok());
    let place = |bucket: BucketConfig| (bucket.url, bucket.endpoint);
    archive_of(config).is_some_and(|installed| Some(place(installed)) == wanted.map(place))
}

/// The refusal to change the archive of the installed `config` without `--replace`.
pub fn another_is_installed(config: &str) -> Error {
    let cause = match archive_of(config) {
        Some(BucketConfig { url, endpoint: Some(endpoint), .. }) => {
            format!("the installed agent uses another archive, {url} at {endpoint}")
        }
        Some(BucketConfig { url, .. }) => format!("the installed agent uses another archive, {url}"),
        None => "the section `archive` of the installed eyrie.yaml cannot be read".to_owned(),
    };
    invalid(cause, "pass the same archive and server as in the first run, or add --replace to change the archive")
}

fn archive_of(config: &str) -> Option<BucketConfig> {
    eyrie_text::yaml::parse(&yaml_serde::to_string(parse_config(config).get("archive")?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use eyrie_milvus_settings::{Layers, Mode};

    use super::*;

    const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "user"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

    fn choose(variables: &[(&str, &str)]) -> Result<Archive> {
        let milvus = Layers::default().resolve(Mode::Standalone).unwrap();
        let mut bucket = BucketConfig::new(BucketUrl::parse("s3://backups/milvus").unwrap());
        let variable =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        find_server(&mut bucket, &milvus.storage, variable)?;
        for_agent(bucket, Path::new("/secrets"), false)
    }

    #[test]
    fn the_users_keys_never_go_to_the_server_of_milvus_nor_its_keys_to_the_users() {
        let own = choose(&[]).unwrap();
        assert_eq!(own.section["endpoint"], "http://localhost:9000");
        assert_eq!(own.secrets["archive-secret-key"], "minioadmin");

        let aws = choose(&KEYS).unwrap();
        assert!(aws.section.get("endpoint").is_none());
        assert_eq!(aws.secrets["archive-secret-key"], "hunter2");

        assert!(choose(&[("AWS_ENDPOINT_URL", "http://other")]).is_err());
        assert!(choose(&KEYS[..1]).is_err());
        assert!(choose(&[KEYS[0], KEYS[1], ("AWS_SESSION_TOKEN", "token")]).is_err());
    }

    #[test]
    fn the_same_address_on_another_server_is_another_archive() {
        let own = choose(&[]).unwrap();
        assert!(is_in(&own, "archive: {url: 's3://backups/milvus', endpoint: 'http://localhost:9000', parallel: 2}"));
        assert!(!is_in(&own, "archive: s3://backups/milvus"));
        assert!(!is_in(&own, ""));
    }
}
