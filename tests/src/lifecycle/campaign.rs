//! Runs many histories at once, since they mostly wait, and shrinks those that fail.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use tempfile::TempDir;

use super::program::Shell;
use super::steps::{self, Action, Step};
use super::storage::{S3Server, Storage};
use super::violation::Violation;
use super::world::{Features, Ports, World};

/// Seeds and steps of the short form and of the long form.
const SIZES: [(u64, usize); 2] = [(12, 25), (500, 60)];
/// A history often waits. With more at once, other tests of the same run get too little time.
const HISTORIES_PER_CORE: usize = 3;
/// Time limit of a command and of each wait. The slowest promise, that of changed users, is one minute.
const TIMEOUT_SECS: u64 = 90;
/// No further round of shrinking begins after this time.
const SHRINK_SECS: u64 = 180;

/// Which histories to run, and how.
pub struct Campaign {
    /// Each with the variables that repeat it.
    histories: Vec<(String, Vec<Step>)>,
    parallel: usize,
    timeout: Duration,
    shrink_limit: Duration,
    keeps_files: bool,
    features: Features,
    idle_ports: Mutex<Vec<Ports>>,
    /// Started for the first history that needs it.
    s3: OnceLock<Result<S3Server>>,
}

/// How a history failed.
struct Failure {
    /// The steps up to the failing one.
    steps: Vec<Step>,
    kind: &'static str,
    message: String,
    transcript: String,
}

impl Campaign {
    /// The short form, or what the variables in `docs/dev/testing.md` select.
    pub fn from_env() -> Result<Self> {
        let is_long = std::env::var_os("EYRIE_LONG").is_some();
        let (count, len) = SIZES[usize::from(is_long)];
        let seed = variable::<u64>("EYRIE_SEED")?;
        let count = variable("EYRIE_HISTORIES")?.unwrap_or(if seed.is_some() { 1 } else { count });
        let len = variable("EYRIE_STEPS")?.unwrap_or(len);

        let first = seed.unwrap_or(1);
        let theme_names = variable::<String>("EYRIE_THEMES")?;
        let themes = theme_names
            .as_ref()
            .map(|names| names.split(',').map(str::parse).collect::<Result<Vec<_>>>())
            .transpose()?;
        let theme_variable = theme_names.map(|names| format!(" EYRIE_THEMES={names}")).unwrap_or_default();
        let generated = |seed| {
            let name = format!("EYRIE_SEED={seed} EYRIE_STEPS={len}{theme_variable}");
            (name, steps::generate(seed, len, themes.as_deref()))
        };
        let histories = match variable::<String>("EYRIE_HISTORY")? {
            Some(text) => text.split(';').map(written).collect::<Result<_>>()?,
            None => (first..first + count).map(generated).collect(),
        };

        let cores = std::thread::available_parallelism()?.get();
        Ok(Self {
            histories,
            parallel: variable("EYRIE_PARALLEL")?.unwrap_or(cores * HISTORIES_PER_CORE),
            timeout: Duration::from_secs(variable("EYRIE_TIMEOUT_SECS")?.unwrap_or(TIMEOUT_SECS)),
            shrink_limit: Duration::from_secs(variable("EYRIE_SHRINK_SECS")?.unwrap_or(SHRINK_SECS)),
            keeps_files: std::env::var_os("EYRIE_KEEP").is_some(),
            features: detect_features()?,
            idle_ports: Mutex::default(),
            s3: OnceLock::new(),
        })
    }

    /// Runs these histories instead; `;` separates them.
    pub fn with_histories(self, text: &str) -> Result<Self> {
        Ok(Self { histories: text.split(';').map(written).collect::<Result<_>>()?, ..self })
    }

    /// Runs all histories. The first failure of each kind is shrunk and printed as commands.
    ///
    /// # Errors
    /// Names every history that failed.
    pub fn run(&self) -> Result<()> {
        let start = Instant::now();
        let finished = AtomicUsize::new(0);
        let results = self.in_parallel(&self.histories, |(name, steps)| {
            let failure = self.run_history(steps);
            let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
            let progress = format!("[{count}/{}, {} s] {name}", self.histories.len(), start.elapsed().as_secs());
            match &failure {
                None => println!("{progress}: passed"),
                Some(failure) => {
                    println!("{progress}: FAILED at step {}: {}\n", failure.steps.len(), failure.describe())
                }
            }
            failure
        });

        let names = self.histories.iter().map(|(name, _)| name);
        let mut failures: Vec<_> = names.zip(results).filter_map(|(name, failure)| Some((name, failure?))).collect();
        failures.sort_by_key(|(_, failure)| (failure.kind, failure.steps.len()));
        let line = |(name, failure): &(&String, Failure)| format!("\n  {name}: {}", failure.kind);
        let summary: String = failures.iter().map(line).collect();
        let count = failures.len();

        let mut kinds = BTreeSet::new();
        for (name, failure) in failures.into_iter().filter(|(_, failure)| kinds.insert(failure.kind)) {
            let shortest = self.shrink(failure);
            println!(
                "\n=== {name}, in {} steps: {}\n\n{}",
                shortest.steps.len(),
                shortest.describe(),
                shortest.transcript
            );
        }
        if count > 0 {
            bail!("{count} of {} histories failed:{summary}", self.histories.len());
        }
        Ok(())
    }

