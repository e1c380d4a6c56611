//! Object stores that others wrote, on 127.0.0.1, each with one empty bucket.

use std::fs;
use std::io::{Error, Result};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::process::Process;
use crate::{peers, ports};

/// The name of the bucket.
pub const BUCKET: &str = "nests";
/// The access key; for Azure, the account.
const ACCESS_KEY: &str = "birds";
/// The secret key. Azure's must be in base64.
const SECRET_KEY: &str = "ZXlyaWUtdGVzdA==";

/// Creates an Azure container. Arguments: its URL, the account, the key.
const CREATE_CONTAINER: &str = "\
import base64, email.utils, hashlib, hmac, sys, urllib.parse, urllib.request
url, account, key = sys.argv[1:]
headers = {'x-ms-date': email.utils.formatdate(usegmt=True), 'x-ms-version': '2021-08-06'}
text = 'PUT' + '\\n' * 12 + ''.join(f'{field}:{value}\\n' for field, value in headers.items())
text += f'/{account}{urllib.parse.urlparse(url).path}\\nrestype:container'
mac = base64.b64encode(hmac.digest(base64.b64decode(key), text.encode(), hashlib.sha256)).decode()
headers |= {'Authorization': f'SharedKey {account}:{mac}', 'Content-Length': '0'}
urllib.request.urlopen(urllib.request.Request(url + '?restype=container', method='PUT', headers=headers), timeout=60)
";

/// A kind of server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    /// MinIO.
    Minio,
    /// SeaweedFS with its S3 gateway.
    SeaweedFs,
    /// `rclone serve s3` on a folder.
    Rclone,
    /// Microsoft's emulator of Azure's blobs.
    Azurite,
    /// fake-gcs-server, an emulator of Google's store.
    FakeGcs,
}

/// A running server; killed on drop.
pub struct ObjectServer {
    /// Where it listens.
    pub address: SocketAddr,
    product: Product,
    dir: PathBuf,
    _process: Option<Process>,
}

impl Product {
    /// The beginning of the address of one of its buckets.
    pub fn scheme(self) -> &'static str {
        match self {
            Self::Azurite => "az",
            Self::FakeGcs => "gs",
            Self::Minio | Self::SeaweedFs | Self::Rclone => "s3",
        }
    }

    fn arguments(self, port: u16) -> Result<String> {
        Ok(match self {
            Self::Minio => format!("server data --certs-dir certs --address 127.0.0.1:{port}"),
            Self::Rclone => format!("serve s3 data --addr 127.0.0.1:{port} --auth-key {ACCESS_KEY},{SECRET_KEY}"),
            Self::Azurite => format!("{port} {ACCESS_KEY}:{SECRET_KEY}"),
            Self::FakeGcs => format!(
                "-scheme http -host 127.0.0.1 -port {port} -backend memory -public-host 127.0.0.1:{port} \
                 -external-url http://127.0.0.1:{port}"
            ),
            Self::SeaweedFs => {
                let mut line = format!(
                    "server -dir=data -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=64 \
                     -volume.max=64 -volume.minFreeSpace=0 -s3 -s3.port={port} -s3.port.iceberg=0 \
                     -s3.localSocket=s3.sock -filer.localSocket=filer.sock -s3.port.grpc={}",
                    ports::free()?
                );
                for part in ["master", "volume", "filer"] {
                    line += &format!(" -{part}.port={} -{part}.port.grpc={}", ports::free()?, ports::free()?);
                }
                line
            }
        })
    }
}

