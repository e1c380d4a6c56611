//! The REST server of `milvus-backup` closes connections that send no request.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use eyrie_test_support::process::Process;
use eyrie_tests::backup::Backup;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::ports;
use eyrie_tests::verdict::Verdict;

use super::TIMEOUT;

/// Several times the server's limit.
const CLOSED_WITHIN: Duration = Duration::from_secs(40);

#[test]
fn silent_connections_are_closed() -> Verdict {
    let dir = tempfile::tempdir()?;
    let port = ports::free()?;
    let root = format!("backup.storage.rootPath={}", dir.path().display());
    let words = ["server", "-p", &port.to_string(), "--set", "milvus.storage.provider=local", "--set", &root];
    let mut command = Backup::new(dir.path(), &Place::Host).program("milvus-backup", &words)?;
    let _server = Process::from(command.current_dir(dir.path()).stderr(Stdio::null()).spawn()?);
    let hello = || Place::Host.get(&format!("http://127.0.0.1:{port}/api/v1/hello"));
    assert!(wait_until(TIMEOUT, || hello().is_some()));

    let beginnings: [&[u8]; 4] = [
        b"",
        b"GET /api/v1/hello HTTP/1.1\r\nHost:",
        b"GET /api/v1/hello HTTP/1.1\r\nHost: a\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
    ];
    let mut connections = Vec::new();
    for beginning in beginnings {
        let mut connection = TcpStream::connect(("127.0.0.1", port))?;
        connection.set_read_timeout(Some(CLOSED_WITHIN))?;
        connection.write_all(beginning)?;
        connections.push((beginning, connection));
    }

    for (beginning, mut connection) in connections {
        let end = connection.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert!(matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset)), "open after {}", beginning.escape_ascii());
    }
    assert!(hello().is_some());
    Ok(())
}
