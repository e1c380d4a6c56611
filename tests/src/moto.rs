//! An S3 server in a store's network namespace: moto, in memory, so that its end is the loss of all its buckets.

use std::path::Path;

use anyhow::{Result, ensure};
use eyrie_test_support::object_servers::start_moto;
use eyrie_test_support::process::Process;

use crate::peers;
use crate::place::Place;

/// A running server; killed when dropped.
pub struct Moto {
    _process: Process,
    place: Place,
    /// Its port on 127.0.0.1 of the place.
    pub port: u16,
}

impl Moto {
    /// Starts a server without buckets, its log in `dir`.
    pub fn start(dir: &Path, place: &Place, port: u16) -> Result<Moto> {
        let mut python = place.command(peers::moto()?.join("bin/python"));
        let is_ready = || place.get(&format!("http://127.0.0.1:{port}")).is_some();
        let process = start_moto(&mut python, port, &dir.join("moto.log"), is_ready)?;
        Ok(Moto { _process: process, place: place.clone(), port })
    }

    /// Its address.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Makes a bucket.
    pub fn bucket(&self, name: &str) -> Result<()> {
        let url = format!("{}/{name}", self.endpoint());
        let out = self.place.command("curl").args(["-sf", "-m", "20", "-X", "PUT", &url]).output()?;
        ensure!(out.status.success(), "the bucket {name} can't be made: {out:?}");
        Ok(())
    }

    /// What its clients need in their environment.
    pub fn environment(&self) -> Vec<(String, String)> {
        let pairs = [
            ("AWS_ENDPOINT_URL", self.endpoint()),
            ("AWS_ACCESS_KEY_ID", "test".into()),
            ("AWS_SECRET_ACCESS_KEY", "test".into()),
        ];
        pairs.map(|(name, value)| (name.to_owned(), value)).into()
    }
}
