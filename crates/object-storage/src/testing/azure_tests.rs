//! Tests with Azurite, Microsoft's emulator of Azure Blob Storage, which checks signatures.

use std::process::Command;

use super::server_tests::{Server, a_folder_goes_there_and_back};
use crate::ErrorKind;
use crate::bucket::{Bucket, BucketConfig, BucketUrl, CopyCheck, SecretSource};

const ACCOUNT: &str = "birds";
/// An arbitrary account key in base64.
const KEY: &str = "ZXlyaWUtdGVzdA==";
/// Creates a container, which the product never does. Arguments: endpoint with account, account, key, container name.
const MAKE: &str = "\
import base64, datetime, hashlib, hmac, sys, urllib.request
endpoint, account, key, name = sys.argv[1:]
now = datetime.datetime.now(datetime.timezone.utc).strftime('%a, %d %b %Y %H:%M:%S GMT')
headers = {'x-ms-date': now, 'x-ms-version': '2021-08-06'}
text = 'PUT' + '\\n' * 12 + ''.join(f'{field}:{value}\\n' for field, value in headers.items())
text += f'/{account}/{account}/{name}\\nrestype:container'
mac = base64.b64encode(hmac.digest(base64.b64decode(key), text.encode(), hashlib.sha256)).decode()
headers |= {'Authorization': f'SharedKey {account}:{mac}', 'Content-Length': '0'}
url = f'{endpoint}/{name}?restype=container'
urllib.request.urlopen(urllib.request.Request(url, method='PUT', headers=headers), timeout=60)
";

#[tokio::test]
async fn azure_is_a_bucket() {
    let server = Server::start("azurite/run", |port| vec![port.to_string(), format!("{ACCOUNT}:{KEY}")]).await;
    let endpoint = format!("{}/{ACCOUNT}", server.endpoint);
    for name in ["one", "two"] {
        let made = Command::new("python3").args(["-c", MAKE, &endpoint, ACCOUNT, KEY, name]).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
    let open = |url: &str, key: SecretSource| {
        Bucket::open(&BucketConfig {
            endpoint: Some(endpoint.clone()),
            access_key: Some(server.secret("account", ACCOUNT)),
            secret_key: Some(key),
            timeout_secs: 120,
            ..BucketConfig::new(BucketUrl::parse(url).unwrap())
        })
    };
    let bucket = |url: &str| open(url, server.secret("key", KEY)).unwrap();
    let (one, two) = (bucket("az://one/some/prefix"), bucket("az://two/mirror"));
    super::conformance::run(&one).await;
    one.put("ü +%.bin", "content").await.unwrap();
    two.copy_from(&one, "ü +%.bin", "copied/ü +%.bin", CopyCheck::Hash).await.unwrap();
    assert_eq!(two.read("copied/ü +%.bin").await.unwrap(), "content");
    two.delete("copied/ü +%.bin").await.unwrap();
    a_folder_goes_there_and_back(&server, &two).await;

    let error = bucket("az://no-such-container").put("x", "x").await.unwrap_err();
    assert!(error.kind == ErrorKind::Config && error.to_string().contains("ContainerNotFound"), "{error}");
    let wrong = open("az://one", server.secret("wrong", "b3RoZXI=")).unwrap();
    let error = wrong.read("x").await.unwrap_err();
    assert!(error.kind == ErrorKind::Denied && !format!("{error} {error:?}").contains("b3RoZXI="), "{error}");
}
