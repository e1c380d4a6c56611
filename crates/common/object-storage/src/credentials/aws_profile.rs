//! The profiles in `~/.aws`: keys, programs, single sign-on, and roles that another identity assumes.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use ini::{Ini, ParseOption};
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential, ProcessCredentialProvider,
    RequestSigner, SSOCredentialProvider, StaticCredentialProvider,
};
use reqsign_core::{ProvideCredential, Signer};

use super::aws::{self, LACK};
use super::chain::{self, Candidate, Standing, refuse};
use super::services::Services;
use crate::store_error::StoreError;

/// Roles that may be assumed one after the other. A longer chain is taken for a loop.
const ROLES_MAX: usize = 8;
/// The region for which requests to the global token service are signed.
const GLOBAL_REGION: &str = "us-east-1";

type Settings = BTreeMap<String, String>;

/// The sections of both files, by their names in `~/.aws/config`.
pub(super) struct Profiles<'a> {
    services: &'a Services,
    sections: BTreeMap<String, Settings>,
}

impl<'a> Profiles<'a> {
    /// The credentials of the profile in `AWS_PROFILE`, or of the default one. `None` if that profile names no identity.
    ///
    /// # Errors
    /// The profile cannot be read or used.
    pub(super) async fn load_selected(services: &'a Services) -> Result<Option<Credential>, StoreError> {
        let profiles = Self::read(services).await?;
        match services.context.env_var("AWS_PROFILE") {
            Some(name) => profiles.load(&name, 0).await,
            None if profiles.sections.contains_key("profile default") => profiles.load("default", 0).await,
            None => Ok(None),
        }
    }

