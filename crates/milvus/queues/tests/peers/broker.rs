//! Runs a real broker on free ports.

use std::process::Command;

use eyrie_test_support::brokers::{Broker, Product, create_certificate, split_settings};
use eyrie_test_support::process::Process;
use tempfile::TempDir;

/// The broker is killed on drop.
pub(crate) struct TestBroker {
    pub(crate) broker: Broker,
    process: Option<Process>,
    dir: TempDir,
}

impl TestBroker {
    /// The broker does not run yet.
    pub(crate) fn new(product: Product) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { broker: Broker::on_free_ports(product, dir.path()).unwrap(), process: None, dir }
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
        self.process = Some(self.broker.spawn(settings).unwrap());
    }

    pub(crate) fn wait_until_ready(&mut self) {
        self.broker.await_start(self.process.as_mut().unwrap()).unwrap_or_else(|error| panic!("{error}"));
    }

    pub(crate) fn kill(&mut self) {
        self.process = None;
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
