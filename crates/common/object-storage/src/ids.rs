//! Random names and writer IDs.

use std::io::Read;
use std::sync::LazyLock;

use eyrie_basics::WriterId;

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

/// Identifies this boot and this namespace of processes. Without `/proc`, it is random.
static SYSTEM: LazyLock<String> = LazyLock::new(|| {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_else(|_| random_hex(16));
    let processes = std::fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    eyrie_basics::hex(&blake3::hash(format!("{boot}{}", processes.display()).as_bytes()).as_bytes()[..4])
});

/// Returns a new ID made of host name, process ID and a nonce, because process IDs are reused.
pub fn writer_id() -> WriterId {
    let id = format!("{}:{}:{}{}", host(), std::process::id(), random_hex(4), *SYSTEM);
    WriterId::new(id).expect("letters, digits, dots and dashes")
}

/// Returns the host name and process ID of a writer.
pub fn host_and_pid(writer: &WriterId) -> Option<(&str, u32)> {
    let mut parts = writer.as_str().split(':');
    let host = parts.next()?;
    let pid = parts.next()?;
    let _ = parts.next()?;
    Some((host, pid.parse().ok()?))
}

/// Whether the writer's process ID is one of this system. Equal host names do not prove that.
pub fn is_of_this_system(writer: &WriterId) -> bool {
    writer.as_str().split(':').nth(2).is_some_and(|nonce| nonce.ends_with(SYSTEM.as_str()))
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

        let of_namesake = WriterId::new(format!("{}:1:0123456789abcdef", host())).unwrap();
        assert!(is_of_this_system(&id) && !is_of_this_system(&of_namesake));
    }
}
