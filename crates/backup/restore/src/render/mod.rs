//! Puts findings into words, the same for the terminal, JSON and the console, and hides secrets in them.
//!
//! Only this module knows the command that the user typed. It derives from it the commands that it proposes.

mod changes;
mod collections;
mod command_line;
mod losses;
mod remedies;
mod rows;
mod undo;
mod warnings;

use std::fmt;
use std::ops::{Deref, DerefMut};

use eyrie_archive::Error;
use eyrie_archive::findings::{FollowUp, Loss, Remedy, Warning};
use eyrie_text::{ArchiveFlags, Remedial, safe_text};
use serde::{Serialize, Serializer};

pub(crate) use self::collections::describe_missing_binlogs;
use self::command_line::CommandLine;
pub(crate) use self::warnings::{describe_newest, describe_unknown_metadata};

/// When the message queue may be kept.
pub(crate) const KEEP_QUEUE_CONDITION: &str = "the queue is intact and the backup ran until etcd was lost";

/// The command that has asked for a restore. Each has other flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Operation {
    /// `eyrie restore`
    #[default]
    Restore,
    /// `eyrie recover`
    Recover,
    /// `eyrie backup drill`
    Drill,
    /// `eyrie backup open`
    Open,
    /// `eyrie backup export`
    Export,
    /// `eyrie undo`
    Undo,
}

/// Words the findings of one operation.
#[derive(Debug, Clone, Default)]
pub struct Renderer {
    operation: Operation,
    typed: CommandLine,
    /// Those of its flags that commands on the same archive repeat.
    flags: ArchiveFlags,
}

/// What a [`Renderer`] can put into words.
pub trait Finding {
    /// The finding's text, without a final full stop.
    fn describe(&self, renderer: &Renderer) -> String;
}

/// Findings with their renderer. In JSON, a list of texts.
#[derive(Debug, Clone)]
pub struct Findings<T> {
    values: Vec<T>,
    renderer: Renderer,
}

impl Operation {
    /// The word after `eyrie backup`.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Restore => "restore",
            Self::Recover => "recover",
            Self::Drill => "drill",
            Self::Open => "open",
            Self::Export => "export",
            Self::Undo => "undo",
        }
    }
}

impl Renderer {
    /// For a command with these words after its verb, which the parser has accepted.
    pub fn new(operation: Operation, words: impl IntoIterator<Item = String>) -> Self {
        Self { operation, typed: CommandLine::new(operation.verb(), words), flags: ArchiveFlags::default() }
    }

    /// For a user who has named the archive with these flags.
    #[must_use]
    pub fn with_flags(self, flags: &ArchiveFlags) -> Self {
        Self { flags: flags.clone(), ..self }
    }

    /// For an operation that no user has typed.
    pub fn untyped(operation: Operation, words: &[&str]) -> Self {
        Self::new(operation, ["--config", "eyrie.yaml"].iter().chain(words).map(|word| (*word).to_owned()))
    }

    pub(crate) fn flags(&self) -> &ArchiveFlags {
        &self.flags
    }

    pub(crate) fn operation(&self) -> Operation {
        self.operation
    }

    /// Keeps findings for later output.
    pub(crate) fn bind<T>(&self, values: Vec<T>) -> Findings<T> {
        Findings { values, renderer: self.clone() }
    }

    /// Words an error's remedy for this request.
    pub(crate) fn complete(&self, error: Error) -> Error {
        let remedy = error.remedy();
        let next = remedy.describe(self);
        let is_of_request = remedy.to_advice().is_none_or(|advice| advice.on(&self.flags) != next);
        if is_of_request { error.advise(Remedy::Worded(safe_text(&next))) } else { error }
    }

    /// The command for a shell.
    pub fn write_command(&self, follow_up: FollowUp) -> String {
        safe_text(&self.follow_up(follow_up).to_shell())
    }

    fn is_restore(&self) -> bool {
        self.operation == Operation::Restore
    }
}

impl<T: Finding> Findings<T> {
    /// The text of each.
    pub fn lines(&self) -> Vec<String> {
        self.values.iter().map(|finding| safe_text(&finding.describe(&self.renderer))).collect()
    }
}

