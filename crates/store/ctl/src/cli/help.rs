//! Help pages, in the layouts of etcdctl and etcdutl.

use super::command::{Command, CommandPath};
use super::flag::{Flag, HELP, Kind};
use super::{API_VERSION, VERSION};

/// The layout of help pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Sections with tab-aligned columns, as in etcdctl. All pages are printed to standard output.
    Etcdctl,
    /// The default layout of cobra, as in etcdutl. Pages that belong to an error are printed to standard error.
    Cobra,
}

/// The help page of a command. `with_help` is whether it lists the help flag.
pub(super) fn page<R>(layout: Layout, path: &CommandPath<R>, with_help: bool) -> String {
    let command = path.command();
    let mut own: Vec<(&Flag, String)> = described(command.own_flags());
    if with_help {
        own.push((&HELP, format!("help for {}", command.name)));
    }
    own.sort_by_key(|(flag, _)| flag.name);
    let mut inherited = described(path.inherited());
    inherited.sort_by_key(|(flag, _)| flag.name);
    match layout {
        Layout::Etcdctl => sections(path, &own, &inherited),
        Layout::Cobra => cobra(path, &own, &inherited),
    }
}

/// The flags that a command shares with its descendants, one in each line.
pub(super) fn persistent_flags<R>(command: &Command<R>) -> String {
    let mut flags = described(command.persistent);
    flags.sort_by_key(|(flag, _)| flag.name);
    cobra_flags(&flags)
}

/// The flags that are listed, with their descriptions.
fn described(flags: impl IntoIterator<Item = &'static Flag>) -> Vec<(&'static Flag, String)> {
    flags.into_iter().filter(|flag| !flag.hidden).map(|flag| (flag, flag.usage.to_owned())).collect()
}

/// The names of a command and its arguments.
fn usage<R>(path: &CommandPath<R>) -> String {
    let arguments = path.command().arguments;
    if arguments.is_empty() { path.names() } else { format!("{} {arguments}", path.names()) }
}

fn sections<R>(path: &CommandPath<R>, own: &[(&Flag, String)], inherited: &[(&Flag, String)]) -> String {
    let command = path.command();
    let name = if path.is_root() { path.names() } else { path.names_below_root() };
    let mut page = format!("NAME:\n\t{name} - {}\n\nUSAGE:\n\t{} [flags]\n\n", command.short, usage(path));
    if path.is_root() {
        page.push_str(&format!("VERSION:\n\t{VERSION}\n\n"));
    }
    if !command.children.is_empty() {
        page.push_str(&format!("API VERSION:\n\t{API_VERSION}\n\n\nCOMMANDS:\n"));
        let listed = leaves(command, "");
        page.push_str(&columns(listed.iter().map(|(name, short)| (format!("\t{name}"), *short))));
        page.push('\n');
    }
    if !command.long.is_empty() {
        page.push_str("DESCRIPTION:\n");
        for line in command.long.lines() {
            page.push_str(&format!("\t{line}\n"));
        }
        page.push('\n');
    }
    page.push_str(&format!("OPTIONS:\n{}\n", options(own)));
    if !path.is_root() {
        page.push_str(&format!("GLOBAL OPTIONS:\n{}\n", options(inherited)));
    }
    page
}

/// All runnable commands below a command, with their full names.
fn leaves<R>(command: &Command<R>, above: &str) -> Vec<(String, &'static str)> {
    let mut children: Vec<_> = command.listed().collect();
    children.sort_by_key(|child| child.name);
    children
        .into_iter()
        .flat_map(|child| {
            let name = format!("{above}{}", child.name);
            if child.children.is_empty() { vec![(name, child.short)] } else { leaves(child, &format!("{name} ")) }
        })
        .collect()
}

fn options(flags: &[(&Flag, String)]) -> String {
    columns(flags.iter().map(|(flag, usage)| {
        let short = flag.short.map_or("    ".into(), |short| format!("-{short}, "));
        let default = match flag.kind {
            Kind::Bool => format!("[={}]", flag.default),
            Kind::Text | Kind::Path => format!("=\"{}\"", flag.default),
            Kind::List => format!("=[{}]", flag.default),
            Kind::Int | Kind::Uint | Kind::Duration => format!("={}", flag.default),
        };
        (format!("  {short}--{}{default}", flag.name), usage.as_str())
    }))
}

