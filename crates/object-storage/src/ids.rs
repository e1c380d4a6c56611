//! Random names and writer IDs.

use std::io::Read;
use std::sync::LazyLock;

use eyrie_archive::WriterId;

/// Returns `bytes` random bytes in hex.
///
/// # Panics
/// If `/dev/urandom` can't be read.
pub fn random_hex(bytes: usize) -> String {
    let mut random = vec![0; bytes];
    let read = std::fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut random));
    read.expect("the system's random number generator is available");
    eyrie_basics::hex(&random)
}

/// Returns a new ID made of host name, process ID and a nonce, because process IDs are reused.
pub fn writer_id() -> WriterId {
    let id = format!("{}:{}:{}", host(), std::process::id(), random_hex(4));
    WriterId::new(id).expect("letters, digits, dots and dashes")
}

/// Returns the host name and process ID of a writer.
pub fn host_and_pid(writer: &WriterId) -> Option<(&str, u32)> {
    let mut parts = writer.as_str().split(':');
    let (host, pid, _) = (parts.next()?, parts.next()?, parts.next()?);
    Some((host, pid.parse().ok()?))
}

/// The host name, reduced to the characters allowed in a [`WriterId`].
pub fn host() -> &'static str {
    static HOST: LazyLock<String> = LazyLock::new(|| {
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let name: String = name
            .trim()
            .chars()
            .filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'))
            .take(80)
            .collect();
        if name.is_empty() { "unnamed".into() } else { name }
    });
    &HOST
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_id_names_its_process() {
        let id = writer_id();
        assert_eq!(host_and_pid(&id), Some((host(), std::process::id())));
        assert_ne!(id, writer_id());
    }
}
