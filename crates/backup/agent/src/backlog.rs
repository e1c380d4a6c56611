//! Tells `check` how far a long copy has come. The archive does not show what is left, so the agent keeps that in its
//! state directory.

use std::convert::Infallible;
use std::path::PathBuf;

use eyrie_archive::config::Config;
use eyrie_archive::state_file;
use eyrie_archive::wording::{duration, plural};
use eyrie_basics::UnixMillis;
use serde::{Deserialize, Serialize};

use crate::limits::{BACKLOG_NOTE_EVERY, BACKLOG_NOTE_VALID_MS};
use crate::status::Status;

#[derive(Serialize, Deserialize)]
struct Note {
    at_ms: UnixMillis,
    copied: u64,
    open: u64,
    left_ms: u64,
}

/// A sentence on the long copy that an agent on this machine is making; none if it makes none.
pub fn describe_backlog(config: &Config, now: UnixMillis) -> Option<String> {
    state_file::read::<Option<Note>>(&find_path(config))?.describe(now)
}

pub(crate) async fn keep_note(config: &Config, status: &Status) -> Infallible {
    loop {
        tokio::time::sleep(BACKLOG_NOTE_EVERY).await;
        let state = status.now();
        let Some(left_ms) = state.objects_left_ms else { continue };
        let note = Note { at_ms: UnixMillis::now(), copied: state.objects_copied, open: state.objects_open, left_ms };
        // no verdict depends on it
        let _ = state_file::write(&find_path(config), &note);
    }
}

impl Note {
    fn describe(&self, now: UnixMillis) -> Option<String> {
        let copied = plural(self.copied, "object");
        let open = self.open;
        let left = duration(self.left_ms);
        (now.since(self.at_ms) < BACKLOG_NOTE_VALID_MS)
            .then(|| format!("The agent has copied {copied}; {open} to go, about {left} left."))
    }
}

fn find_path(config: &Config) -> PathBuf {
    state_file::path(config, "backlog", &config.archive.url)
}

#[cfg(test)]
mod tests {
    use eyrie_test_support::{assert_says, phrase};

    use super::*;

    #[test]
    fn the_note_of_an_agent_that_has_ended_is_not_shown() {
        let note = Note { at_ms: UnixMillis(0), copied: 5, open: 20, left_ms: 3 * 3_600_000 };
        let shown = note.describe(UnixMillis(1000)).unwrap();
        assert_says!(shown, "progress", 5, 20, "3 hours");
        assert_eq!(shown, phrase!("progress", 5, 20, "3 hours"));
        assert_eq!(note.describe(UnixMillis::from_unsigned(BACKLOG_NOTE_VALID_MS)), None);
    }
}
