//! Commands of `eyrie backup` that messages propose, so that they work as they are printed.
//!
//! A message never spells such a command: it has a [`command!`](crate::command!), which stays a value until it is shown. Only
//! then does it get the [`ArchiveFlags`] with which the user has named the archive. A test gives the first argument of every
//! `command!` in the source to the real parser.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::shell_word;

/// The flags that all commands on an archive have. Each takes a value.
const SHARED_FLAGS: [&str; 9] = [
    "--config",
    "--archive",
    "--replica",
    "--as-of",
    "--etcd",
    "--bucket",
    "--bucket-root",
    "--milvus-root",
    "--recipient",
];

/// The commands that are typed without the word `backup`.
pub const MAIN_COMMANDS: [&str; 6] = ["init", "status", "history", "undo", "restore", "recover"];

/// A [`ProposedCommand`] from the words after `eyrie backup`. Each word `{}` is replaced by the next value.
#[macro_export]
macro_rules! command {
    ($words:literal $(, $value:expr)* $(,)?) => {
        $crate::ProposedCommand::new($words, vec![$($value.to_string()),*])
    };
}

/// The name of a command in a sentence, without any flags of the user: `command_name!("init")`. A test checks that a
/// main command gets its short name.
#[macro_export]
macro_rules! command_name {
    ("init") => {
        "eyrie init"
    };
    ("status") => {
        "eyrie status"
    };
    ("restore") => {
        "eyrie restore"
    };
    ("recover") => {
        "eyrie recover"
    };
    ($words:literal) => {
        concat!("eyrie backup ", $words)
    };
}

/// [`Advice`] from a sentence. Each `{}` is replaced by the next value, a [`ProposedCommand`] or a `String`.
#[macro_export]
macro_rules! advice {
    ($sentence:literal $(, $value:expr)* $(,)?) => {
        $crate::Advice::new($sentence, vec![$($crate::AdvicePart::from($value)),*])
    };
}

/// A sentence whose commands stay values until it is shown. Responses to requests store it, so its JSON is frozen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    sentence: Cow<'static, str>,
    parts: Vec<AdvicePart>,
}

/// A value in [`Advice`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdvicePart {
    /// Words, or a name.
    Text(String),
    /// A command to run.
    Command(ProposedCommand),
}

/// A command of `eyrie backup`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposedCommand {
    words: Vec<String>,
    /// The caller knows that the user's archive is meant.
    is_on_named_archive: bool,
}

/// The flags with which the user has named the archive and the source. They may contain a secret, so text for an archive
/// is worded with [`ArchiveFlags::NONE`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchiveFlags {
    /// The verb of the user's command.
    verb: String,
    flags: Vec<(&'static str, String)>,
}

/// The words that are typed before a command of the backup.
pub fn name_program(verb: &str) -> &'static str {
    if MAIN_COMMANDS.contains(&verb) { "eyrie" } else { "eyrie backup" }
}

impl Advice {
    /// The function behind [`advice!`](crate::advice!).
    #[doc(hidden)]
    pub fn new(sentence: &'static str, parts: Vec<AdvicePart>) -> Self {
        Self { sentence: sentence.into(), parts }
    }

    /// The sentence, with commands on the archive that these flags name.
    pub fn on(&self, archive: &ArchiveFlags) -> String {
        let mut parts = self.parts.iter();
        let fill = |words: &str| match parts.next() {
            Some(AdvicePart::Text(text)) => format!("{words}{text}"),
            Some(AdvicePart::Command(command)) => format!("{words}{}", command.on(archive)),
            None => words.to_owned(),
        };
        self.sentence.split("{}").map(fill).collect()
    }

    /// Appends more words or commands.
    #[must_use]
    pub fn and(mut self, more: impl Into<Self>) -> Self {
        let more = more.into();
        self.sentence.to_mut().push_str(&more.sentence);
        self.parts.extend(more.parts);
        self
    }
}

impl From<String> for Advice {
    fn from(text: String) -> Self {
        Self::new("{}", vec![text.into()])
    }
}

impl From<&str> for Advice {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<String> for AdvicePart {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<ProposedCommand> for AdvicePart {
    fn from(command: ProposedCommand) -> Self {
        Self::Command(command)
    }
}

impl ProposedCommand {
    /// The function behind [`command!`](crate::command!).
    #[doc(hidden)]
    pub fn new(template: &'static str, values: Vec<String>) -> Self {
        let mut values = values.into_iter();
        let fill = |word: &str| if word == "{}" { values.next().unwrap_or_default() } else { word.to_owned() };
        Self { words: template.split_whitespace().map(fill).collect(), is_on_named_archive: false }
    }

    /// The command for a shell, on the archive that these flags name.
    pub fn on(&self, archive: &ArchiveFlags) -> String {
        let mut words: Vec<&str> = self.words.iter().map(String::as_str).collect();
        if self.is_on_named_archive || self.is_on(archive) {
            // A verification of a replica is recorded only on request.
            if archive.is_replica() && words.starts_with(&["verify", "--sample"]) && !self.has("--record") {
                words.push("--record");
            }
            words.extend(archive.flags.iter().flat_map(|(name, value)| [*name, value.as_str()]));
        }

        let quote = |word: &str| match word.strip_suffix('%') {
            Some(number) if number.parse::<f64>().is_ok() => format!(" {word}"),
            _ => format!(" {}", shell_word(word)),
        };
        let program = name_program(words.first().unwrap_or(&""));
        format!("{program}{}", words.into_iter().map(quote).collect::<String>())
    }

