//! Determines whether another writer is active, and whether this one was replaced.
//!
//! A *guest* is a command that writes a few records while no backup runs: `verify`, `expire` or `drill`. A backup takes
//! over from a guest at once, and a backup that a guest took for dead takes the archive back.

use std::path::PathBuf;

use eyrie_basics::UnixMillis;
use eyrie_catalog::{Catalog, Seq, WriterId, codec, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;

use super::taken_over;
use crate::limits::{CLOCKS_APART_SECS, WRITER_QUIET};
use crate::{Error, ErrorKind, Result};

/// The end of a guest's writer ID.
const GUEST_SUFFIX: &str = ":guest";

/// Lets a task that does not own the writer check that no other writer has taken over.
#[derive(Debug, Clone)]
pub struct Fence {
    pub(super) bucket: Bucket,
    pub(super) writer: WriterId,
    /// The newest record that is known to be the writer's.
    pub(super) head: Seq,
}

impl Fence {
    /// The archive's bucket.
    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    pub fn writer(&self) -> &WriterId {
        &self.writer
    }

    /// Reads the records that were written since the last check.
    ///
    /// # Errors
    /// [`ErrorKind::TakenOver`] if one is another writer's; errors of the bucket.
    pub async fn check(&mut self) -> Result<()> {
        loop {
            let next = names::record(self.head.next());
            match self.bucket.read(next.as_str()).await {
                Ok(bytes) if codec::decode_record(&bytes).is_ok_and(|record| record.writer == self.writer) => {
                    self.head = self.head.next();
                }
                Err(error) if !error.is_not_found() => return Err(error.into()),
                // the next record is also missing if a successor's retention has deleted both
                Err(_) if self.bucket.stat(names::record(self.head).as_str()).await?.is_some() => return Ok(()),
                _ => return Err(taken_over(&self.bucket, &self.writer, &next).await),
            }
        }
    }
}

/// A new writer ID for a guest.
pub fn guest_id() -> WriterId {
    WriterId::new(format!("{}{GUEST_SUFFIX}", ids::writer_id())).expect("the suffix has letters and a colon")
}

/// Whether the writer is a guest.
pub fn is_guest(writer: &WriterId) -> bool {
    writer.as_str().ends_with(GUEST_SUFFIX)
}

/// Fails if another writer is active. This is only a courtesy: the conditional write is what guarantees a single
/// writer.
///
/// # Errors
/// `WriterActive`.
pub fn check_inactive(catalog: &Catalog) -> Result<()> {
    let now = UnixMillis::now();
    let quiet = now.since(catalog.head_at_ms());
    let by = catalog.writer();
    if u128::from(quiet) >= WRITER_QUIET.as_millis() || is_dead(by) || is_guest(by) || has_successor(by, quiet) {
        return Ok(());
    }
    let quiet_secs = now.0.saturating_sub(catalog.head_at_ms().0) / 1000;
    Err(writer_active(by, quiet_secs))
}

/// `quiet_secs`: age of the writer's last record by this machine's clock; negative if its clock is ahead.
fn writer_active(by: &WriterId, quiet_secs: i64) -> Error {
    let (age, next) = if quiet_secs < -CLOCKS_APART_SECS {
        (
            format!("{} s ahead of this machine's clock", quiet_secs.unsigned_abs()),
            "correct the clocks of both machines; or, if you know that this writer is dead, pass --take-over"
                .to_owned(),
        )
    } else {
        let quiet_secs = quiet_secs.max(0).unsigned_abs();
        let limit = WRITER_QUIET.as_secs();
        let next = format!(
            "if this writer has ended, wait {} s more (a writer on another machine counts as active until then). If \
             the writer is running, stop it. If you know that the writer is dead, pass --take-over",
            limit.saturating_sub(quiet_secs)
        );
        (format!("{quiet_secs} s old"), next)
    };
    let cause = format!("the archive is being written by {by}, whose last record is {age}");
    Error::new(ErrorKind::WriterActive, cause).advise(next)
}

/// Whether the writer was a process of this machine that has exited, or is this process.
pub fn is_dead(writer: &WriterId) -> bool {
    let Some((host, pid)) = ids::host_and_pid(writer) else { return false };
    host == ids::host() && (pid == std::process::id() || has_exited(pid))
}

/// Whether the process with the writer's number is another one, since it began after the writer's last record.
fn has_successor(writer: &WriterId, quiet_ms: u64) -> bool {
    /// The start of a process and the time of a record are both rounded, and are read one after the other.
    const MARGIN_MS: u64 = 200;
    let local = ids::host_and_pid(writer).filter(|(host, _)| *host == ids::host());
    local.and_then(|(_, pid)| read_age_ms(pid)).is_some_and(|age_ms| age_ms + MARGIN_MS < quiet_ms)
}

fn read_age_ms(pid: u32) -> Option<u64> {
    /// The start is the 20th field after the name, in hundredths of a second since the boot.
    const START: usize = 19;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let start: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(START)?.parse().ok()?;
    let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
    let now: u64 = uptime.split_whitespace().next()?.replace('.', "").parse().ok()?;
    Some(now.checked_sub(start)? * 10)
}

/// A process that its parent has not waited for yet is still listed, in the state `Z`.
fn has_exited(pid: u32) -> bool {
    let folder = PathBuf::from(format!("/proc/{pid}"));
    let status = std::fs::read_to_string(folder.join("status")).unwrap_or_default();
    // the number may have gone to a thread of another process
    let is_thread = status.contains("\nTgid:") && !status.contains(&format!("\nTgid:\t{pid}\n"));
    // other threads may outlive the first
    !folder.exists() || is_thread || status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::record::{Opened, Source};
    use eyrie_catalog::{ArchiveId, UnixMillis};
    use eyrie_test_support::assert_says;

    use super::*;

    #[test]
    fn a_process_that_began_after_the_last_record_is_not_its_writer() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let writer = WriterId::new(format!("{}:{}:0", ids::host(), child.id())).unwrap();
        assert!(has_successor(&writer, 50_000) && !has_successor(&writer, 0));
        child.kill().and_then(|()| child.wait()).unwrap();
    }

    #[test]
    fn the_number_of_a_thread_is_no_running_writer() {
        let is_taken_for_exited = || {
            let own = std::fs::read_link("/proc/thread-self").unwrap();
            has_exited(own.file_name().unwrap().to_str().unwrap().parse().unwrap())
        };
        assert!(std::thread::spawn(is_taken_for_exited).join().unwrap());
    }

    #[test]
    fn a_process_has_exited_before_its_parent_waits_for_it() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        assert!(!has_exited(child.id()));

        child.kill().unwrap();
        let pause = || std::thread::sleep(std::time::Duration::from_millis(10));
        assert!((0..1000).inspect(|_| pause()).any(|_| has_exited(child.id())));
        child.wait().unwrap();
    }

    #[test]
    fn a_writer_elsewhere_is_left_alone_for_a_minute_by_whatever_clock() {
        let check = |ago_secs: i64| {
            let source = Source { cluster: "00000000000000aa".into(), milvus_roots: Vec::new(), objects: false };
            let at = UnixMillis(UnixMillis::now().0 - ago_secs * 1000);
            let id = ArchiveId::new("a").unwrap();
            let writer = WriterId::new("elsewhere:1:a").unwrap();
            let draft = Catalog::open(id, writer, at, Opened { source, sealed_to: Vec::new(), program: None }).unwrap();
            check_inactive(&Catalog::begin(draft).unwrap()).map_err(|error| error.to_string())
        };
        assert_eq!(check(61), Ok(()));
        let why = check(20).unwrap_err();
        assert!(why.contains("elsewhere:1:a") && why.contains("--take-over"), "{why}");
        assert_says!(why, "wait_longer", 40);
        // a clock that was set back must not cause an hour of waiting
        let why = check(-3600).unwrap_err();
        assert_says!(why, "clock_is_ahead");
        assert!(why.contains("--take-over") && !why.contains("wait"), "{why}");
    }
}