impl ObjectServer {
    /// Starts a server with its files in the new folder `dir`, and creates [`BUCKET`].
    pub fn start(product: Product, dir: &Path) -> Result<Self> {
        let program = peers::object_server(product).map_err(|error| Error::other(format!("{error:#}")))?;
        fs::create_dir_all(dir.join("data"))?;
        fs::write(dir.join("access-key"), ACCESS_KEY)?;
        fs::write(dir.join("secret-key"), SECRET_KEY)?;

        let port = ports::free()?;
        let mut command = Command::new(program);
        command.args(product.arguments(port)?.split_whitespace()).current_dir(dir).env("HOME", dir);
        command.envs(list_minio_variables(ACCESS_KEY, SECRET_KEY));
        command.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        let mut process = Process::spawn_with_log(&mut command, &dir.join("log"))?;
        let server = Self { address: ([127, 0, 0, 1], port).into(), product, dir: dir.to_owned(), _process: None };

        if !process.await_start(|| server.create_bucket().is_ok()) {
            let log = fs::read_to_string(dir.join("log"))?;
            return Err(Error::other(format!("{product:?} does not start: {:?}\n{log}", server.create_bucket())));
        }
        Ok(Self { _process: Some(process), ..server })
    }

    /// Eyrie's settings for a folder of the bucket, as one line of YAML.
    pub fn settings(&self, folder: &str) -> String {
        self.settings_at(self.address, folder)
    }

    /// Like `settings`, for a client that connects through a relay.
    pub fn settings_at(&self, address: SocketAddr, folder: &str) -> String {
        let dir = self.dir.display();
        let keys = format!(", access-key: !file {dir}/access-key, secret-key: !file {dir}/secret-key");
        let scheme = self.product.scheme();
        let (path, keys) = match self.product {
            Product::Azurite => (format!("/{ACCESS_KEY}"), keys),
            Product::FakeGcs => (String::new(), String::new()),
            Product::Minio | Product::SeaweedFs | Product::Rclone => (String::new(), keys),
        };
        format!("{{url: '{scheme}://{BUCKET}/{folder}', endpoint: 'http://{address}{path}'{keys}}}")
    }

    /// Sends a request to an S3 server, with these further flags of `curl`. Returns the response.
    pub fn request(&self, method: &str, path: &str, flags: &[&str]) -> Result<String> {
        let mut curl = curl(method, &format!("http://{}/{path}", self.address));
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
        run(curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(flags))
    }

    fn create_bucket(&self) -> Result<String> {
        let address = self.address;
        match self.product {
            Product::Azurite => {
                let url = format!("http://{address}/{ACCESS_KEY}/{BUCKET}");
                run(Command::new("python3").args(["-c", CREATE_CONTAINER, &url, ACCESS_KEY, SECRET_KEY]))
            }
            Product::FakeGcs => {
                let mut curl = curl("POST", &format!("http://{address}/storage/v1/b?project=test"));
                run(curl.args(["-H", "content-type: application/json", "-d", &format!(r#"{{"name": "{BUCKET}"}}"#)]))
            }
            Product::Minio | Product::SeaweedFs | Product::Rclone => self.request("PUT", BUCKET, &[]),
        }
    }
}

/// The variables of a MinIO with this root user, which calls no other host.
pub fn list_minio_variables<'a>(user: &'a str, password: &'a str) -> [(&'static str, &'a str); 4] {
    [("MINIO_ROOT_USER", user), ("MINIO_ROOT_PASSWORD", password), ("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]
}

/// Starts moto, an S3 server in memory, and waits until it is ready. `command` runs [`peers::moto`]'s Python.
pub fn start_moto(command: &mut Command, port: u16, log: &Path, is_ready: impl FnMut() -> bool) -> Result<Process> {
    command.args(["-m", "moto.server", "-H", "127.0.0.1", "-p", &port.to_string()]);
    let mut process = Process::spawn_with_log(command, log)?;
    if !process.await_start(is_ready) {
        return Err(Error::other(format!("the S3 server does not start: {}", fs::read_to_string(log)?)));
    }
    Ok(process)
}

fn curl(method: &str, url: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sSf", "-m", "60", "--noproxy", "*", "-X", method, url]);
    curl
}

fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output()?;
    if !output.status.success() {
        return Err(Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
