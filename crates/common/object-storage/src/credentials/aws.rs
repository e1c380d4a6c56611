//! The identities for S3, in the order of AWS's tools.

use async_trait::async_trait;
use reqsign_aws_v4::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider, EnvCredentialProvider,
    IMDSv2CredentialProvider,
};
use reqsign_core::StaticEnv;

use super::aws_profile::Profiles;
use super::chain::{self, Candidate, Lack, Standing};
use super::other_clouds::{Alibaba, Tencent};
use super::services::Services;
use super::{Identity, Source};
use crate::ErrorKind;
use crate::bucket::BucketConfig;
use crate::secret::SecretSource;
use crate::store_error::StoreError;

pub(super) const LACK: Lack = Lack {
    searched: "neither `access-key` and `secret-key` in the configuration, nor AWS_ACCESS_KEY_ID and \
               AWS_SECRET_ACCESS_KEY in the environment, nor an identity of this machine",
    advice: "set `access-key` and `secret-key`, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, then run again",
};

/// The configured keys, or else the identity of the machine.
///
/// # Errors
/// Only a part of the keys is configured.
pub(crate) fn identity(
    config: &BucketConfig,
    http: &reqwest::Client,
    env: &StaticEnv,
) -> Result<Identity<Credential>, StoreError> {
    match (config.access_key.clone(), config.secret_key.clone()) {
        (Some(access_key), Some(secret_key)) => {
            Ok(Identity::new(Keys { access_key, secret_key, session_token: config.session_token.clone() }))
        }
        (None, None) if config.session_token.is_some() => {
            Err(StoreError::config("`session-token` is given without `access-key` and `secret-key`"))
        }
        (None, None) => Ok(Identity::new(Machine(Services::new(http, env)?))),
        _ => Err(StoreError::config("only one of `access-key` and `secret-key` is given; set both")),
    }
}

/// The configured access key, for comparisons. Empty for the machine's identity, which all buckets share.
///
/// # Errors
/// A configured secret can't be read.
pub(crate) fn name_identity(config: &BucketConfig) -> Result<String, StoreError> {
    for secret in config.secret_key.iter().chain(&config.session_token) {
        secret.reveal()?;
    }
    Ok(config.access_key.as_ref().map(SecretSource::reveal).transpose()?.unwrap_or_default())
}

impl super::Credential for Credential {
    fn is_same(&self, other: &Self) -> bool {
        self.access_key_id == other.access_key_id
            && self.secret_access_key == other.secret_access_key
            && self.session_token == other.session_token
    }
}

/// Keys from the configuration. Files are read again, because keys may be rotated.
struct Keys {
    access_key: SecretSource,
    secret_key: SecretSource,
    session_token: Option<SecretSource>,
}

#[async_trait]
impl Source<Credential> for Keys {
    async fn load(&self) -> Result<Credential, StoreError> {
        let read =
            |secret: &SecretSource| secret.reveal().map_err(|error| StoreError { kind: ErrorKind::Denied, ..error });
        Ok(Credential {
            access_key_id: read(&self.access_key)?,
            secret_access_key: read(&self.secret_key)?,
            session_token: self.session_token.as_ref().map(read).transpose()?,
            expires_in: None,
        })
    }

    fn calls_service(&self) -> bool {
        false
    }
}

struct Machine(Services);

#[async_trait]
impl Source<Credential> for Machine {
    async fn load(&self) -> Result<Credential, StoreError> {
        let services = &self.0;
        if services.has_any(&["AWS_ACCESS_KEY_ID"]) {
            return chain::find(services, vec![variables()], &LACK).await;
        }
        if let Some(credential) = Profiles::load_selected(services).await? {
            return Ok(credential);
        }

        let has_token = services.has_any(&["AWS_WEB_IDENTITY_TOKEN_FILE"]);
        let of_token = if has_token { Standing::Named } else { Standing::NamedIfPresent };
        let web_identity = AssumeRoleWithWebIdentityCredentialProvider::default();
        let candidates = vec![
            Candidate::new("the role of AWS_WEB_IDENTITY_TOKEN_FILE", of_token, web_identity),
            container(Standing::NamedIfPresent),
            Candidate::new("the identity of the variables ALIBABA_CLOUD_*", Standing::NamedIfPresent, Alibaba),
            Candidate::new("the role of TKE_ROLE_ARN", Standing::NamedIfPresent, Tencent),
            instance(Standing::Ambient),
        ];
        chain::find(services, candidates, &LACK).await
    }

    fn calls_service(&self) -> bool {
        true
    }
}

pub(super) fn variables() -> Candidate<Credential> {
    Candidate::new(
        "the pair AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        Standing::Named,
        EnvCredentialProvider::new(),
    )
}

pub(super) fn container(standing: Standing) -> Candidate<Credential> {
    Candidate::new("the container's credentials service", standing, ECSCredentialProvider::default())
}

pub(super) fn instance(standing: Standing) -> Candidate<Credential> {
    Candidate::new("this machine's metadata service", standing, IMDSv2CredentialProvider::default())
}