impl<T> Default for Findings<T> {
    fn default() -> Self {
        Renderer::default().bind(Vec::new())
    }
}

impl<T> Deref for Findings<T> {
    type Target = Vec<T>;

    fn deref(&self) -> &Vec<T> {
        &self.values
    }
}

impl<T> DerefMut for Findings<T> {
    fn deref_mut(&mut self) -> &mut Vec<T> {
        &mut self.values
    }
}

impl<T: Finding> Serialize for Findings<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.lines().serialize(serializer)
    }
}

/// Formats each as a paragraph.
impl fmt::Display for Findings<Warning> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines().iter().try_for_each(|warning| writeln!(f, "WARNING: {warning}.\n"))
    }
}

/// Formats as a titled list, or as nothing.
impl fmt::Display for Findings<Loss> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_list(f, "Not restored:", &self.lines())
    }
}

/// Writes a titled list, or nothing if it is empty.
pub(crate) fn write_list(f: &mut fmt::Formatter<'_>, title: &str, lines: &[String]) -> fmt::Result {
    if lines.is_empty() {
        return Ok(());
    }
    writeln!(f, "\n{title}")?;
    lines.iter().try_for_each(|line| writeln!(f, "  {line}"))
}

#[cfg(test)]
mod tests {
    use eyrie_archive::findings::PartialRestore;
    use eyrie_archive::{ErrorKind, RequestedPoint};
    use eyrie_catalog::{PointInTime, Revision, TimelineId};
    use eyrie_milvus_queues::QueueConfig;
    use eyrie_test_support::{assert_says, phrase};

    use super::*;

    fn advise(operation: Operation, words: &[&str], remedy: Remedy) -> String {
        let renderer = Renderer::new(operation, words.iter().map(|word| (*word).to_owned()));
        renderer.complete(Error::new(ErrorKind::Request, "refused").advise(remedy)).next_step(ArchiveFlags::NONE)
    }

    #[test]
    fn a_remedy_proposes_only_flags_that_its_command_has() {
        let point = RequestedPoint::named(PointInTime::Revision(Revision(7)), Some(TimelineId(1)));
        let lost = Remedy::SkipLostObjects(PartialRestore { point, revision: Revision(7), is_bucket_used: true });
        let command = |operation| advise(operation, &[], lost.clone());
        assert!(command(Operation::Restore).ends_with("restore --timeline 1 --at 7 --partial --into-existing`"));
        assert!(command(Operation::Recover).ends_with("recover --timeline 1 --at 7 --partial`"));
        assert_says!(command(Operation::Drill), "other_point_is_proposed");
        assert_eq!(command(Operation::Drill), phrase!("other_point_is_proposed"));

        let queue: QueueConfig = "kafka://broker:9092".parse().unwrap();
        let advice = advise(
            Operation::Recover,
            &[],
            Remedy::FreeQueue { queue, topics: vec!["dml_0".into()], may_keep: true, has_later_writes: false },
        );
        assert!(advice.contains("recover --keep-queue") && !advice.contains("--to-queue"), "{advice}");
    }

    #[test]
    fn an_earlier_state_of_the_archive_is_only_read() {
        let earlier = |remedy| advise(Operation::Restore, &["--as-of", "10:42:06"], remedy);

        for remedy in [Remedy::RepairIndex, Remedy::RecordMetadataDamage] {
            let advice = earlier(remedy);
            assert!(!advice.contains("verify") && advice.contains("--as-of"), "{advice}");
        }
        assert!(earlier(Remedy::SeeDrops).contains("history --as-of 10:42:06"));
    }

    #[test]
    fn a_typed_secret_is_hidden_in_text_and_in_json() {
        let words = ["--archive", "s3://key:hunter2@bucket/archive"];
        let advice = advise(Operation::Restore, &words, Remedy::UseExistingBucket);
        assert!(advice.contains("bucket/archive") && !advice.contains("hunter2"), "{advice}");

        let warnings = Renderer::default().bind(vec![Warning::Reported(format!("{} is slow", words[1]))]);
        for text in [warnings.to_string(), serde_json::to_string(&warnings).unwrap()] {
            assert!(text.contains("is slow") && !text.contains("hunter2"), "{text}");
        }
    }
}