    /// Leaves out ever smaller groups of steps for as long as the history fails in the same way.
    fn shrink(&self, mut failure: Failure) -> Failure {
        let start = Instant::now();
        let mut group_len = failure.steps.len().div_ceil(4);
        while group_len > 0 && start.elapsed() < self.shrink_limit {
            let steps = failure.steps.clone();
            let kind = failure.kind;
            let fails_without = |groups: &[usize]| {
                let kept = steps.iter().enumerate().filter(|(index, _)| !groups.contains(&(index / group_len)));
                let kept: Vec<Step> = kept.map(|(_, step)| *step).collect();
                self.run_history(&kept).filter(|other| other.kind == kind)
            };

            let groups: Vec<usize> = (0..steps.len().div_ceil(group_len)).collect();
            let alone = self.in_parallel(&groups, |group| fails_without(&[*group]));
            let needless: Vec<usize> = groups.into_iter().filter(|group| alone[*group].is_some()).collect();
            // two groups may each be needless only while the other one is there
            let counts: Vec<usize> = (2..=needless.len()).collect();
            let together = self.in_parallel(&counts, |count| fails_without(&needless[..*count]));

            let shortest = alone.into_iter().chain(together).flatten().min_by_key(|other| other.steps.len());
            if shortest.is_none() || group_len > 1 {
                group_len /= 2;
            }
            failure = shortest.unwrap_or(failure);
        }
        failure
    }

    /// Runs one history in a new folder; `None` if it passes.
    fn run_history(&self, steps: &[Step]) -> Option<Failure> {
        let mut executed = Vec::new();
        let mut transcript = String::new();
        let error = self.try_history(steps, &mut executed, &mut transcript).err()?;
        let kind = error.downcast_ref::<Violation>().map_or("the test could not run", |violation| violation.kind);
        Some(Failure { steps: executed, kind, message: format!("{error:#}"), transcript })
    }

    fn try_history(&self, steps: &[Step], executed: &mut Vec<Step>, transcript: &mut String) -> Result<()> {
        let dir = new_folder()?;
        let shell = Rc::new(Shell::new(dir.path(), self.timeout)?);
        let idle = self.idle_ports.lock().expect("no panic with the lock").pop();
        let ports = Rc::new(idle.map_or_else(Ports::claim, Ok)?);

        let has = |action| steps.iter().any(|step| step.action == action);
        let storage = if has(Action::UseS3) {
            self.s3.get_or_init(S3Server::start).as_ref().map_err(|error| anyhow!("{error:#}"))?.new_storage()
        } else {
            Storage::Folder(dir.path().join("archive"))
        };

        let world = World::start(shell.clone(), ports.clone(), self.features, storage, has(Action::UseQueue));
        let result = world.and_then(|mut world| {
            for step in steps {
                executed.push(*step);
                shell.record(format!("\n# step {}: {step}", executed.len()));
                world.hold_before(*step)?;
                let reachable = world.find_reachable_before(*step)?;
                world.execute(*step)?;
                world.check_after(*step)?;
                world.check_still_reachable(reachable)?;
                world.check_foreign_files()?;
                world.check_holds()?;
                world.copy_after(*step)?;
            }
            if world.is_receiver_down {
                world.toggle_receiver()?;
                world.check_judges()?;
            }
            world.check_at_end()?;
            world.copy_and_check(0)
        });

        *transcript = shell.transcript();
        self.idle_ports.lock().expect("no panic with the lock").extend(Rc::into_inner(ports));
        if result.is_err() && self.keeps_files {
            std::fs::write(dir.path().join("commands"), &transcript)?;
            return result.context(format!("files in {}", dir.keep().display()));
        }
        result
    }

    /// The results of `work`, in the order of the items.
    fn in_parallel<T: Sync, R: Send>(&self, items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
        let next = AtomicUsize::new(0);
        let mut results: Vec<(usize, R)> = std::thread::scope(|scope| {
            let worker = || {
                let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                indexes.map_while(|index| Some((index, work(items.get(index)?)))).collect::<Vec<_>>()
            };
            let workers: Vec<_> = (0..self.parallel.min(items.len())).map(|_| scope.spawn(worker)).collect();
            workers.into_iter().flat_map(|worker| worker.join().expect("a history does not panic")).collect()
        });
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

impl Failure {
    fn describe(&self) -> String {
        format!("{}\nEYRIE_HISTORY='{}'", self.message, steps::format(&self.steps))
    }
}

fn written(text: &str) -> Result<(String, Vec<Step>)> {
    Ok((format!("EYRIE_HISTORY='{}'", text.trim()), steps::parse(text)?))
}

fn detect_features() -> Result<Features> {
    let dir = new_folder()?;
    let shell = Shell::new(dir.path(), Duration::from_secs(TIMEOUT_SECS))?;
    let has_status = shell.run("backup status --help")?.code == 0;
    let has_rebuild = shell.run("backup rebuild --help")?.code == 0;
    let has_allow_unencrypted = shell.run("backup take --help")?.stdout.contains("--allow-unencrypted");
    let has_bucket_job = shell.run("backup heal --help")?.code == 0;
    let has_holds_and_replicas = shell.run("backup hold --help")?.code == 0;
    let has_format_2 = shell.run("backup migrate --help")?.code == 0;
    let has_stored_findings = shell.run("backup acknowledge --help")?.stdout.contains("--risk");
    Ok(Features {
        has_stored_findings,
        has_status,
        has_rebuild,
        has_allow_unencrypted,
        has_bucket_job,
        has_holds_and_replicas,
        has_format_2,
    })
}

/// A folder in memory if possible: syncs to a disk would only make histories wait.
fn new_folder() -> Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("lifecycle-");
    Ok(builder.tempdir_in(Path::new("/dev/shm")).or_else(|_| builder.tempdir())?)
}

fn variable<T: FromStr>(name: &str) -> Result<Option<T>> {
    let parse = |text: String| text.parse().ok().with_context(|| format!("{name}={text} is not valid"));
    std::env::var(name).ok().map(parse).transpose()
}
