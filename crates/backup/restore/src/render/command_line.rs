//! The command that the user typed, and the commands that are derived from it.

use std::fmt;

use eyrie_archive::RequestedPoint;
use eyrie_archive::point_in_time::format_at;
use eyrie_catalog::PointInTime;
use eyrie_text::shell_word;

/// A command `eyrie backup VERB FLAG…`. Formats in backticks, quoted for a shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CommandLine {
    verb: String,
    /// Each flag, followed by its values.
    flags: Vec<Vec<String>>,
}

impl Default for CommandLine {
    fn default() -> Self {
        Self::new("restore", [])
    }
}

impl CommandLine {
    /// A command with the words that follow its verb. They were accepted by the parser, so no value begins with `-`.
    pub(super) fn new(verb: &str, words: impl IntoIterator<Item = String>) -> Self {
        let mut flags: Vec<Vec<String>> = Vec::new();
        for word in words {
            match (word.split_once('='), flags.last_mut()) {
                (_, Some(flag)) if !word.starts_with('-') => flag.push(word),
                (Some((name, value)), _) if !value.starts_with('-') => flags.push(vec![name.into(), value.into()]),
                _ => flags.push(vec![word]),
            }
        }
        Self { verb: verb.to_owned(), flags }
    }

    /// Whether the command line has this flag.
    pub(super) fn has(&self, name: &str) -> bool {
        self.flags.iter().any(|flag| flag[0] == name)
    }

    /// Sets a flag, given with its values.
    pub(super) fn with(&self, flag: &[&str]) -> Self {
        let mut changed = self.without(&flag[..1]);
        changed.flags.push(flag.iter().map(|word| (*word).to_owned()).collect());
        changed
    }

    /// Removes flags.
    pub(super) fn without(&self, names: &[&str]) -> Self {
        let flags = self.flags.iter().filter(|flag| !names.contains(&flag[0].as_str()));
        Self { verb: self.verb.clone(), flags: flags.cloned().collect() }
    }

    /// Sets a flag if the condition holds.
    pub(super) fn with_if(&self, condition: bool, flag: &[&str]) -> Self {
        if condition { self.with(flag) } else { self.clone() }
    }

    /// Selects a point in time. A hold knows its timeline.
    pub(super) fn at(&self, point: RequestedPoint) -> Self {
        let command = match (point.timeline, point.at()) {
            (None, _) | (_, PointInTime::Held(_)) => self.clone(),
            (Some(timeline), _) => self.with(&["--timeline", &timeline.to_string()]),
        };
        command.with(&["--at", &format_at(point.at())])
    }

    /// Appends a suffix to the paths of the metadata, so that the command does not collide with this one's result.
    pub(super) fn with_other_target(&self, suffix: &str) -> Self {
        let mut changed = self.clone();
        let targets = changed.flags.iter_mut().filter(|flag| ["--data-dir", "--wal-dir", "--to"].contains(&&*flag[0]));
        for path in targets.filter_map(|flag| flag.last_mut()) {
            *path = format!("{}{suffix}", path.trim_end_matches('/'));
        }
        changed
    }

    pub(super) fn to_shell(&self) -> String {
        let words: String = self.flags.iter().flatten().map(|word| format!(" {}", shell_word(word))).collect();
        format!("{} {}{words}", eyrie_text::name_program(&self.verb), self.verb)
    }

    /// Another command on the same archive, with those of the flags `names` that this one has.
    pub(super) fn other(&self, verb: &str, names: &[&str]) -> Self {
        // an earlier state of the archive cannot be written
        let only_reads = ["list", "history", "restore"].contains(&verb);
        let is_kept = |name: &str| {
            ["--config", "--archive", "--replica"].contains(&name)
                || names.contains(&name)
                || only_reads && name == "--as-of"
        };
        Self { verb: verb.to_owned(), flags: self.flags.iter().filter(|flag| is_kept(&flag[0])).cloned().collect() }
    }
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.to_shell())
    }
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::{Revision, TimelineId};

    use super::*;

    #[test]
    fn flags_are_replaced_with_their_values() {
        let words = ["--at=5m ago", "--to", "etcd-snapshot", "my file", "--config", "e.yaml", "-n"];
        let typed = CommandLine::new("restore", words.map(String::from));
        assert!(typed.has("--at") && !typed.has("--timeline"));

        let changed =
            typed.at(RequestedPoint::revision(TimelineId(1), Revision(7))).with_other_target("-2").without(&["-n"]);
        let expected = "`eyrie restore --to etcd-snapshot 'my file-2' --config e.yaml --timeline 1 --at 7`";
        assert_eq!(changed.to_string(), expected);
        assert_eq!(typed.other("list", &[]).to_string(), "`eyrie backup list --config e.yaml`");
    }
}
