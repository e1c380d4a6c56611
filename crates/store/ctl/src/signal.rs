//! Termination signals: SIGINT and SIGTERM.

use tokio::signal::unix::{SignalKind, signal};

/// Completes when SIGINT or SIGTERM arrives, including signals that arrive before the first poll.
pub(crate) fn interrupted() -> impl Future<Output = ()> {
    let interrupt = signal(SignalKind::interrupt());
    let terminate = signal(SignalKind::terminate());
    async move {
        match (interrupt, terminate) {
            (Ok(mut interrupt), Ok(mut terminate)) => {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
            }
            // Without a handler, the signals keep their default action and end the process.
            _ => std::future::pending().await,
        }
    }
}
