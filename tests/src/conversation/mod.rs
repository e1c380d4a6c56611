//! The same conversation, held by three casts, must sound the same.
//!
//! ```text
//! cast       client             server
//! upstream   upstream etcdctl   upstream etcd     what is right
//! store      upstream etcdctl   Eyrie
//! ours       eyrie ctl          Eyrie
//! ```
//!
//! A script holds no expected output: the answers of the upstream cast are the expectation. Ids, times and sizes are normalised
//! (`normal`). A difference that is kept on purpose stands in `differences.txt`, word for word; one that is not, or no longer,
//! fails the test.

pub mod compare;
mod later;
mod normal;
mod peer;
mod run;
mod script;

use std::path::PathBuf;

use anyhow::{Result, bail};

pub use self::peer::Peer;
use crate::binaries::{Program, source_dir};

/// Who plays the two roles.
#[derive(Clone)]
pub struct Cast {
    /// Its name in messages and in the list of differences.
    pub name: &'static str,
    /// Whose `etcdctl` and `etcdutl`.
    pub client: Program,
    /// Whose server.
    pub server: Program,
    /// The release that it is compared with.
    pub peer: Peer,
}

/// Holds the conversation `name` (a file of `tests/conversation`) with all three casts and compares them.
///
/// # Errors
/// Every difference that is not on the list, and every entry of the list that no longer differs, in one message.
pub fn same(name: &str, peer: Peer) -> Result<()> {
    let (upstream, ours) = peer.programs()?;
    let casts = [
        Cast { name: "upstream", client: upstream.clone(), server: upstream.clone(), peer },
        Cast { name: "store", client: upstream, server: ours.clone(), peer },
        Cast { name: "ours", client: ours.clone(), server: ours.clone(), peer },
    ];
    let script = script::read(&conversations().join(name))?;
    let received = std::thread::scope(|threads| {
        let threads: Vec<_> = casts.iter().map(|cast| threads.spawn(|| run::hold(&script, cast))).collect();
        threads.into_iter().map(|t| t.join().expect("a cast panicked")).collect::<Result<Vec<_>>>()
    })?;
    if std::env::var_os("EYRIE_SHOW").is_some() {
        for answer in &received[0] {
            println!("$ {}\n{}", answer.line, answer.text);
        }
    }
    // Upstream in both roles has no differences to keep.
    let kept =
        if ours.is_upstream() { Vec::new() } else { compare::kept(&conversations().join(peer.differences()), name)? };
    let found = compare::differences(name, &received[0], &received[1], &received[2]);
    let report = compare::report_changes(&found, &kept);
    if !report.is_empty() {
        bail!("conversation {name}:\n{report}");
    }
    println!("{name}: {} commands, {} kept differences", received[0].len(), kept.len());
    Ok(())
}

/// How many commands the script `name` holds.
pub fn commands(name: &str) -> Result<usize> {
    Ok(script::read(&conversations().join(name))?.iter().filter(|step| step.is_command()).count())
}

/// The reasons named in `differences.txt`, each of which must be a heading of `docs/differences.md`.
pub fn reasons(peer: Peer) -> Result<Vec<String>> {
    compare::reasons(&conversations().join(peer.differences()))
}

/// The folder of the scripts.
pub fn conversations() -> PathBuf {
    source_dir().join("conversation")
}
