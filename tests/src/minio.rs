//! A real MinIO server in a store's network namespace, with its data in a folder.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};
use eyrie_test_support::object_servers::list_minio_variables;
use eyrie_test_support::process::Process;
use regex::Regex;

use crate::peers;
use crate::place::Place;

/// Its port within the namespace.
pub const PORT: u16 = 9000;
/// Its access key and its secret key.
pub const CREDENTIAL: &str = "minioadmin";
/// The name of its key for server-side encryption.
pub const KMS_KEY: &str = "test-key";

/// A running server; killed when dropped.
pub struct Minio {
    _process: Option<Process>,
    place: Place,
    port: u16,
}

impl Minio {
    /// Starts a server without buckets, with its data and its log in `dir`.
    pub fn start(dir: &Path, place: &Place) -> Result<Minio> {
        Self::start_on(dir, place, PORT)
    }

    /// The same on another port.
    pub fn start_on(dir: &Path, place: &Place, port: u16) -> Result<Minio> {
        let log_path = dir.join("minio.log");
        let mut command = place.command(peers::minio()?);
        command.arg("server").arg(dir.join("minio")).arg("--certs-dir").arg(dir.join("minio-certs"));
        command.args(["--address", &format!("127.0.0.1:{port}")]).env("HOME", dir);
        command.envs(list_minio_variables(CREDENTIAL, CREDENTIAL));
        command.env("MINIO_KMS_SECRET_KEY", format!("{KMS_KEY}:{}=", "A".repeat(43)));
        let mut process = Process::spawn_with_log(&mut command, &log_path)?;

        let minio = Minio { _process: None, place: place.clone(), port };
        let is_ready = process.await_start(|| minio.request("GET", "", &[]).is_ok());
        ensure!(is_ready, "MinIO does not start: {}", std::fs::read_to_string(log_path)?);
        Ok(Minio { _process: Some(process), ..minio })
    }

    /// Its URL.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The variables that its clients need.
    pub fn environment(&self) -> Vec<(String, String)> {
        let variables = [
            ("AWS_ENDPOINT_URL", self.endpoint()),
            ("AWS_ACCESS_KEY_ID", CREDENTIAL.into()),
            ("AWS_SECRET_ACCESS_KEY", CREDENTIAL.into()),
        ];
        variables.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// Creates a bucket.
    pub fn create_bucket(&self, bucket: &str) -> Result<()> {
        self.request("PUT", bucket, &[]).map(drop)
    }

    /// Deletes a bucket with all its objects.
    pub fn delete_bucket(&self, bucket: &str) -> Result<()> {
        self.request("DELETE", bucket, &["-H", "x-minio-force-delete: true"])?;
        ensure!(self.etags(bucket).is_err(), "the bucket {bucket} still exists");
        Ok(())
    }

    /// The ETag, a hash of the content, of each object in a bucket of at most 1,000 objects.
    pub fn etags(&self, bucket: &str) -> Result<BTreeMap<String, String>> {
        let listing = self.request("GET", bucket, &[])?;
        ensure!(listing.contains("<IsTruncated>false"), "the bucket {bucket} has too many objects");
        let object = Regex::new("<Key>(.*?)</Key>.*?<ETag>(.*?)</ETag>")?;
        Ok(object.captures_iter(&listing).map(|parts| (parts[1].to_owned(), parts[2].to_owned())).collect())
    }

    /// Sends a request as the root user, with these further flags of `curl`. Returns the response.
    pub fn request(&self, method: &str, path: &str, flags: &[&str]) -> Result<String> {
        let mut curl = self.place.command("curl");
        curl.args(["-sSf", "-m", "60", "-X", method, "--aws-sigv4", "aws:amz:us-east-1:s3"]);
        curl.args(["-u", &format!("{CREDENTIAL}:{CREDENTIAL}"), "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        let output = curl.args(flags).arg(format!("{}/{path}", self.endpoint())).output()?;
        ensure!(output.status.success(), "{method} /{path}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}
