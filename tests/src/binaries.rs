//! Which program stands in which role.
//!
//! `EYRIE_BIN` names the program under test; without it, it is the `eyrie` that cargo built beside this test. A file called `etcd`
//! is taken as upstream etcd with `etcdctl` and `etcdutl` beside it, so every test can be tried against upstream first.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use eyrie_test_support::folders::profile_dir;

use crate::peers;

/// One implementation: how to call its server, its `etcdctl` and its `etcdutl`.
#[derive(Clone, Debug)]
pub struct Program {
    /// For messages.
    pub name: &'static str,
    /// The server.
    pub serve: Vec<OsString>,
    /// The client.
    pub ctl: Vec<OsString>,
    /// The offline tool.
    pub utl: Vec<OsString>,
}

impl Program {
    /// The program under test.
    pub fn under_test() -> Result<Program> {
        let bin = match std::env::var_os("EYRIE_BIN") {
            Some(path) => PathBuf::from(path),
            None => profile_dir()?.join("eyrie"),
        };
        if !bin.is_file() {
            bail!(
                "the program under test is not there: {}\nbuild it with `cargo build -p eyrie`, or name it with EYRIE_BIN",
                bin.display()
            );
        }
        if bin.file_name().is_some_and(|n| n == "etcd") {
            return Ok(Program { name: "etcd", ..Program::siblings(bin.parent().context("folder of EYRIE_BIN")?) });
        }
        Ok(Program::eyrie(&bin))
    }

    /// The newest release of Eyrie.
    pub fn earlier() -> Result<Program> {
        Ok(Program::eyrie(&peers::earlier_eyrie()?))
    }

    /// The newest release of upstream etcd.
    pub fn upstream() -> Result<Program> {
        Ok(Program::siblings(&peers::etcd()?))
    }

    /// Upstream etcd 3.5.1; see [`peers::old_etcd`].
    pub fn old_upstream() -> Result<Program> {
        Ok(Program::siblings(&peers::old_etcd()?))
    }

    /// The newest release of each line of upstream etcd, oldest line first.
    pub fn maintained_upstreams() -> Result<Vec<Program>> {
        peers::ETCD_RELEASES.into_iter().map(Program::etcd).collect()
    }

    /// The same program, reporting the release of [`Program::old_upstream`] to its clients: 3.5.
    pub fn like_old_upstream(mut self) -> Program {
        if !self.is_upstream() {
            self.serve.push("--etcd-version=3.5".into());
        }
        self
    }

    /// Whether this is upstream etcd, as in a trial run of the tests themselves.
    pub fn is_upstream(&self) -> bool {
        self.name != "eyrie"
    }

    /// A release of upstream etcd, such as one of [`peers::ETCD_RELEASES`].
    pub fn etcd(release: &str) -> Result<Program> {
        Ok(Program::siblings(&peers::etcd_release(release)?))
    }

    fn eyrie(bin: &Path) -> Program {
        let call = |word: &str| vec![bin.as_os_str().to_owned(), OsString::from(word)];
        Program { name: "eyrie", serve: call("serve"), ctl: call("ctl"), utl: call("utl") }
    }

    fn siblings(dir: &Path) -> Program {
        let one = |name: &str| vec![dir.join(name).into_os_string()];
        Program { name: "upstream", serve: one("etcd"), ctl: one("etcdctl"), utl: one("etcdutl") }
    }
}

/// The folder of this package in the source tree.
pub fn source_dir() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}