    async fn read(services: &'a Services) -> Result<Self, StoreError> {
        let mut sections = BTreeMap::<String, Settings>::new();
        let context = &services.context;
        for (variable, default) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
            let path = context.env_var(variable).unwrap_or_else(|| format!("~/.aws/{default}"));
            let Some(path) = context.expand_home_dir(&path) else { continue };
            // AWS's tools skip a file that cannot be read, such as one in the home folder of another user
            let Ok(bytes) = tokio::fs::read(&path).await else { continue };
            let as_written = ParseOption { enabled_quote: false, enabled_escape: false, ..ParseOption::default() };
            let file = Ini::load_from_str_opt(&String::from_utf8_lossy(&bytes), as_written)
                .map_err(|error| refuse(format!("{path} cannot be parsed, at line {}", error.line)))?;

            for (section, settings) in file.iter().filter_map(|(section, settings)| Some((section?, settings))) {
                let is_plain_name = default == "credentials" || section == "default";
                let name = if is_plain_name { format!("profile {section}") } else { section.to_owned() };
                let settings = settings.iter().map(|(key, value)| (key.to_ascii_lowercase(), value.to_owned()));
                sections.entry(name).or_default().extend(settings.filter(|(_, value)| !value.is_empty()));
            }
        }
        Ok(Self { services, sections })
    }

    #[boxed]
    async fn load(&self, name: &str, roles: usize) -> Result<Option<Credential>, StoreError> {
        let missing =
            || refuse(format!("the AWS profile {name} is neither in ~/.aws/config nor in ~/.aws/credentials"));
        let settings = self.sections.get(&format!("profile {name}")).ok_or_else(missing)?;
        // the keys of a source profile count before its own role
        let is_source_with_keys = roles > 0 && settings.contains_key("aws_access_key_id");
        if !is_source_with_keys && let Some(role) = settings.get("role_arn") {
            return self.assume(name, role, settings, roles).await.map(Some);
        }

        if let Some(access_key) = settings.get("aws_access_key_id") {
            return Ok(Some(Credential {
                access_key_id: access_key.clone(),
                secret_access_key: require(name, settings, "aws_secret_access_key")?,
                session_token: settings.get("aws_session_token").cloned(),
                expires_in: None,
            }));
        }
        if settings.contains_key("sso_session") || settings.contains_key("sso_start_url") {
            return self.sign_on(name, settings).await.map(Some);
        }
        let Some(program) = settings.get("credential_process") else { return Ok(None) };
        let provider = ProcessCredentialProvider::new().with_command(program);
        self.ask("the program of `credential_process`", name, provider).await.map(Some)
    }

    async fn sign_on(&self, name: &str, settings: &Settings) -> Result<Credential, StoreError> {
        let session = settings.get("sso_session");
        let of_session = session.and_then(|session| self.sections.get(&format!("sso-session {session}")));
        // The library uses the start URL only to find the cached token, which a session stores under its name.
        let cache_key = session.cloned().map_or_else(|| require(name, settings, "sso_start_url"), Ok)?;
        let provider = SSOCredentialProvider::new()
            .with_start_url(cache_key)
            .with_region(require(name, of_session.unwrap_or(settings), "sso_region")?)
            .with_account_id(require(name, settings, "sso_account_id")?)
            .with_role_name(require(name, settings, "sso_role_name")?);
        self.ask("the single sign-on", name, provider).await
    }

    async fn assume(
        &self,
        name: &str,
        role: &str,
        settings: &Settings,
        roles: usize,
    ) -> Result<Credential, StoreError> {
        let what = format!("the role {role}");
        let session = settings.get("role_session_name").map_or("eyrie", String::as_str).to_owned();
        let region = self.services.context.env_var("AWS_REGION").or_else(|| settings.get("region").cloned());
        // only the partition `aws` has a global token service
        let region = if role.starts_with("arn:aws:") { None } else { region };
        if let Some(token) = settings.get("web_identity_token_file") {
            let mut provider = AssumeRoleWithWebIdentityCredentialProvider::with_config(role.into(), token.into());
            if let Some(region) = region {
                provider = provider.with_region(region).with_regional_sts_endpoint();
            }
            return self.ask(&what, name, provider.with_role_session_name(session)).await;
        }
        if settings.contains_key("mfa_serial") {
            return Err(refuse(format!(
                "the AWS profile {name} needs a code for `mfa_serial`, and Eyrie cannot ask for one"
            )));
        }

        let source = self.load_source(name, settings, roles).await?;
        let mut keys = StaticCredentialProvider::new(&source.access_key_id, &source.secret_access_key);
        if let Some(token) = &source.session_token {
            keys = keys.with_session_token(token);
        }
        let signing = RequestSigner::new("sts", region.as_deref().unwrap_or(GLOBAL_REGION));
        let signer = Signer::new(self.services.context.clone(), keys, signing);
        let mut provider = AssumeRoleCredentialProvider::new(role.into(), signer).with_role_session_name(session);
        if let Some(region) = region {
            provider = provider.with_region(region).with_regional_sts_endpoint();
        }
        if let Some(id) = settings.get("external_id") {
            provider = provider.with_external_id(id.clone());
        }
        if let Some(seconds) = settings.get("duration_seconds").and_then(|seconds| seconds.parse().ok()) {
            provider = provider.with_duration_seconds(seconds);
        }
        self.ask(&what, name, provider).await
    }

    /// The credentials with which a profile assumes its role.
    async fn load_source(&self, name: &str, settings: &Settings, roles: usize) -> Result<Credential, StoreError> {
        if roles >= ROLES_MAX {
            return Err(refuse(format!("`source_profile` of the AWS profile {name} leads in a circle")));
        }
        let source = match settings.get("credential_source").map(String::as_str) {
            Some("Environment") => aws::variables(),
            Some("EcsContainer") => aws::container(Standing::Named),
            Some("Ec2InstanceMetadata") => aws::instance(Standing::Named),
            Some(other) => {
                return Err(refuse(format!("the AWS profile {name} has the unknown `credential_source` {other}")));
            }
            None => {
                let source = require(name, settings, "source_profile")?;
                let empty = || refuse(format!("the AWS profile {source}, the source of {name}, names no identity"));
                return self.load(&source, roles + 1).await?.ok_or_else(empty);
            }
        };
        chain::find(self.services, vec![source], &LACK).await
    }

    async fn ask(
        &self,
        what: &str,
        name: &str,
        provider: impl ProvideCredential<Credential = Credential>,
    ) -> Result<Credential, StoreError> {
        let candidate = Candidate::new(format!("{what} of the AWS profile {name}"), Standing::Named, provider);
        chain::find(self.services, vec![candidate], &LACK).await
    }
}

fn require(name: &str, settings: &Settings, key: &str) -> Result<String, StoreError> {
    settings.get(key).cloned().ok_or_else(|| refuse(format!("the AWS profile {name} lacks `{key}`")))
}
