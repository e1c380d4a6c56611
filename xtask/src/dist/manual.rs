//! Man pages, made from the program's help, so that the two can't differ. Three parsers write that help: clap, and
//! those that are compatible with etcd and etcdctl.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::VERSION;

/// A page for the program, and one for each of its commands with all their subcommands.
pub(super) fn pages(binary: &Path) -> Result<Vec<(String, String)>> {
    let head = |name: &str, purpose: &str| {
        format!(".TH {} 1 \"\" \"eyrie {VERSION}\"\n.ad l\n.nh\n.SH NAME\n{name} \\- {purpose}\n", name.to_uppercase())
    };
    let overview = help(binary, &[])?;
    let mut pages = Vec::new();
    for (command, purpose) in list_commands(binary, &overview)? {
        let name = format!("eyrie-{command}");
        let page = head(&name, &purpose) + &sections(binary, &[command])? + ".SH SEE ALSO\n.BR eyrie (1)\n";
        pages.push((name, page));
    }
    let others: String = pages.iter().map(|(name, _)| format!(".BR {name} (1),\n")).collect();
    let main = head("eyrie", "etcd-compatible store, and backup for Milvus") + ".SH DESCRIPTION\n" + &roff(&overview);
    pages.push(("eyrie".into(), format!("{main}.SH SEE ALSO\n{others}and the manual in share/doc/eyrie/docs.\n")));
    Ok(pages)
}

/// Each command with its purpose. One line of the overview lists several commands without theirs.
fn list_commands<'a>(binary: &Path, overview: &'a str) -> Result<Vec<(&'a str, String)>> {
    let mut commands = Vec::new();
    for line in overview.lines().filter_map(|line| line.strip_prefix("  eyrie ")) {
        if line.contains(" | ") {
            for command in line.split(" | ") {
                commands.push((command, help(binary, &[command])?.lines().next().unwrap_or_default().to_owned()));
            }
        } else if let Some((command, rest)) = line.split_once(' ') {
            commands.push((command, rest.split(" (").next().unwrap_or_default().trim().to_owned()));
        }
    }
    Ok(commands)
}

fn sections(binary: &Path, path: &[&str]) -> Result<String> {
    let help = help(binary, path)?;
    let mut page = format!(".SH EYRIE {}\n{}", path.join(" ").to_uppercase(), roff(&help));
    let lines: Vec<&str> = help.lines().collect();
    let headings = (0..lines.len()).filter(|index| lines[*index].to_lowercase().ends_with("commands:"));
    // etcdctl lists complete paths
    let name_in = |line: &&'_ str| line.split_whitespace().find(|word| !path[1..].contains(word)).map(str::to_owned);
    let words = headings.flat_map(|heading| lines[heading + 1..].iter().map_while(name_in));
    let mut names: Vec<_> = words.filter(|name| name != "help").collect();
    names.dedup();
    for name in names {
        page += &sections(binary, &[path, &[name.as_str()]].concat())?;
    }
    Ok(page)
}

fn help(binary: &Path, path: &[&str]) -> Result<String> {
    use std::os::unix::process::CommandExt;
    let output = Command::new(binary).arg0("eyrie").args(path).arg("--help").env_clear().output()?;
    ensure!(output.status.success() && path.len() < 5, "eyrie {path:?} has no help");
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Headings become subsections, and indented lines terms with their descriptions.
fn roff(help: &str) -> String {
    let escaped =
        |text: &str| format!("\\&{}\n", text.trim().replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq"));
    let mut page = String::new();
    for line in help.lines().map(|line| line.replace('\t', "  ")).filter(|line| !line.trim().is_empty()) {
        let (indent, text) = (line.len() - line.trim_start().len(), line.trim());
        page += &match (indent, text.split_once("  ")) {
            (0, _) if text.ends_with(':') && text.len() < 40 => format!(".SS\n{}", escaped(text.trim_end_matches(':'))),
            (0, _) => format!(".PP\n{}", escaped(text)),
            (..=6, Some((term, rest))) => format!(".TP\n.B\n{}{}", escaped(term), escaped(rest)),
            (..=6, None) if text.starts_with(['-', '<']) => format!(".TP\n.B\n{}", escaped(text)),
            _ => format!(".br\n{}", escaped(text)),
        };
    }
    page
}
