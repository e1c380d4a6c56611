//! Starts the scripts of `tests/python` that use libraries of Milvus.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};

use eyrie_test_support::process::Process;

pub(crate) fn python(script: &str) -> Command {
    let mut command = Command::new("python3");
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/python").join(script));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command
}

/// A script that uses a library of Milvus. It is killed on drop.
pub(crate) struct Peer {
    process: Process,
    output: BufReader<ChildStdout>,
}

impl Peer {
    /// Returns it with its first line.
    pub(crate) fn start(script: &str, library: &str, arguments: &[&str]) -> (Self, String) {
        let libraries = eyrie_test_support::peers::milvus().unwrap().join("dist/bin");
        let mut command = python(script);
        command.arg(libraries.join(library)).args(arguments).env("LD_LIBRARY_PATH", &libraries);
        let mut process = Process::spawn(&mut command).unwrap();
        let mut peer = Self { output: BufReader::new(process.stdout.take().unwrap()), process };
        let line = peer.read_line();
        (peer, line)
    }

    /// Sends a line, and returns the response.
    pub(crate) fn run(&mut self, command: &str) -> String {
        writeln!(self.process.stdin.as_mut().unwrap(), "{command}").unwrap();
        self.read_line()
    }

    fn read_line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.output.read_line(&mut line).unwrap() > 0, "the script has ended");
        line.trim().to_owned()
    }
}
