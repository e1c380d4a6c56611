//! The one policy of retries and credentials, checked for each cloud against a mock of its store and its token service.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::TryStreamExt;
use parking_lot::Mutex;
use reqsign_core::StaticEnv;
use serde_json::json;
use tempfile::TempDir;

use super::{aws, azure, google};
use crate::backends::http::local_client;
use crate::backends::remote::Remote;
use crate::backends::s3::S3;
use crate::bucket::{Bucket, BucketConfig, BucketUrl, RetryConfig, Secret, SecretSource};
use crate::limits::CREDENTIALS_PAUSE;
use crate::object_store::ObjectStore;
use crate::{ErrorKind, Result};

const TRANSIENT_STATUSES: [u16; 7] = [408, 429, 500, 502, 503, 504, 509];
const REFUSAL: &str = "this subject is not trusted";
const FOREVER: &str = "2100-01-01T00:00:00Z";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cloud {
    Aws,
    Google,
    Azure,
}

const CLOUDS: [Cloud; 3] = [Cloud::Aws, Cloud::Google, Cloud::Azure];

/// The calls that repeat their requests in different ways.
#[derive(Debug, Clone, Copy)]
enum Call {
    Stat,
    Put,
    List,
}

const CALLS: [Call; 3] = [Call::Stat, Call::Put, Call::List];

/// Paths below `/token` are the token service, those below `/machine` the metadata service, and all others the store.
#[derive(Default)]
struct Services {
    /// The statuses of the next responses.
    token_failures: Vec<u16>,
    store_failures: Vec<u16>,
    tokens_given: u32,
    machine_requests: u32,
    /// The query and the body of each request for a token, after its authorization.
    token_requests: Vec<String>,
    /// The authorization and the session token of each request to the store.
    logins: Vec<String>,
}

struct Mock {
    address: String,
    services: Arc<Mutex<Services>>,
    home: TempDir,
}

impl Mock {
    async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let services = Arc::<Mutex<Services>>::default();
        let app = axum::Router::new().fallback(respond).with_state(services.clone());
        tokio::spawn(async move { axum::serve(listener, app).await });
        let mock = Self { address, services, home: tempfile::tempdir().unwrap() };
        mock.write("subject", "of-the-pod");
        mock
    }

    /// Writes a file below the home folder, and returns its path.
    fn write(&self, name: &str, content: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    /// An environment in which every service is this mock. `@` in a value stands for its address, `~` for the home folder.
    fn environment(&self, more: &[(&str, &str)]) -> StaticEnv {
        let services = [
            ("AWS_ENDPOINT_URL_STS", "@/token"),
            ("AWS_SSO_ENDPOINT", "@/token/sso"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "@/machine"),
            ("AZURE_AUTHORITY_HOST", "@/token"),
            ("AZURE_IMDS_ENDPOINT", "@/machine"),
        ];
        let home = self.home.path().display().to_string();
        let fill =
            |(name, value): &(&str, &str)| ((*name).to_owned(), value.replace('@', &self.address).replace('~', &home));
        let mut envs: HashMap<String, String> = services.iter().chain(more).map(fill).collect();
        envs.insert("GCE_METADATA_HOST".into(), format!("{}/machine", self.address.trim_start_matches("http://")));
        StaticEnv { home_dir: Some(self.home.path().into()), envs }
    }

    fn config(&self, url: &str) -> BucketConfig {
        let retry =
            RetryConfig { total_secs: 5, pause_first_millis: 1, pause_max_millis: 10, ..RetryConfig::default() };
        BucketConfig {
            endpoint: Some(self.address.clone()),
            retry,
            ..BucketConfig::new(BucketUrl::parse(url).unwrap())
        }
    }

    /// A bucket whose identity is that of a pod, which the token service exchanges for a token.
    fn open(&self, cloud: Cloud) -> Bucket {
        let env = self.environment(&[
            ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backup"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "~/subject"),
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_CLIENT_ID", "client"),
            ("AZURE_FEDERATED_TOKEN_FILE", "~/subject"),
        ]);
        let account = json!({
            "type": "external_account",
            "audience": "pool",
            "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
            "token_url": format!("{}/token", self.address),
            "credential_source": {"file": self.home.path().join("subject"), "format": {"type": "text"}},
        });
        let config = match cloud {
            Cloud::Aws => self.config("s3://nests"),
            Cloud::Azure => self.config("az://nests"),
            Cloud::Google => {
                BucketConfig { secret_key: Some(given(&account.to_string())), ..self.config("gs://nests") }
            }
        };
        let store: Arc<dyn ObjectStore> = match cloud {
            Cloud::Aws => Arc::new(S3::in_environment(&config, "nests", &env).unwrap()),
            Cloud::Google | Cloud::Azure => Arc::new(Remote::new(&config, &env).unwrap()),
        };
        Bucket::open(&config).unwrap().with_body(store)
    }

    async fn load_for_aws(&self, more: &[(&str, &str)]) -> Result<String, String> {
        let identity = aws::identity(&self.config("s3://nests"), &local_client().unwrap(), &self.environment(more));
        identity.unwrap().credential().await.map(|found| found.access_key_id).map_err(|fault| fault.cause)
    }
}

