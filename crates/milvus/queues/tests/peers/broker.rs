//! Runs a real broker on free ports.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use eyrie_test_support::brokers::{Broker, Product, create_certificate, split_settings};
use eyrie_test_support::ports;
use tempfile::TempDir;

const START_LIMIT: Duration = Duration::from_secs(240);

/// The broker is killed on drop.
pub(crate) struct TestBroker {
    pub(crate) broker: Broker,
    child: Option<Child>,
    dir: TempDir,
}

impl TestBroker {
    /// The broker does not run yet.
    pub(crate) fn new(product: Product) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ports = [(); 3].map(|()| ports::free().unwrap());
        Self { broker: Broker { product, dir: dir.path().to_owned(), ports }, child: None, dir }
    }

    /// Starts it with these settings, separated by white space, and waits until it is ready.
    pub(crate) fn start(&mut self, settings: &str) {
        self.start_with_lines(&split_settings(settings));
    }

    pub(crate) fn start_with_lines(&mut self, settings: &[String]) {
        self.spawn(settings);
        self.wait_until_ready();
    }

    /// Does not wait: no node of a cluster is ready before a majority runs.
    pub(crate) fn spawn(&mut self, settings: &[String]) {
        let command = format!("exec {}", self.broker.configure(settings).unwrap());
        self.child = Some(Command::new("sh").args(["-c", &command]).stdin(Stdio::null()).spawn().unwrap());
    }

    pub(crate) fn wait_until_ready(&mut self) {
        let child = self.child.as_mut().unwrap();
        let began = Instant::now();
        while !self.broker.is_ready() {
            let is_running = child.try_wait().unwrap().is_none();
            assert!(
                is_running && began.elapsed() < START_LIMIT,
                "the broker does not start:\n{}",
                self.broker.log_tail()
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Runs one of its tools.
    pub(crate) fn run_class(&self, arguments: &str) {
        let command = format!("{} {arguments}", self.broker.java_command().unwrap());
        let output = Command::new("sh").args(["-c", &command]).output().unwrap();
        assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Writes `<name>.pem` and `<name>.key` for 127.0.0.1, and returns their paths.
    pub(crate) fn create_certificate(&self, name: &str) -> [String; 2] {
        create_certificate(self.dir.path(), name).unwrap()
    }
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        self.kill();
    }
}