/// Formats two columns, aligned with tab stops of eight; a leading tab in the first column is kept.
fn columns<'a>(rows: impl Iterator<Item = (String, &'a str)>) -> String {
    let rows: Vec<(String, &str)> = rows.collect();
    let width = |first: &str| first.trim_start_matches('\t').chars().count();
    let column = rows.iter().map(|(first, _)| width(first) + 1).max().unwrap_or(0).div_ceil(8) * 8;
    rows.iter()
        .map(|(first, second)| {
            let tabs = "\t".repeat((column - width(first)).div_ceil(8));
            format!("{first}{tabs}{second}\n")
        })
        .collect()
}

fn cobra<R>(path: &CommandPath<R>, own: &[(&Flag, String)], inherited: &[(&Flag, String)]) -> String {
    let command = path.command();
    let names = path.names();
    let mut page = if command.children.is_empty() {
        // etcdutl's hidden commands do not mention their flags here.
        format!("Usage:\n  {}{}\n", usage(path), if command.hidden { "" } else { " [flags]" })
    } else {
        let children = command.listed().map(|child| format!("  {:11} {}\n", child.name, child.short));
        format!("Usage:\n  {names} [command]\n\nAvailable Commands:\n{}", children.collect::<String>())
    };
    if !command.long.is_empty() {
        page.insert_str(0, &format!("{}\n\n", command.long));
    }
    page.push_str(&format!("\nFlags:\n{}", cobra_flags(own)));
    if !inherited.is_empty() {
        page.push_str(&format!("\nGlobal Flags:\n{}", cobra_flags(inherited)));
    }
    if !command.children.is_empty() {
        page.push_str(&format!("\nUse \"{names} [command] --help\" for more information about a command.\n"));
    }
    page
}

fn cobra_flags(flags: &[(&Flag, String)]) -> String {
    let name = |flag: &Flag| {
        let short = flag.short.map_or("    ".to_owned(), |short| format!("-{short}, "));
        let kind = match flag.kind {
            Kind::Bool => "",
            Kind::Int => " int",
            Kind::Uint => " uint",
            Kind::Text | Kind::Path => " string",
            Kind::Duration => " duration",
            Kind::List => " strings",
        };
        format!("  {short}--{}{kind}", flag.name)
    };
    let default = |flag: &Flag| match flag.kind {
        _ if ["", "0", "0s", "false"].contains(&flag.default) => String::new(),
        Kind::Text | Kind::Path => format!(" (default \"{}\")", flag.default),
        Kind::List => format!(" (default [{}])", flag.default),
        Kind::Bool | Kind::Int | Kind::Uint | Kind::Duration => format!(" (default {})", flag.default),
    };
    let width = flags.iter().map(|(flag, _)| name(flag).len()).max().unwrap_or(0);
    flags.iter().map(|(flag, usage)| format!("{:width$}   {usage}{}\n", name(flag), default(flag))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    static CHILDREN: [Command<()>; 2] = [
        Command {
            flags: &[Flag::path("dir", "Where").required(), Flag::uint("rev", "When"), Flag::yes("all", "Which")],
            run: Some(()),
            ..Command::new("copy", "<file>", "Copies a file")
        },
        Command { hidden: true, ..Command::new("secret", "", "Is not listed") },
    ];
    static ROOT: Command<()> = Command {
        persistent: &[Flag::text("format", "json", "How").short('f')],
        children: &CHILDREN,
        ..Command::new("tool", "", "A tool")
    };

    #[test]
    fn pages_of_cobra_list_commands_and_flags() {
        let root = CommandPath::root(&ROOT);
        assert_eq!(
            page(Layout::Cobra, &root, true),
            "\
Usage:
  tool [command]

Available Commands:
  copy        Copies a file

Flags:
  -f, --format string   How (default \"json\")
  -h, --help            help for tool

Use \"tool [command] --help\" for more information about a command.
"
        );
        assert_eq!(
            page(Layout::Cobra, &root.child(&CHILDREN[0]), true),
            "\
Usage:
  tool copy <file> [flags]

Flags:
      --all          Which (default true)
      --dir string   Where
  -h, --help         help for copy
      --rev uint     When

Global Flags:
  -f, --format string   How (default \"json\")
"
        );
    }

    #[test]
    fn pages_of_etcdctl_are_aligned_with_tabs() {
        assert_eq!(
            page(Layout::Etcdctl, &CommandPath::root(&ROOT).child(&CHILDREN[0]), false),
            "\
NAME:
\tcopy - Copies a file

USAGE:
\ttool copy <file> [flags]

OPTIONS:
      --all[=true]\tWhich
      --dir=\"\"\t\tWhere
      --rev=0\t\tWhen

GLOBAL OPTIONS:
  -f, --format=\"json\"\tHow

"
        );
    }
}
