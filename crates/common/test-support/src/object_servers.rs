//! Object stores that others wrote, on 127.0.0.1, each with one empty bucket.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::{peers, ports};

/// The name of the bucket.
pub const BUCKET: &str = "nests";
/// The access key; for Azure, the account.
const ACCESS_KEY: &str = "birds";
/// The secret key. Azure's must be in base64.
const SECRET_KEY: &str = "ZXlyaWUtdGVzdA==";
/// Time for a server to start, long enough for a busy machine.
const START_LIMIT: Duration = Duration::from_secs(120);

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
    child: Child,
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
        let log = File::create(dir.join("log"))?;
        let mut command = Command::new(program);
        command.args(product.arguments(port)?.split_whitespace()).current_dir(dir).env("HOME", dir);
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
        command.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let mut server = Self { address: ([127, 0, 0, 1], port).into(), product, dir: dir.to_owned(), child };

        let began = Instant::now();
        while let Err(error) = server.create_bucket() {
            if server.child.try_wait()?.is_some() || began.elapsed() > START_LIMIT {
                let log = fs::read_to_string(dir.join("log"))?;
                return Err(Error::other(format!("{product:?} does not start: {error}\n{log}")));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(server)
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

impl Drop for ObjectServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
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
