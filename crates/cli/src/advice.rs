//! Completes the commands that messages propose, so that they work as they are printed.
//!
//! The other crates do not know the command line, and write `eyrie backup list`. The output adds the flags with which
//! the user has named the archive and the source.

use std::ffi::OsString;
use std::sync::OnceLock;

use eyrie_text::shell_word;

const PROGRAM: &str = "eyrie backup ";
/// The flags that all commands on an archive have. Each takes a value.
const SHARED_FLAGS: [&str; 9] = [
    "--config",
    "--archive",
    "--replica",
    "--etcd",
    "--endpoints",
    "--bucket",
    "--bucket-root",
    "--milvus-root",
    "--recipient",
];
/// The commands on an archive that messages propose, except those that start a backup or a copy.
const VERBS: [&str; 14] = [
    "acknowledge",
    "check",
    "drill",
    "expire",
    "heal",
    "history",
    "keys",
    "list",
    "migrate",
    "rebuild",
    "restore",
    "show",
    "undo",
    "verify",
];

static TYPED: OnceLock<TypedCommand> = OnceLock::new();

/// The command of this process.
struct TypedCommand {
    verb: String,
    /// The flags to repeat, each after a space, and quoted for a shell.
    flags: String,
    /// Whether the archive is another than that of the configuration, and so probably a replica.
    is_on_replica: bool,
}

/// Notes the words after `eyrie backup`, which the parser has accepted.
pub(crate) fn remember(words: &[OsString]) {
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let _ = TYPED.set(TypedCommand::new(&words));
}

/// Adds the typed flags to each proposed command that names no archive.
pub(crate) fn complete(message: &str) -> String {
    TYPED.get().map_or_else(|| message.to_owned(), |typed| typed.complete(message))
}

/// The same for standard output, unless it shows stored data, which must stay exact.
pub(crate) fn complete_result(text: &str) -> String {
    let shows_data = TYPED.get().is_some_and(|typed| ["history", "diff", "ls"].contains(&typed.verb.as_str()));
    if shows_data { text.to_owned() } else { complete(text) }
}

impl TypedCommand {
    fn new(words: &[String]) -> Self {
        let verb = words.first().cloned().unwrap_or_default();
        let mut typed = Self { verb, flags: String::new(), is_on_replica: false };
        for (position, word) in words.iter().enumerate() {
            let next = words.get(position + 1).map_or("", String::as_str);
            let (name, value) = word.split_once('=').unwrap_or((word.as_str(), next));
            if SHARED_FLAGS.contains(&name) {
                typed.flags += &format!(" {name} {}", shell_word(value));
                typed.is_on_replica |= name == "--replica";
            }
        }
        typed.is_on_replica |= typed.flags.contains(" --config ") && typed.flags.contains(" --archive ");
        typed
    }

    fn complete(&self, message: &str) -> String {
        let mut completed = String::with_capacity(message.len());
        let mut rest = message;
        while let Some((before, after)) = rest.split_once(PROGRAM) {
            let (command, following) = after.split_at(command_len(after, before.ends_with('`')));
            completed.extend([before, PROGRAM, command]);
            if self.needs_flags(command) {
                let must_record =
                    self.is_on_replica && command.starts_with("verify --sample") && !command.contains("--record");
                completed.extend([if must_record { " --record" } else { "" }, &self.flags]);
            }
            rest = following;
        }
        completed + rest
    }

    fn needs_flags(&self, command: &str) -> bool {
        let is_complete = command.split([' ', '=']).any(|word| SHARED_FLAGS.contains(&word) && word != "--replica");
        let verb = command.split(' ').next().unwrap_or_default();
        let is_on_same_archive = match verb {
            // a backup would turn the replica into an archive of its own
            "take" | "tail" => !self.is_on_replica || ["take", "tail"].contains(&self.verb.as_str()),
            // a copy has two archives
            _ => VERBS.contains(&verb) && self.verb != "copy",
        };
        is_on_same_archive && !is_complete
    }
}

/// A command ends with its backtick, or else with its clause or line.
fn command_len(text: &str, is_quoted: bool) -> usize {
    let line = text.lines().next().unwrap_or_default();
    if is_quoted {
        return text.find('`').unwrap_or(line.len());
    }
    let ends = [")", "; ", ", ", ". "].into_iter().filter_map(|end| line.find(end));
    ends.min().unwrap_or_else(|| line.trim_end_matches('.').len())
}
