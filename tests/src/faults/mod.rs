//! Clusters with one kind of injected fault each, while clients record their responses, watchers their events, and holders
//! their leases, locks and elections.
//!
//! ```text
//! start a cluster ─▶ load ─▶ inject a fault (one row of the table) ─▶ heal ─▶ load ─▶ all members take part ─▶ check the history
//! ```
//! A run fails on any violated guarantee and on a member that does not come back. The load before and after the fault is a
//! number of answered calls: an idle cluster cannot fail the checks.

mod injection;
mod kinds;
mod world;

use std::path::Path;

use anyhow::{Context, Result};
pub use kinds::{KINDS, Kind};
pub use world::{Member, World};

use crate::binaries::Program;
use crate::history::{Checked, History};

/// Members have their files in memory where there is such a place: slow, full and failing disks are faults of the table, and the
/// host's own are none. What a kill or a power cut leaves is the same there.
const MEMORY: &str = "/dev/shm";

/// What one run was.
#[derive(Debug)]
pub struct Ran {
    /// What was checked.
    pub checked: Checked,
    /// Answered calls per second.
    pub rate: f64,
}

/// One run of one kind of fault, with so many answered `calls` before it, and as many after it.
///
/// # Errors
/// The first violated guarantee, with the members' last log lines and the folder with all files.
pub fn run(kind: &Kind, program: &Program, seed: u64, calls: u32) -> Result<Ran> {
    let memory = Path::new(MEMORY);
    let home = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    let dir = tempfile::Builder::new().prefix(&format!("eyrie-fault-{}-", kind.name)).tempdir_in(home)?;
    let mut world = World::start(kind, program, dir.path(), seed).context("start the cluster")?;
    let inject = inject(kind, &mut world, calls.into());
    let logs = world.logs();
    let outcome = inject.and_then(|()| check_history(world));
    let (history, checked_run) = match outcome {
        Ok((history, checked_run)) => (Some(history), checked_run),
        Err(error) => (None, Err(error)),
    };
    checked_run.with_context(|| {
        let kept = dir.keep();
        if let Some(history) = history {
            let _ = std::fs::write(kept.join("history"), format!("{history:#?}"));
        }
        format!("{} with EYRIE_SEED={seed}, kept in {}\n{logs}", kind.name, kept.display())
    })
}

fn inject(kind: &Kind, world: &mut World, calls: u64) -> Result<()> {
    world.goes_on(calls).context("before the fault")?;
    (kind.inject)(world).context("during the fault")?;
    world.settle().context("after it was healed")?;
    world.goes_on(calls).context("after the fault")?;
    Ok(())
}

fn check_history(world: World) -> Result<(History, Result<Ran>)> {
    let endpoints = world.members.iter().map(|member| member.store.endpoint()).collect();
    let World { recorder, members, net, .. } = world;
    let (history, rate) = recorder.finish(endpoints)?;
    // The cluster is needed no more, and checking takes a core.
    drop((members, net));
    let checked_run = history.check().map(|checked| Ran { checked, rate });
    Ok((history, checked_run))
}
