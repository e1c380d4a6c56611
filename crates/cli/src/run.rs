//! Runs a member in this process until a signal stops it.

use std::time::Duration;

use eyrie_server::{ArchiveCheck, Config, Server, log};
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{Exit, memory, notify, open_files};

/// A member without a quorum after this time logs a warning.
const QUORUM_SOON: Duration = Duration::from_secs(10);

/// Events of a run that are reported to the user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    /// The member handles all requests.
    Ready,
    /// A signal was received. Open requests are completed, and all data is made durable.
    Stopping,
    /// All data is durable.
    Stopped,
}

/// SIGTERM and SIGINT.
pub(crate) struct Signals(Signal, Signal);

impl Signals {
    pub(crate) fn catch() -> std::io::Result<Self> {
        Ok(Self(signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?))
    }

    /// Waits for one of them, and returns its number.
    pub(crate) async fn next(&mut self) -> i32 {
        let Self(term, int) = self;
        tokio::select! {
            _ = term.recv() => SIGTERM,
            _ = int.recv() => SIGINT,
        }
    }
}

/// The signals that have arrived, for code that blocks.
pub(crate) struct PendingSignals(std::sync::mpsc::Receiver<i32>);

impl PendingSignals {
    /// From now on, SIGTERM and SIGINT do not end the process.
    pub(crate) fn start() -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut signals = runtime.block_on(async { Signals::catch() })?;
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || while sender.send(runtime.block_on(signals.next())).is_ok() {});
        Ok(Self(receiver))
    }

    /// Returns true once for each signal.
    pub(crate) fn take(&self) -> bool {
        self.0.try_recv().is_ok()
    }
}

/// Runs a member until SIGTERM or SIGINT, then stops it gracefully; a second signal ends the process immediately.
///
/// Afterwards the process ends by the same signal, as its parent expects. The first process of a container exits with 0
/// instead. A member without data checks `archive` before it founds a cluster.
pub(crate) fn until_signal(config: &Config, archive: Option<Box<ArchiveCheck>>, on_phase: impl Fn(Moment)) -> Exit {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| failed(&format!("cannot start the signal thread: {error}")))?;
    let signals = runtime.block_on(async { Signals::catch() });
    let mut signals = signals.map_err(|error| failed(&format!("cannot install signal handlers: {error}")))?;
    let config = &for_this_process(config);
    let mut damage: Option<String> = None;
    let mut starting = Some(notify::extend_timeout());
    runtime.block_on(prepare(config, archive, &mut signals))?;

    let (server, ended) = loop {
        let server = Server::start_after(config, damage.as_deref()).map_err(|error| failed(&error.to_string()))?;
        let ready = || {
            log::info!("ready to serve client requests");
            // Only once, even if the member is rebuilt in between.
            if starting.take().is_some() {
                notify::ready();
                on_phase(Moment::Ready);
            }
        };
        let ended = runtime.block_on(async {
            tokio::select! {
                number = signals.next() => Ok(number),
                why = server.failed() => Err(why),
                never = serve(&server, ready) => match never {},
            }
        });
        match server.damage().filter(|_| ended.is_err() && damage.is_none()) {
            Some(why) => {
                log::warn!("restarting to rebuild this member from the cluster", "error" = &why);
                let _ = server.stop();
                damage = Some(why);
            }
            None => break (server, ended),
        }
    };
    drop(starting);
    notify::stopping();
    let _stopping = notify::extend_timeout();
    match ended {
        Err(why) => {
            log::fatal!("fatal error; all acknowledged writes are in the WAL", "error" = why);
            let _ = server.stop();
            Err(1)
        }
        Ok(number) => Ok(stop(server, number, on_phase, &runtime, &mut signals)),
    }
}

/// Prepares the data directory, which may wait for other members.
async fn prepare(config: &Config, archive: Option<Box<ArchiveCheck>>, signals: &mut Signals) -> Exit<()> {
    let (done, prepared) = tokio::sync::oneshot::channel();
    let config = config.clone();
    // Not a blocking task: the runtime would wait for it at its end.
    std::thread::spawn(move || done.send(Server::prepare(&config, archive.as_deref()).map_err(|why| why.to_string())));

    tokio::select! {
        prepared = prepared => match prepared {
            Ok(outcome) => outcome.map_err(|why| failed(&why)),
            Err(_) => Err(failed("internal error: the startup thread panicked")),
        },
        number = signals.next() => {
            log::info!("received signal; shutting down", "signal" = name(number));
            Err(end_by(number))
        }
    }
}

/// Adds what a member needs to know of its process.
pub(crate) fn for_this_process(config: &Config) -> Config {
    Config { release_memory: memory::release_memory, open_files: open_files::allowed(), ..config.clone() }
}

/// Stops the member after a signal; a second signal ends the process immediately.
fn stop(server: Server, number: i32, on_phase: impl Fn(Moment), runtime: &Runtime, signals: &mut Signals) -> i32 {
    log::info!("received signal; shutting down", "signal" = name(number));
    on_phase(Moment::Stopping);
    let stopped = std::thread::spawn(move || server.stop().is_ok());
    let second = runtime.block_on(async {
        loop {
            tokio::select! {
                _ = signals.next() => break true,
                () = tokio::time::sleep(Duration::from_millis(10)) => if stopped.is_finished() { break false },
            }
        }
    });
    if second {
        log::warn!("received a second signal; stopping at once", "signal" = name(number));
    } else if !stopped.join().unwrap_or(false) {
        return 1;
    } else {
        on_phase(Moment::Stopped);
    }
    end_by(number)
}

/// Waits until the member handles all requests, calls `ready`, and never returns.
async fn serve(server: &Server, ready: impl FnOnce()) -> std::convert::Infallible {
    if tokio::time::timeout(QUORUM_SOON, server.ready()).await.is_err() {
        log::warn!(
            "waiting for a majority of the cluster's members; until then this member serves only serializable reads: start the other members, or see the log lines above for connection errors"
        );
        server.ready().await;
    }
    ready();
    std::future::pending().await
}

/// Ends the process by the signal, so that its parent sees the cause. The first process of a container cannot do this
/// and exits.
fn end_by(number: i32) -> i32 {
    if std::process::id() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(number);
    }
    0
}

fn name(number: i32) -> &'static str {
    if number == SIGINT { "interrupt" } else { "terminated" }
}

fn failed(error: &str) -> i32 {
    log::fatal!("failed to start etcd", "error" = error);
    1
}
