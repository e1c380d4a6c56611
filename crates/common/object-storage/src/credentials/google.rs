//! The identities for Google Cloud Storage, in the order of Google's libraries.

use std::path::Path;

use async_trait::async_trait;
use reqsign_core::StaticEnv;
use reqsign_google::{
    Credential, FileCredentialProvider, ServiceAccountTokenCredentialProvider, StaticCredentialProvider,
    VmMetadataCredentialProvider,
};

use super::chain::{self, Candidate, Lack, Standing};
use super::services::Services;
use super::{Identity, Source};
use crate::bucket::BucketConfig;
use crate::secret::SecretSource;
use crate::store_error::StoreError;

const SCOPE: &str = "https://www.googleapis.com/auth/devstorage.read_write";

const LACK: Lack = Lack {
    searched: "neither `secret-key` in the configuration, nor GOOGLE_APPLICATION_CREDENTIALS in the environment, nor \
               a login of gcloud, nor an identity of this machine",
    advice: "set `secret-key` or GOOGLE_APPLICATION_CREDENTIALS to the key of a service account, then run again",
};

/// The configured account, or else the identity of the machine. `None` for an emulator.
///
/// # Errors
/// The settings are not those of Google.
pub(crate) fn identity(
    config: &BucketConfig,
    http: &reqwest::Client,
    env: &StaticEnv,
) -> Result<Option<Identity<Credential>>, StoreError> {
    if config.access_key.is_some() || config.session_token.is_some() {
        return Err(StoreError::config(
            "for gs://, set `secret-key` to the service account's JSON; `access-key` and `session-token` are not supported",
        ));
    }
    match &config.secret_key {
        Some(account) => drop(read_account(account)?),
        // An emulator needs no credentials, and tokens must not be sent unencrypted.
        None if config.endpoint.as_deref().is_some_and(|endpoint| endpoint.starts_with("http://")) => return Ok(None),
        None => {}
    }
    Ok(Some(Identity::new(Tokens { account: config.secret_key.clone(), services: Services::new(http, env)? })))
}

impl super::Credential for Credential {
    fn is_same(&self, other: &Self) -> bool {
        let token = |credential: &Self| credential.token.as_ref().map(|token| token.access_token.clone());
        token(self) == token(other)
    }
}

struct Tokens {
    account: Option<SecretSource>,
    services: Services,
}

#[async_trait]
impl Source<Credential> for Tokens {
    async fn load(&self) -> Result<Credential, StoreError> {
        let found = chain::find(&self.services, vec![self.choose()?], &LACK).await?;
        if found.token.is_some() {
            return Ok(found);
        }
        let Some(account) = found.service_account.clone() else { return Ok(found) };

        // Given only the key, the library would ask for a new token before each request.
        let what = format!("the service account {}", account.client_email);
        let exchange = ServiceAccountTokenCredentialProvider::new(account).with_scope(SCOPE);
        let token = chain::find(&self.services, vec![Candidate::new(what, Standing::Named, exchange)], &LACK).await?;
        Ok(Credential { service_account: None, ..token })
    }

    fn calls_service(&self) -> bool {
        true
    }
}

impl Tokens {
    fn choose(&self) -> Result<Candidate<Credential>, StoreError> {
        if let Some(source) = &self.account {
            let provider = StaticCredentialProvider::new(read_account(source)?).with_scope(SCOPE);
            return Ok(Candidate::new(format!("`secret-key` ({source})"), Standing::Named, provider));
        }

        let variable = |name: &str| self.services.context.env_var(name);
        let settings = variable("XDG_CONFIG_HOME").or_else(|| variable("HOME").map(|home| format!("{home}/.config")));
        let of_gcloud = settings.map(|folder| format!("{folder}/gcloud/application_default_credentials.json"));
        let file = variable("GOOGLE_APPLICATION_CREDENTIALS").or(of_gcloud.filter(|path| Path::new(path).exists()));
        if let Some(path) = file {
            let provider = FileCredentialProvider::new(&path).with_scope(SCOPE);
            return Ok(Candidate::new(format!("the identity in {path}"), Standing::Named, provider));
        }

        let is_named = self.services.has_any(&["GCE_METADATA_HOST"]);
        let standing = if is_named { Standing::Named } else { self.services.standing_of_machine() };
        let provider = VmMetadataCredentialProvider::new().with_scope(SCOPE);
        Ok(Candidate::new("this machine's metadata service", standing, provider))
    }
}

/// A file of credentials is a JSON object with a type.
fn read_account(source: &SecretSource) -> Result<String, StoreError> {
    let text = source.reveal()?;
    if !serde_json::from_str::<serde_json::Value>(&text).is_ok_and(|account| account["type"].is_string()) {
        return Err(StoreError::config(format!("`secret-key` ({source}) is not a Google service account key (JSON)")));
    }
    Ok(text)
}
