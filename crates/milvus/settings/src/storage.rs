//! Where Milvus stores its objects, and how it logs in there.

use std::collections::BTreeMap;

use super::{Layers, Login, Secret};
use crate::Result;

pub(super) const LOCAL_PATH: &str = "/var/lib/milvus/data/";

/// The variables through which a client reaches a bucket.
const PROXY_VARIABLES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
/// The beginnings of the variables that give a client its identity with `minio.useIAM`. Regions and endpoints are left
/// out, since they would also apply to the archive.
const IDENTITY_VARIABLES: [&str; 13] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_ROLE_",
    "AWS_WEB_IDENTITY_",
    "AWS_CONTAINER_",
    "AZURE_CLIENT_ID",
    "AZURE_TENANT_ID",
    "AZURE_FEDERATED_TOKEN_FILE",
    "AZURE_AUTHORITY_HOST",
    "ALIBABA_CLOUD_",
    "TKE_",
    "GOOGLE_APPLICATION_CREDENTIALS",
];

/// Where Milvus stores its objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Storage {
    /// A folder.
    Local {
        /// `localStorage.path`.
        path: String,
    },
    Bucket(Bucket),
}

/// Milvus's bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    /// The server's URL, with its scheme.
    pub endpoint: String,
    /// `minio.bucketName`.
    pub name: String,
    /// `minio.rootPath`.
    pub root_path: String,
    /// Whether a file or a variable has that setting.
    pub has_root_path: bool,
    /// `minio.region`.
    pub region: Option<String>,
    /// The protocol, with its login.
    pub access: BucketAccess,
    /// Whether the bucket's name is a part of the host name.
    pub uses_virtual_host: bool,
    /// The certificates that are trusted for it.
    pub ca_file: Option<String>,
}

/// How a bucket is reached. Without a secret, the identity of the machine or of the pod is used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BucketAccess {
    /// The S3 protocol, with these keys.
    S3(Option<Login>),
    /// Google's own, with the key of a service account.
    Google(Option<Secret>),
    Azure {
        /// The storage account.
        account: String,
        key: Option<Secret>,
    },
}

impl Layers {
    pub(super) fn resolve_storage(&self) -> Result<Storage> {
        if self.get("common.storageType") == Some("local") {
            return Ok(Storage::Local { path: self.get_or("localStorage.path", LOCAL_PATH) });
        }

        let provider = self.get_or("minio.cloudProvider", "aws");
        let address = self.resolve_address(&provider)?;
        let uses_tls = self.is_on("minio.useSSL") || provider == "azure";
        let keys = (!self.is_on("minio.useIAM")).then(|| Login {
            name: self.get_or("minio.accessKeyID", "minioadmin"),
            secret: Secret::new(&self.get_or("minio.secretAccessKey", "minioadmin")),
        });

        let mut endpoint = format!("{}://{address}", if uses_tls { "https" } else { "http" });
        let access = match provider.as_str() {
            "azure" => self.resolve_azure(&address, keys, &mut endpoint),
            "gcpnative" => BucketAccess::Google(self.get_filled("minio.gcpCredentialJSON").map(Secret::new)),
            _ if keys.is_none() && (provider == "gcp" || address.contains("storage.googleapis.com")) => {
                BucketAccess::Google(None)
            }
            _ => BucketAccess::S3(keys),
        };
        let needs_host =
            ["aliyun", "huawei", "tencent"].contains(&provider.as_str()) || address.contains("aliyuncs.com");
        let of_process = || self.environment.get("SSL_CERT_FILE").filter(|path| !path.is_empty()).cloned();

        Ok(Storage::Bucket(Bucket {
            endpoint,
            name: self.get_or("minio.bucketName", "a-bucket"),
            root_path: self.get("minio.rootPath").unwrap_or_default().to_owned(),
            has_root_path: self.get("minio.rootPath").is_some(),
            region: self.get_filled("minio.region").map(str::to_owned),
            access,
            uses_virtual_host: needs_host || self.is_on("minio.useVirtualHost"),
            ca_file: if uses_tls { self.get_path("minio.ssl.tlsCACert").or_else(of_process) } else { None },
        }))
    }

    /// The variables of Milvus that another client of its bucket needs too.
    pub(super) fn list_storage_variables(&self, storage: &Storage) -> BTreeMap<String, String> {
        let is_needed = |name: &str| {
            let is_identity = IDENTITY_VARIABLES.iter().any(|beginning| name.starts_with(beginning));
            PROXY_VARIABLES.contains(&name.to_uppercase().as_str()) || is_identity && self.is_on("minio.useIAM")
        };
        let mut variables = self.environment.clone();
        variables.retain(|name, value| matches!(storage, Storage::Bucket(_)) && is_needed(name) && !value.is_empty());
        variables
    }

    /// Host and port.
    fn resolve_address(&self, provider: &str) -> Result<String> {
        let address = match (self.get_filled("minio.address"), provider) {
            (Some(address), _) => address.to_owned(),
            (None, "azure") => return Ok("core.windows.net".to_owned()),
            (None, "gcp" | "gcpnative") => return Ok("storage.googleapis.com".to_owned()),
            (None, _) => "localhost".to_owned(),
        };
        Ok(if address.contains(':') { address } else { format!("{address}:{}", self.get_port("minio.port", 9000)?) })
    }

    /// The account is a part of the host name. A connection string replaces the settings, unless an identity is used.
    fn resolve_azure(&self, address: &str, keys: Option<Login>, endpoint: &mut String) -> BucketAccess {
        let string = if keys.is_some() { self.environment.get("AZURE_STORAGE_CONNECTION_STRING") } else { None };
        let field = |name: &str| string?.split(';').find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='));
        let account = field("AccountName").map_or_else(|| self.get_or("minio.accessKeyID", ""), str::to_owned);

        let suffix = match field("AccountName") {
            Some(_) => field("EndpointSuffix").unwrap_or("core.windows.net"),
            None => address.trim_end_matches(":443"),
        };
        *endpoint = match field("BlobEndpoint") {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => format!("{}://{account}.blob.{suffix}", field("DefaultEndpointsProtocol").unwrap_or("https")),
        };
        let key = field("AccountKey").map(Secret::new).or(keys.map(|keys| keys.secret));
        BucketAccess::Azure { account, key }
    }
}
