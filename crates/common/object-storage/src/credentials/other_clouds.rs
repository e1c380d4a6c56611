//! The identities of Alibaba Cloud and Tencent Cloud, whose keys also sign requests of the S3 protocol.

use reqsign_aliyun_oss::{AssumeRoleWithOidcCredentialProvider, EcsRamRoleCredentialProvider, EnvCredentialProvider};
use reqsign_aws_v4::Credential;
use reqsign_core::{Context, ProvideCredential, Result, StaticEnv};
use reqsign_tencent_cos::AssumeRoleWithWebIdentityCredentialProvider;

/// Keys in variables, the role of a pod, or the role of a machine that a variable names.
#[derive(Debug)]
pub(super) struct Alibaba;

/// The role of a pod.
#[derive(Debug)]
pub(super) struct Tencent;

impl ProvideCredential for Alibaba {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let mut found = EnvCredentialProvider::new().provide_credential(context).await?;
        if found.is_none() {
            found = AssumeRoleWithOidcCredentialProvider::new().provide_credential(context).await?;
        }
        // elsewhere, nothing responds at the address of its metadata service
        if found.is_none() && context.env_var("ALIBABA_CLOUD_ECS_METADATA").is_some() {
            found = EcsRamRoleCredentialProvider::new().provide_credential(context).await?;
        }
        Ok(found.map(|found| Credential {
            access_key_id: found.access_key_id,
            secret_access_key: found.access_key_secret,
            session_token: found.security_token,
            expires_in: found.expires_in,
        }))
    }
}

impl ProvideCredential for Tencent {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        // the library expects the token under another name than pods get
        let mut envs = context.env_vars();
        if let Some(path) = envs.get("TKE_WEB_IDENTITY_TOKEN_FILE") {
            envs.insert("TKE_IDENTITY_TOKEN_FILE".to_owned(), path.clone());
        }
        let context = context.clone().with_env(StaticEnv { home_dir: None, envs });

        let found = AssumeRoleWithWebIdentityCredentialProvider::new().provide_credential(&context).await?;
        Ok(found.map(|found| Credential {
            access_key_id: found.secret_id,
            secret_access_key: found.secret_key,
            session_token: found.security_token,
            expires_in: found.expires_in,
        }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use reqsign_core::HttpSend;
    use reqsign_file_read_tokio::TokioFileRead;

    use super::*;

    /// Both token services, with the responses of their documentation.
    #[derive(Debug)]
    struct TokenService;

    impl HttpSend for TokenService {
        async fn http_send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>> {
            let sent = format!("{} {}", request.uri(), String::from_utf8_lossy(request.body()));
            assert!(sent.contains("token-of-the-pod") && sent.contains("milvus-role"), "{sent}");
            let response = match request.uri().host() {
                Some("sts.aliyuncs.com") => {
                    r#"{"Credentials": {"AccessKeyId": "a", "AccessKeySecret": "s", "SecurityToken": "alibaba",
                        "Expiration": "2100-01-01T00:00:00Z"}}"#
                }
                _ => {
                    r#"{"Response": {"Credentials": {"TmpSecretId": "a", "TmpSecretKey": "s", "Token": "tencent"},
                        "Expiration": "2100-01-01T00:00:00Z", "ExpiredTime": 4102444800}}"#
                }
            };
            Ok(http::Response::new(response.into()))
        }
    }

    fn with_variables(variables: &[(&str, &str)]) -> Context {
        let envs = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Context::new()
            .with_file_read(TokioFileRead)
            .with_http_send(TokenService)
            .with_env(StaticEnv { home_dir: None, envs })
    }

    #[tokio::test]
    async fn the_token_of_a_pod_is_exchanged_for_keys() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "token-of-the-pod").unwrap();
        let path = file.path().to_str().unwrap();

        let on_alibaba = with_variables(&[
            ("ALIBABA_CLOUD_ROLE_ARN", "milvus-role"),
            ("ALIBABA_CLOUD_OIDC_PROVIDER_ARN", "provider"),
            ("ALIBABA_CLOUD_OIDC_TOKEN_FILE", path),
        ]);
        let on_tencent = with_variables(&[
            ("TKE_REGION", "ap-beijing"),
            ("TKE_ROLE_ARN", "milvus-role"),
            ("TKE_PROVIDER_ID", "provider"),
            ("TKE_WEB_IDENTITY_TOKEN_FILE", path),
        ]);
        let token = |found: Result<Option<Credential>>| found.unwrap().and_then(|keys| keys.session_token);
        assert_eq!(token(Alibaba.provide_credential(&on_alibaba).await).as_deref(), Some("alibaba"));
        assert_eq!(token(Tencent.provide_credential(&on_tencent).await).as_deref(), Some("tencent"));
        assert_eq!(token(Alibaba.provide_credential(&on_tencent).await), None);
        assert_eq!(token(Tencent.provide_credential(&on_alibaba).await), None);
    }
}
