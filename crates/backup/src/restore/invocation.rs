//! How a restore was asked for, and the commands that its messages propose.

use std::fmt;
use std::path::PathBuf;

use eyrie_archive::{PointInTime, Revision, TimelineId};
use eyrie_message_queue::QueueConfig;
use eyrie_object_storage::bucket::BucketConfig;
use eyrie_text::shell_word;

use crate::config::Config;
use crate::repository::Point;
use crate::repository::point_in_time::format_at;
use crate::source::SourceConfig;

/// What a restore needs to know about its caller to choose safe defaults, and to give advice.
#[derive(Debug, Clone, Default)]
pub struct Invocation {
    /// The command as the user typed it.
    pub command_line: CommandLine,
    /// The configuration file.
    pub config_file: Option<PathBuf>,
    /// Whether the archive is a replica of that configuration.
    pub is_replica: bool,
    /// The configuration declares a large loss at the source as intended.
    pub accepts_loss: bool,
    /// Whether the configuration names Milvus's bucket.
    pub has_bucket: bool,
    /// The configuration names a store.
    pub has_source: bool,
    /// What the caller has found out. Plan and report begin with these.
    pub warnings: Vec<String>,
    /// The running store. After a restore of objects only, the bucket is checked against its keys.
    pub source: Option<SourceConfig>,
    /// The archive, if the restore is to write settings for Milvus and its backup.
    pub archive: Option<BucketConfig>,
    /// The configured queue, which is checked with it.
    pub queue: Option<QueueConfig>,
    /// Whether the revision is raised from the newest one in the archive, instead of from the restored one.
    pub raises_above_archive: bool,
}

/// A command `eyrie backup VERB FLAG…`. Formats in backticks, quoted for a shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandLine {
    verb: String,
    /// Each flag, followed by its values.
    flags: Vec<Vec<String>>,
}

impl Invocation {
    /// The defaults for a command with this configuration.
    pub fn new(config: &Config, command_line: CommandLine) -> Self {
        let accepts_loss = !config.retention.keep_before_loss;
        let has_bucket = config.milvus.is_some();
        let queue = config.milvus.as_ref().and_then(|milvus| milvus.queue.clone());
        Self {
            command_line,
            config_file: None,
            is_replica: false,
            accepts_loss,
            has_bucket,
            has_source: !config.source.endpoints.is_empty(),
            warnings: Vec::new(),
            source: None,
            archive: None,
            queue,
            raises_above_archive: true,
        }
    }
}

impl Default for CommandLine {
    fn default() -> Self {
        Self::new("restore", [])
    }
}

impl CommandLine {
    /// A command with the words that follow its verb. They were accepted by the parser, so no value begins with `-`.
    pub fn new(verb: &str, words: impl IntoIterator<Item = String>) -> Self {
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

    /// Stands for a drill that no user has typed.
    pub fn of_drill() -> Self {
        Self::new("drill", []).with(&["--config", "eyrie.yaml"])
    }

    /// Whether it has this flag.
    pub fn has(&self, name: &str) -> bool {
        self.flags.iter().any(|flag| flag[0] == name)
    }

    /// Whether it is the command `restore`, which has more flags than `drill` and `open`.
    pub(crate) fn is_restore(&self) -> bool {
        self.verb == "restore"
    }

    /// Whether it is the command `drill`, which has no `--partial`.
    pub(crate) fn is_drill(&self) -> bool {
        self.verb == "drill"
    }

    /// Sets a flag, given with its values.
    pub(crate) fn with(&self, flag: &[&str]) -> Self {
        let mut changed = self.without(&flag[..1]);
        changed.flags.push(flag.iter().map(|word| (*word).to_owned()).collect());
        changed
    }

    /// Removes flags.
    pub(crate) fn without(&self, names: &[&str]) -> Self {
        let flags = self.flags.iter().filter(|flag| !names.contains(&flag[0].as_str()));
        Self { verb: self.verb.clone(), flags: flags.cloned().collect() }
    }

    /// Selects a revision.
    pub(crate) fn at(&self, timeline: TimelineId, revision: Revision) -> Self {
        self.at_in(timeline, PointInTime::Revision(revision))
    }

    /// Selects a chosen point in time.
    pub(crate) fn at_point(&self, point: Point) -> Self {
        self.at_in(point.timeline, point.at())
    }

    /// Selects a point of a timeline. A hold knows its timeline.
    pub(crate) fn at_in(&self, timeline: TimelineId, at: PointInTime) -> Self {
        let is_held = matches!(at, PointInTime::Held(_));
        let command = if is_held { self.clone() } else { self.with(&["--timeline", &timeline.to_string()]) };
        command.with(&["--at", &format_at(at)])
    }

    /// Appends a suffix to the paths of the metadata, so that the command does not collide with this one's result.
    pub(crate) fn with_other_target(&self, suffix: &str) -> Self {
        let mut changed = self.clone();
        let targets = changed.flags.iter_mut().filter(|flag| ["--data-dir", "--wal-dir", "--to"].contains(&&*flag[0]));
        for path in targets.filter_map(|flag| flag.last_mut()) {
            *path = format!("{}{suffix}", path.trim_end_matches('/'));
        }
        changed
    }

    /// The command for a shell.
    pub(crate) fn to_shell(&self) -> String {
        let words: String = self.flags.iter().flatten().map(|word| format!(" {}", shell_word(word))).collect();
        format!("eyrie backup {}{words}", self.verb)
    }

    /// Another command on the same archive, with those of the flags `names` that this one has.
    pub(crate) fn other(&self, verb: &str, names: &[&str]) -> Self {
        let is_kept = |name: &str| ["--config", "--archive", "--replica"].contains(&name) || names.contains(&name);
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
    use super::*;

    #[test]
    fn flags_are_replaced_with_their_values() {
        let words = ["--at=5m ago", "--to", "etcd-snapshot", "my file", "--config", "e.yaml", "-n"];
        let typed = CommandLine::new("restore", words.map(String::from));
        assert!(typed.has("--at") && !typed.has("--timeline"));

        let changed = typed.at(TimelineId(1), Revision(7)).with_other_target("-2").without(&["-n"]);
        let expected = "`eyrie backup restore --to etcd-snapshot 'my file-2' --config e.yaml --timeline 1 --at 7`";
        assert_eq!(changed.to_string(), expected);
        assert_eq!(typed.other("list", &[]).to_string(), "`eyrie backup list --config e.yaml`");
    }
}
