//! The storage account and the identities for Azure, in the order of Azure's libraries.

use std::path::Path;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqsign_azure_storage::{
    AzureCliCredentialProvider, AzurePipelinesCredentialProvider, ClientCertificateCredentialProvider,
    ClientSecretCredentialProvider, Credential, ImdsCredentialProvider, WorkloadIdentityCredentialProvider,
};
use reqsign_core::{Env, StaticEnv};

use super::chain::{self, Candidate, Lack, Standing};
use super::services::Services;
use super::{Identity, Source};
use crate::bucket::{BucketConfig, Secret};
use crate::secret::SecretSource;
use crate::store_error::StoreError;

const ACCOUNT_VARIABLES: [&str; 3] = ["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT", "AZBLOB_ACCOUNT_NAME"];
const KEY_VARIABLES: [&str; 3] = ["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY", "AZBLOB_ACCOUNT_KEY"];
/// Each selects one of the identities that are assigned to a machine.
const MANAGED_IDENTITY_VARIABLES: [&str; 4] =
    ["AZURE_CLIENT_ID", "AZURE_OBJECT_ID", "AZURE_MSI_RESOURCE_ID", "AZURE_MSI_RES_ID"];

const LACK: Lack = Lack {
    searched: "neither `secret-key` in the configuration, nor a key of this storage account or an identity in the \
               environment, nor an identity of this machine, nor a login of az",
    advice: "set `secret-key` to the key of the storage account, or run `az login`, then run again",
};

/// The storage account: from the settings, else from the endpoint, else from the environment.
///
/// # Errors
/// The configured name can't be read.
pub(crate) fn find_account(config: &BucketConfig, env: &StaticEnv) -> Result<Option<String>, StoreError> {
    if let Some(source) = &config.access_key {
        return source.reveal().map(Some);
    }
    let host = config.endpoint.as_deref().and_then(|endpoint| endpoint.split("://").nth(1));
    let of_host = host.and_then(|host| host.split_once(".blob.core.")).map(|(account, _)| account);
    let of_host = of_host.filter(|account| !account.contains(['.', '/'])).map(str::to_owned);
    Ok(of_host.or_else(|| read_first(env, &ACCOUNT_VARIABLES)))
}

/// The configured key, or else the identity of the environment or the machine.
///
/// # Errors
/// The settings are not those of Azure.
pub(crate) fn identity(
    config: &BucketConfig,
    http: &reqwest::Client,
    env: &StaticEnv,
) -> Result<Identity<Credential>, StoreError> {
    if config.session_token.is_some() {
        return Err(StoreError::config(
            "for az://, set `access-key` to the storage account and `secret-key` to its key; `session-token` is not supported",
        ));
    }
    let account = find_account(config, env)?;
    // A key and a shared access signature belong to one account.
    let is_of_account = read_first(env, &ACCOUNT_VARIABLES).is_none_or(|named| Some(named) == account);
    let of_environment = if is_of_account { read_first(env, &KEY_VARIABLES) } else { None };
    let key = config.secret_key.clone().or(of_environment.map(|key| SecretSource::Given(Secret::new(&key))));
    if let Some(key) = key {
        let lacks_account = || StoreError::config("the key of a storage account needs its name: set `access-key`");
        let source = AccountKey { account: account.ok_or_else(lacks_account)?, key };
        source.read()?;
        return Ok(Identity::new(source));
    }

    let signature = if is_of_account { env.var("AZURE_STORAGE_SAS_TOKEN") } else { None };
    let given = signature.map(|token| Credential::with_sas_token(&token));
    let given = given.or_else(|| Some(Credential::with_bearer_token(&env.var("AZURE_STORAGE_BEARER_TOKEN")?, None)));
    Ok(Identity::new(Tokens { given, services: Services::new(http, env)? }))
}

fn read_first(env: &StaticEnv, variables: &[&str]) -> Option<String> {
    variables.iter().find_map(|name| env.var(name))
}

impl super::Credential for Credential {
    fn is_same(&self, other: &Self) -> bool {
        let secret = |credential: &Self| match credential {
            Self::SharedKey { account_key: secret, .. }
            | Self::SasToken { token: secret, .. }
            | Self::BearerToken { token: secret, .. } => secret.clone(),
        };
        secret(self) == secret(other)
    }
}

/// A file is read again, because keys may be rotated.
struct AccountKey {
    account: String,
    key: SecretSource,
}

impl AccountKey {
    fn read(&self) -> Result<Credential, StoreError> {
        let key = self.key.reveal()?;
        if STANDARD.decode(key.trim()).is_err() {
            return Err(StoreError::config("`secret-key` is not a valid storage account key (base64)"));
        }
        Ok(Credential::with_shared_key(&self.account, key.trim()))
    }
}

#[async_trait]
impl Source<Credential> for AccountKey {
    async fn load(&self) -> Result<Credential, StoreError> {
        self.read()
    }

    fn calls_service(&self) -> bool {
        false
    }
}

struct Tokens {
    /// A token in a variable.
    given: Option<Credential>,
    services: Services,
}

#[async_trait]
impl Source<Credential> for Tokens {
    async fn load(&self) -> Result<Credential, StoreError> {
        match &self.given {
            Some(given) => Ok(given.clone()),
            None => chain::find(&self.services, self.list_candidates(), &LACK).await,
        }
    }

    fn calls_service(&self) -> bool {
        true
    }
}

impl Tokens {
    fn list_candidates(&self) -> Vec<Candidate<Credential>> {
        let services = &self.services;
        let named = |variable: &str| services.has_any(&[variable]).then(|| format!("the identity of {variable}"));
        if let Some(what) = named("AZURE_CLIENT_CERTIFICATE_PATH") {
            return vec![Candidate::new(what, Standing::Named, ClientCertificateCredentialProvider::new())];
        }
        if let Some(what) = named("AZURE_CLIENT_SECRET") {
            return vec![Candidate::new(what, Standing::Named, ClientSecretCredentialProvider::new())];
        }
        if let Some(what) = named("AZURE_SERVICE_CONNECTION_ID") {
            return vec![Candidate::new(what, Standing::Named, AzurePipelinesCredentialProvider::new())];
        }
        if let Some(what) = named("AZURE_FEDERATED_TOKEN_FILE") {
            return vec![Candidate::new(what, Standing::Named, WorkloadIdentityCredentialProvider::new())];
        }

        let is_named = services.has_any(&MANAGED_IDENTITY_VARIABLES);
        let standing = if is_named { Standing::Named } else { services.standing_of_machine() };
        let mut candidates =
            vec![Candidate::new("this machine's metadata service", standing, ImdsCredentialProvider::new())];
        let path = services.context.env_var("PATH").unwrap_or_default();
        if path.split(':').any(|folder| Path::new(folder).join("az").is_file()) {
            candidates.push(Candidate::new("the program az", Standing::Ambient, AzureCliCredentialProvider::new()));
        }
        candidates
    }
}
