//! Declaration of commands.

use super::flag::{Flag, HELP};

/// A command or a group of commands. `R` is what runs it, usually a function.
pub struct Command<R: 'static> {
    pub name: &'static str,
    /// The command's arguments, for the help page.
    pub arguments: &'static str,
    /// One-line description.
    pub short: &'static str,
    /// Further description; may be empty.
    pub long: &'static str,
    /// Flags of this command only.
    pub flags: &'static [Flag],
    /// Flags of this command and its descendants.
    pub persistent: &'static [Flag],
    /// Subcommands, by name.
    pub children: &'static [Command<R>],
    /// What runs it; `None` for groups, which print their help page.
    pub run: Option<R>,
    /// Whether the command is left out of help pages and suggestions.
    pub hidden: bool,
    /// What to use instead, if the command is deprecated.
    pub deprecated: Option<&'static str>,
}

impl<R> Command<R> {
    /// A command without flags, subcommands and function.
    pub const fn new(name: &'static str, arguments: &'static str, short: &'static str) -> Command<R> {
        Command {
            name,
            arguments,
            short,
            long: "",
            flags: &[],
            persistent: &[],
            children: &[],
            run: None,
            hidden: false,
            deprecated: None,
        }
    }

    /// The command's own flags, without the inherited ones.
    pub(super) fn own_flags(&self) -> impl Iterator<Item = &'static Flag> + use<R> {
        self.flags.iter().chain(self.persistent)
    }

    /// The subcommands that help pages list.
    pub(super) fn listed(&self) -> impl Iterator<Item = &'static Command<R>> + use<R> {
        self.children.iter().filter(|child| !child.hidden)
    }
}

/// A command with its ancestors.
pub struct CommandPath<R: 'static>(Vec<&'static Command<R>>);

impl<R> CommandPath<R> {
    pub(super) fn root(root: &'static Command<R>) -> CommandPath<R> {
        CommandPath(vec![root])
    }

    /// The path of a subcommand.
    pub(super) fn child(&self, child: &'static Command<R>) -> CommandPath<R> {
        CommandPath(self.0.iter().copied().chain([child]).collect())
    }

    pub(super) fn is_root(&self) -> bool {
        self.0.len() == 1
    }

    /// The command itself.
    pub fn command(&self) -> &'static Command<R> {
        self.0[self.0.len() - 1]
    }

    /// The names from the program's to the command's.
    pub(super) fn names(&self) -> String {
        names(&self.0)
    }

    /// The names without the program's; empty for the root command.
    pub(super) fn names_below_root(&self) -> String {
        names(&self.0[1..])
    }

    /// The inherited flags: persistent flags of the ancestors.
    pub fn inherited(&self) -> Vec<&'static Flag> {
        self.0[..self.0.len() - 1].iter().flat_map(|above| above.persistent).collect()
    }

    /// All flags that the command accepts.
    pub(super) fn flags(&self) -> Vec<&'static Flag> {
        self.command().own_flags().chain([&HELP]).chain(self.inherited()).collect()
    }
}

fn names<R>(path: &[&'static Command<R>]) -> String {
    path.iter().map(|command| command.name).collect::<Vec<_>>().join(" ")
}