fn given(text: &str) -> SecretSource {
    SecretSource::Given(Secret::new(text))
}

async fn respond(State(services): State<Arc<Mutex<Services>>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
    let header = |name: &str| parts.headers.get(name).map_or("", |value| value.to_str().unwrap());
    let path = parts.uri.path();
    let query = parts.uri.query().unwrap_or_default();
    let fail = |status: u16| (StatusCode::from_u16(status).unwrap(), REFUSAL).into_response();
    let mut services = services.lock();

    if path.starts_with("/token") || path.starts_with("/machine") {
        services.machine_requests += u32::from(path.starts_with("/machine"));
        let asked = format!("{} {query} {}", header("authorization"), String::from_utf8_lossy(&body));
        services.token_requests.push(asked.clone());
        if let Some(status) = services.token_failures.pop() {
            return fail(status);
        }
        services.tokens_given += 1;
        return describe_token(path, &asked, &format!("token{}", services.tokens_given)).into_response();
    }

    services.logins.push(format!("{} {}", header("authorization"), header("x-amz-security-token")));
    if let Some(status) = services.store_failures.pop() {
        return fail(status);
    }
    match parts.method.as_str() {
        "GET" if query.contains("list-type") => "<ListBucketResult></ListBucketResult>".into_response(),
        "GET" if query.contains("comp=list") => {
            "<EnumerationResults><Blobs/><NextMarker/></EnumerationResults>".into_response()
        }
        "GET" if path.ends_with("/o") => "{}".into_response(),
        "GET" | "HEAD" => StatusCode::NOT_FOUND.into_response(),
        "POST" => json!({"name": "a", "size": "1", "updated": FOREVER}).to_string().into_response(),
        _ => (StatusCode::CREATED, [("etag", "\"1\"")]).into_response(),
    }
}

fn describe_token(path: &str, asked: &str, token: &str) -> String {
    let action = ["AssumeRoleWithWebIdentity", "AssumeRole"].into_iter().find(|action| asked.contains(action));
    if let Some(action) = action {
        return format!(
            "<{action}Response><{action}Result><Credentials><AccessKeyId>ASIAOFTHEROLE0001</AccessKeyId>\
             <SecretAccessKey>s</SecretAccessKey><SessionToken>{token}</SessionToken><Expiration>{FOREVER}</Expiration>\
             </Credentials></{action}Result></{action}Response>"
        );
    }
    if path.ends_with("/sso") {
        let keys = json!({"accessKeyId": "of-sso", "secretAccessKey": "s", "sessionToken": token, "expiration": 4_102_444_800_000_u64});
        return json!({"roleCredentials": keys}).to_string();
    }
    json!({
        "access_token": token, "expires_in": 3600, "expires_on": "4102444800", "token_type": "Bearer",
        "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
        "AccessKeyId": "of-service", "SecretAccessKey": "s", "Token": token, "Expiration": FOREVER,
    })
    .to_string()
}

