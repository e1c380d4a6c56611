//! The time and memory that a process uses.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

/// Interval for sampling the memory of a command.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// What one command used.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) seconds: f64,
    /// Its time on the processors, in seconds.
    pub(crate) cpu_seconds: f64,
    /// Largest resident set in bytes.
    pub(crate) memory: f64,
}

/// Runs a command, with its output in the file `log`.
///
/// # Errors
/// If it fails. The message includes its output.
pub(crate) fn of(command: &mut Command, log: &Path) -> Result<Usage> {
    let file = fs::File::create(log)?;
    let began = Instant::now();
    let mut peak = 0;
    let cpu_before = cpu_seconds_of_children()?;
    let mut child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => {
                let cpu_seconds = cpu_seconds_of_children()? - cpu_before;
                return Ok(Usage { seconds: began.elapsed().as_secs_f64(), cpu_seconds, memory: peak as f64 });
            }
            Some(status) => bail!("{command:?}: {status}\n{}", fs::read_to_string(log)?),
            None => peak = memory(child.id(), "VmHWM").unwrap_or(peak),
        }
        std::thread::sleep(SAMPLE_INTERVAL);
    }
}

/// The processor time of all children of this process that have ended.
fn cpu_seconds_of_children() -> Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, after_name) = stat.rsplit_once(") ").context("/proc/self/stat has no name")?;
    // `cutime` and `cstime`
    let ticks: Result<f64, _> = after_name.split(' ').skip(13).take(2).map(str::parse::<f64>).sum();
    Ok(ticks? / TICKS_PER_SECOND)
}

/// A field of a process's status, such as `VmRSS`, in bytes.
///
/// # Errors
/// If the process has exited.
pub(crate) fn memory(process: u32, field: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).context("has the process ended?")?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.strip_suffix("kB"));
    Ok(kib.with_context(|| format!("process {process} has no {field}"))?.trim().parse::<u64>()? * 1024)
}
