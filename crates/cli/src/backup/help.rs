//! The layout of the help: the six main commands come first, and the `-h` of each fits on one screen.

use std::fmt::Write;

use clap::Command;

/// A command that also runs without the word `backup`.
struct MainCommand {
    name: &'static str,
    /// The flags that `-h` lists, each with its text there. `--help` has all flags, with their full texts.
    flags: &'static [(&'static str, &'static str)],
    /// The end of `-h`.
    examples: &'static str,
}

const MAIN_COMMANDS: [MainCommand; 6] = [
    MainCommand {
        name: "init",
        flags: &[
            ("from", "A Milvus on this machine: its milvus.yaml"),
            ("container", "A Milvus in a container"),
            ("compose", "A Milvus in Compose: the project's file"),
            ("kubernetes", "A Milvus in Kubernetes: its Helm release"),
            ("archive", "Where the backup goes: a bucket or a folder, away from Milvus's own server"),
            ("notify", "Send alarms to this webhook"),
        ],
        examples: "\
  eyrie init --from /milvus/configs/milvus.yaml --archive s3://backups/milvus
  eyrie init --compose docker-compose.yml --archive /mnt/backups/milvus
  eyrie init --kubernetes milvus/my-release --archive s3://backups/milvus

For s3://, set AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Without them, the archive goes
to Milvus's own server, and would be lost with that server.",
    },
    MainCommand {
        name: "status",
        flags: &[("max-age", "Fail if a restore would lose more than this period, such as 90s or 26h"), OUTPUT],
        examples: "  eyrie status\n\nExit code: 0 all three answers are yes, 1 an answer is no, 2 an answer is not known.",
    },
    MainCommand {
        name: "history",
        flags: &[
            ("since", "Begin at this time, such as 10:42 or '2h ago'"),
            ("until", "End at this time"),
            ("collection", "Only this collection"),
            ("kind", "Only these kinds of events, such as dropped or rows.deleted"),
            ("min-rows", "Hide inserts and deletes of fewer rows"),
            OUTPUT,
        ],
        examples: "\
  eyrie history --kind dropped
  eyrie history --collection birds --kind rows.deleted --since '2h ago'",
    },
    MainCommand {
        name: "undo",
        flags: &[
            ("collection", "The collection: NAME or DATABASE.NAME"),
            ("from", "Start of the period, such as 10:42:07 or '15m ago'"),
            ("to", "End of the period, or `now`"),
            ("inserts", "Also remove the rows that were added in the period"),
            DRY_RUN,
            YES,
        ],
        examples: "\
  eyrie history --collection birds --kind rows.deleted
  eyrie undo --collection birds --from 10:42:07 --to 10:42:09

A row that was written or deleted after the period stays as it is.",
    },
    MainCommand {
        name: "restore",
        flags: &[
            ("at", "Point in time: before-drop, latest, or a time such as 10:42:06 or '15m ago'"),
            DRY_RUN,
            ("collection", "The collection: NAME or DATABASE.NAME"),
            ("database", "All collections of this database"),
            ("as", "Restore under this name"),
            ("replace", "Replace the existing collection, and keep the old one under another name"),
        ],
        examples: "\
  eyrie restore --collection birds --at before-drop
  eyrie restore --collection birds --at 10:42:06 --as birds_before

If more than a collection is lost: eyrie recover",
    },
    MainCommand {
        name: "recover",
        flags: &[
            ("at", "Roll back all of Milvus to this time, even if nothing is lost"),
            ("identity", "File with the private key [default: eyrie-backup.key]"),
            DRY_RUN,
            YES,
            ("archive", "On an empty machine without containers: the archive's bucket or folder"),
        ],
        examples: "\
  eyrie recover
  eyrie recover --archive s3://backups/milvus --identity eyrie-backup.key

On an empty machine with Compose or Kubernetes, first run your `eyrie init` again, beside the key and with the
existing --archive. Then run `eyrie recover`.",
    },
];

const DRY_RUN: (&str, &str) = ("dry-run", "Print the plan, and change nothing");
const YES: (&str, &str) = ("yes", "Do not ask for confirmation");
const OUTPUT: (&str, &str) = ("output", "Output format");

/// The other commands, under their headings.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Backup commands", &["take", "tail", "copy", "export"]),
    ("Checking commands", &["check", "list", "verify", "drill", "acknowledge"]),
    ("Inspection commands", &["show", "diff", "open", "ls", "get", "usage"]),
    ("Repair commands", &["heal", "rebuild"]),
    ("Retention and key commands", &["expire", "hold", "release", "forget", "migrate", "keys", "keygen"]),
];

/// The names of the commands that also run without the word `backup`.
pub(crate) fn list_main_commands() -> impl Iterator<Item = &'static str> {
    eyrie_text::MAIN_COMMANDS.into_iter()
}

/// Groups the commands of `eyrie backup`, and shortens the `-h` of the main ones.
pub(super) fn arrange(mut backup: Command) -> Command {
    let main: Vec<&str> = list_main_commands().collect();
    let mut listing = String::new();
    for (heading, names) in [("Main commands", main.as_slice())].into_iter().chain(GROUPS) {
        let _ = writeln!(listing, "{heading}:");
        for command in names.iter().filter_map(|name| backup.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(listing, "  {:12} {about}", command.get_name());
        }
        listing.push('\n');
    }

    for main in &MAIN_COMMANDS {
        backup = backup.mut_subcommand(main.name, |command| main.shorten(command));
    }
    backup.help_template(format!("{{about}}\n\nUsage: {{usage}}\n\n{listing}Options:\n{{options}}{{after-help}}"))
}

impl MainCommand {
    fn shorten(&self, command: Command) -> Command {
        let long_end = command.get_after_long_help().or(command.get_after_help()).cloned().unwrap_or_default();
        let short_end = format!("Examples:\n  {}\n\nAll flags: eyrie {} --help", self.examples.trim_start(), self.name);
        command.after_long_help(long_end).after_help(short_end).mut_args(|flag| {
            let Some((_, text)) = self.flags.iter().find(|(name, _)| flag.get_long() == Some(name)) else {
                return flag.hide_short_help(true);
            };
            let full_text = flag.get_long_help().or(flag.get_help()).cloned().unwrap_or_default();
            flag.long_help(full_text).help(text)
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::backup::Arguments;

    #[test]
    fn every_command_is_in_one_group() {
        let backup = Arguments::command();
        let shown = backup.get_subcommands().filter(|command| !command.is_hide_set());
        let mut all: Vec<&str> = shown.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        grouped.extend(list_main_commands());

        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn the_short_help_of_each_main_command_fits_on_one_screen() {
        assert_eq!(MAIN_COMMANDS.map(|main| main.name), eyrie_text::MAIN_COMMANDS);
        for main in &MAIN_COMMANDS {
            let shown =
                arrange(Arguments::command()).try_get_matches_from(["eyrie", main.name, "-h"]).unwrap_err().to_string();
            assert!(shown.lines().count() <= 25 && shown.lines().all(|line| line.len() <= 120), "{shown}");
            assert!(main.flags.iter().all(|(name, _)| shown.contains(&format!(" --{name} "))), "{shown}");
        }
    }
}