async fn make(call: Call, bucket: &Bucket) -> Result<()> {
    match call {
        Call::Stat => bucket.stat("a").await.map(drop),
        Call::Put => bucket.put("a", "1").await,
        Call::List => bucket.list("").try_collect::<Vec<_>>().await.map(drop),
    }
}

#[tokio::test]
async fn a_transient_failure_of_the_store_or_of_its_token_service_is_repeated() {
    let mut failures = Vec::new();
    for cloud in CLOUDS {
        for call in CALLS {
            for status in TRANSIENT_STATUSES {
                let mock = Mock::start().await;
                mock.services.lock().token_failures = vec![status];
                mock.services.lock().store_failures = vec![status];
                let outcome = make(call, &mock.open(cloud)).await;

                let logins = mock.services.lock().logins.clone();
                if outcome.is_err() || logins.len() < 2 || !logins.iter().all(|login| login.contains("token1")) {
                    failures.push(format!("{cloud:?}, {call:?}, {status}: {outcome:?} after {logins:?}"));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test]
async fn a_refused_identity_is_an_error_with_the_answer_and_no_other_takes_its_place() {
    for cloud in CLOUDS {
        for call in CALLS {
            let mock = Mock::start().await;
            mock.services.lock().token_failures = vec![401];
            let error = make(call, &mock.open(cloud)).await.unwrap_err();

            assert!(error.kind == ErrorKind::Denied && error.cause.contains(REFUSAL), "{cloud:?}, {call:?}: {error}");
            let services = mock.services.lock();
            assert_eq!((services.token_requests.len(), services.machine_requests, services.logins.len()), (1, 0, 0));
        }
    }
}

#[tokio::test]
async fn a_token_is_kept_until_the_store_rejects_it() {
    for cloud in CLOUDS {
        let mock = Mock::start().await;
        let bucket = mock.open(cloud);
        for call in CALLS {
            make(call, &bucket).await.unwrap();
        }
        assert_eq!(mock.services.lock().tokens_given, 1, "{cloud:?}");

        tokio::time::pause();
        tokio::time::advance(CREDENTIALS_PAUSE).await;
        tokio::time::resume();
        mock.services.lock().store_failures = vec![401];
        make(Call::Put, &bucket).await.unwrap();
        assert!(mock.services.lock().logins.pop().unwrap().contains("token2"), "{cloud:?}");
    }
}

#[tokio::test]
async fn a_metadata_service_that_fails_once_is_asked_again() {
    let mock = Mock::start().await;
    let http = local_client().unwrap();
    let env = mock.environment(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "@/machine")]);
    let real = |url: &str| BucketConfig::new(BucketUrl::parse(url).unwrap());
    let of_aws = aws::identity(&real("s3://nests"), &http, &env).unwrap();
    let of_google = google::identity(&real("gs://nests"), &http, &env).unwrap().unwrap();
    let of_azure = azure::identity(&real("az://nests"), &http, &env).unwrap();

    for cloud in CLOUDS {
        let load = async || match cloud {
            Cloud::Aws => of_aws.credential().await.map(drop),
            Cloud::Google => of_google.credential().await.map(drop),
            Cloud::Azure => of_azure.credential().await.map(drop),
        };
        mock.services.lock().token_failures = vec![503];
        let fault = load().await.unwrap_err();
        assert!(fault.passing && fault.cause.contains(REFUSAL), "{cloud:?}: {fault:?}");
        load().await.unwrap();
    }
}

#[tokio::test]
async fn a_key_in_the_environment_counts_only_for_its_account() {
    let mock = Mock::start().await;
    let env = mock.environment(&[("AZURE_STORAGE_ACCOUNT_NAME", "backups"), ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5")]);
    let named = |account: &str| BucketConfig { access_key: Some(given(account)), ..mock.config("az://nests") };
    let by_host =
        BucketConfig { endpoint: Some("https://vectors.blob.core.windows.net".into()), ..mock.config("az://nests") };

    for (config, has_key) in
        [(named("backups"), true), (mock.config("az://nests"), true), (named("vectors"), false), (by_host, false)]
    {
        let found = azure::identity(&config, &local_client().unwrap(), &env).unwrap().credential().await.unwrap();
        assert_eq!(matches!(found, reqsign_azure_storage::Credential::SharedKey { .. }), has_key, "{config:?}");
    }
}

#[tokio::test]
async fn the_login_of_az_is_used_on_a_machine_without_an_identity() {
    use std::os::unix::fs::PermissionsExt;
    let mock = Mock::start().await;
    let program = mock.write("bin/az", "#!/bin/sh\necho '{\"accessToken\": \"of-az\", \"tokenType\": \"Bearer\"}'\n");
    std::fs::set_permissions(program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let env = mock.environment(&[("PATH", "~/bin:/bin:/usr/bin")]);
    mock.services.lock().token_failures = vec![400];

    let found = azure::identity(&mock.config("az://nests"), &local_client().unwrap(), &env).unwrap().credential().await;
    assert!(
        matches!(&found, Ok(reqsign_azure_storage::Credential::BearerToken { token, .. }) if token == "of-az"),
        "{found:?}"
    );
}

#[tokio::test]
async fn each_kind_of_aws_profile_gives_its_identity_or_an_error() {
    let mock = Mock::start().await;
    let printed = mock.write("two words", r#"{"Version": 1, "AccessKeyId": "of-program", "SecretAccessKey": "s"}"#);
    let role = "role_arn = arn:aws:iam::123456789012:role/backups";
    let sign_on = "sso_account_id = 1\nsso_role_name = backups\nsso_session";
    mock.write(".aws/credentials", "[default]\naws_access_key_id = of-file\naws_secret_access_key = s\n");
    mock.write(
        ".aws/config",
        &format!(
            "[profile role]\n{role}\nsource_profile = default\nexternal_id = bird\n\
             [profile program]\ncredential_process = cat \"{printed}\"\n[profile broken]\ncredential_process = cat /missing\n\
             [profile session]\n{sign_on} = work\n[profile ended]\n{sign_on} = old\n\
             [sso-session work]\nsso_region = eu-west-1\n[sso-session old]\nsso_region = eu-west-1\n\
             [profile windows]\ncredential_process = C:\\xtools\\p.exe\n\
             [profile circle]\n{role}\nsource_profile = circle\n[profile code]\n{role}\nmfa_serial = 1\n"
        ),
    );
    // the SHA-1 of `work`
    let cached = json!({"accessToken": "t", "expiresAt": FOREVER}).to_string();
    mock.write(".aws/sso/cache/e274eeff768c6396088ec6eb091f4bf4d47ab1e0.json", &cached);

    assert_eq!(mock.load_for_aws(&[]).await.unwrap(), "of-file");
    for (profile, key) in [("role", "ASIAOFTHEROLE0001"), ("program", "of-program"), ("session", "of-sso")] {
        assert_eq!(mock.load_for_aws(&[("AWS_PROFILE", profile)]).await.unwrap(), key);
    }
    let assumed = mock.services.lock().token_requests[0].clone();
    assert!(assumed.contains("Credential=of-file/") && assumed.contains("ExternalId=bird"), "{assumed}");

    let faults = [
        ("absent", "~/.aws"),
        ("broken", "/missing"),
        ("ended", "sso login"),
        ("circle", "circle"),
        ("code", "mfa_serial"),
    ];
    for (profile, words) in faults {
        let cause = mock.load_for_aws(&[("AWS_PROFILE", profile)]).await.unwrap_err();
        assert!(cause.contains(&format!("profile {profile}")) && cause.contains(words), "{cause}");
    }
    assert!(mock.load_for_aws(&[("AWS_ACCESS_KEY_ID", "half")]).await.unwrap_err().contains("AWS_SECRET_ACCESS_KEY"));
    assert_eq!(mock.services.lock().machine_requests, 0);
}