    /// Like `on`, in backticks for a sentence.
    pub fn quote(&self, archive: &ArchiveFlags) -> String {
        format!("`{}`", self.on(archive))
    }

    /// Appends words whose number is not fixed.
    #[must_use]
    pub fn and<'a>(mut self, words: impl IntoIterator<Item = &'a str>) -> Self {
        self.words.extend(words.into_iter().map(str::to_owned));
        self
    }

    /// Gives the command the user's flags also where they could name the wrong archive: in a `copy`, and for a backup.
    #[must_use]
    pub fn on_named_archive(self) -> Self {
        Self { is_on_named_archive: true, ..self }
    }

    fn has(&self, flag: &str) -> bool {
        self.words.iter().any(|word| word == flag)
    }

    /// Whether the command is meant for this archive, and does not name one itself.
    fn is_on(&self, archive: &ArchiveFlags) -> bool {
        if SHARED_FLAGS.iter().any(|flag| *flag != "--replica" && self.has(flag)) {
            return false;
        }
        match self.words.first().map_or("", String::as_str) {
            // These have other flags, or two archives.
            "init" | "keygen" | "copy" => false,
            "recover" if ["--kubernetes", "--compose", "--container"].iter().any(|flag| self.has(flag)) => false,
            // A backup would turn a replica into an archive of its own.
            "take" | "tail" => !archive.is_replica() || ["take", "tail"].contains(&archive.verb.as_str()),
            _ => archive.verb != "copy",
        }
    }
}

/// Flags that the program has chosen, for [`ProposedCommand::on`].
impl FromIterator<(&'static str, String)> for ArchiveFlags {
    fn from_iter<I: IntoIterator<Item = (&'static str, String)>>(flags: I) -> Self {
        Self { verb: String::new(), flags: flags.into_iter().collect() }
    }
}

impl ArchiveFlags {
    /// For text that is stored, or that no typed command has caused.
    pub const NONE: &Self = &Self { verb: String::new(), flags: Vec::new() };

    /// Picks the flags from the words after `eyrie backup`, which the parser has accepted.
    pub fn from_words(words: &[String]) -> Self {
        let mut flags = Vec::new();
        for (position, word) in words.iter().enumerate() {
            let next = words.get(position + 1).map_or("", String::as_str);
            let (name, value) = word.split_once('=').unwrap_or((word.as_str(), next));
            if let Some(name) = SHARED_FLAGS.into_iter().find(|flag| *flag == name) {
                flags.push((name, value.to_owned()));
            }
        }
        Self { verb: words.first().cloned().unwrap_or_default(), flags }
    }

    /// Whether the archive is another than that of the configuration, and so probably a replica.
    /// The configuration file, if the user has named one.
    pub fn config_file(&self) -> Option<&str> {
        self.flags.iter().find(|(name, _)| *name == "--config").map(|(_, file)| file.as_str())
    }

    fn is_replica(&self) -> bool {
        let has = |flag| self.flags.iter().any(|(name, _)| *name == flag);
        has("--replica") || has("--config") && has("--archive")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(words: &[&str]) -> ArchiveFlags {
        ArchiveFlags::from_words(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_command_names_the_users_archive_and_quotes_values() {
        let archive = typed(&["restore", "--config=my file", "--at", "7"]);
        let history = command!("history --collection {}", "a; b");
        assert_eq!(history.on(&archive), "eyrie history --collection 'a; b' --config 'my file'");
        assert_eq!(command!("list --archive OTHER").on(&archive), "eyrie backup list --archive OTHER");
    }

    #[test]
    fn advice_gets_the_flags_of_its_reader_and_leaves_text_alone() {
        let advice = Advice::from("a name with {} and `eyrie backup list`").and(advice!(": run {}", command!("list")));
        let stored = yaml_serde::to_string(&advice).unwrap();
        let shown = yaml_serde::from_str::<Advice>(&stored).unwrap().on(&typed(&["drill", "--archive", "a"]));
        assert_eq!(shown, "a name with {} and `eyrie backup list`: run eyrie backup list --archive a");
    }

    #[test]
    fn no_command_leaves_the_earlier_state_for_the_present_archive() {
        let earlier = typed(&["list", "--archive", "a", "--as-of", "1795349045000"]);
        assert_eq!(command!("rebuild").on(&earlier), "eyrie backup rebuild --archive a --as-of 1795349045000");
    }

    #[test]
    fn no_backup_is_proposed_into_a_replica() {
        let replica = typed(&["expire", "--config", "e.yaml", "--replica", "far"]);
        assert_eq!(command!("take").on(&replica), "eyrie backup take");
        let take = "eyrie backup take --config e.yaml --replica far";
        assert_eq!(command!("take").on_named_archive().on(&replica), take);
        let verify = "eyrie backup verify --sample 5% --record --config e.yaml --replica far";
        assert_eq!(command!("verify --sample 5%").on(&replica), verify);
    }
}
