//! Runs object servers as child processes, and tests common to all of them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use eyrie_test_support::ports;
use eyrie_test_support::process::Process;

use eyrie_object_storage::bucket::{Bucket, SecretSource};
use eyrie_object_storage::mirror::{Options, mirror};
use eyrie_object_storage::progress::Reporter;

/// Time for a server to start listening, long enough for a busy machine.
const START_LIMIT: Duration = Duration::from_secs(120);

/// A running server, stopped on drop.
pub(crate) struct Server {
    process: Process,
    pub(crate) dir: tempfile::TempDir,
    pub(crate) endpoint: String,
}

impl Server {
    /// Starts a program with the arguments for a port and waits until it listens.
    pub(crate) async fn start(program: PathBuf, args: impl FnOnce(u16) -> Vec<String>) -> Server {
        let port = ports::free().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(program);
        command.args(args(port)).current_dir(dir.path());
        let process = Process::spawn_with_log(&mut command, &dir.path().join("log")).unwrap();
        let mut server = Server { process, dir, endpoint: format!("http://127.0.0.1:{port}") };
        let began = Instant::now();
        while tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            let log = std::fs::read_to_string(server.dir.path().join("log")).unwrap_or_default();
            assert!(server.process.try_wait().unwrap().is_none(), "the server ended:\n{log}");
            assert!(began.elapsed() < START_LIMIT, "the server does not listen:\n{log}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        server
    }

    /// Writes a secret to a file.
    pub(crate) fn secret(&self, name: &str, text: &str) -> SecretSource {
        let path = self.dir.path().join(name);
        std::fs::write(&path, format!("{text}\n")).unwrap();
        SecretSource::File(path)
    }
}

/// Mirrors a folder to an empty bucket and back: all objects arrive, and none is copied twice.
pub(crate) async fn a_folder_goes_there_and_back(dir: &Path, there: &Bucket) {
    let place = |name: &str| Bucket::at(dir.join(name).to_str().unwrap()).unwrap();
    let source = place("source");
    let back = place("back");
    for n in 0..40 {
        source.put(&format!("d{}/o{n}", n % 3), format!("{n} ").repeat(n * 100)).await.unwrap();
    }
    // Servers report times in seconds. Objects that changed within the second of their copy would be copied again.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let (_, report) = mirror(&source, there, &Options::default(), &Reporter::none()).await.unwrap();
    assert!(report.copied == 40 && report.is_complete(), "{report:?}");
    let (plan, _) = mirror(&source, there, &Options::default(), &Reporter::none()).await.unwrap();
    assert!(plan.is_empty(), "{plan:?}");
    mirror(there, &back, &Options::default(), &Reporter::none()).await.unwrap();
    let (plan, _) =
        mirror(&source, &back, &Options { checksum: true, dry_run: true, ..Options::default() }, &Reporter::none())
            .await
            .unwrap();
    assert!(plan.is_empty() && plan.extra == 0, "{plan:?}");
}
