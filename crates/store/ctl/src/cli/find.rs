//! Finds the command by its name or a unique prefix, and suggests similar names.

use super::command::{Command, CommandPath};
use super::flag::{Flag, Kind};

/// Descends the tree as long as the words name commands. Returns the command and the remaining words in order.
///
/// # Errors
/// cobra's error text if the first word is not a command.
pub(super) fn find<R>(
    root: &'static Command<R>,
    mut words: Vec<Vec<u8>>,
) -> Result<(CommandPath<R>, Vec<Vec<u8>>), String> {
    let mut path = CommandPath::root(root);
    while let Some(at) = first_argument(&words, &path) {
        let word = String::from_utf8_lossy(&words[at]).into_owned();
        match child(path.command(), &word) {
            Some(next) => {
                words.remove(at);
                path = path.child(next);
            }
            None if path.is_root() => return Err(unknown(root, &word)),
            None => break,
        }
    }
    Ok((path, words))
}

/// The subcommand with that name, or the only one whose name starts with it.
fn child<R>(command: &'static Command<R>, word: &str) -> Option<&'static Command<R>> {
    if let Some(exact) = command.children.iter().find(|child| child.name == word) {
        return Some(exact);
    }
    let mut alike = command.children.iter().filter(|child| child.name.starts_with(word));
    match (alike.next(), alike.next()) {
        (Some(only), None) => Some(only),
        _ => None,
    }
}

/// The position of the first word that is neither a flag nor a flag's value.
fn first_argument<R>(words: &[Vec<u8>], path: &CommandPath<R>) -> Option<usize> {
    let flags = path.flags();
    let is_bool =
        |matches: &dyn Fn(&Flag) -> bool| flags.iter().find(|flag| matches(flag)).map(|flag| flag.kind == Kind::Bool);
    let mut at = 0;
    while let Some(word) = words.get(at) {
        let takes_next = if word == b"--" {
            return None;
        } else if let Some(long) = word.strip_prefix(b"--") {
            let known = is_bool(&|flag: &Flag| flag.name.as_bytes() == long);
            !long.contains(&b'=') && !known.or_else(|| is_bool_below(path.command(), long)).unwrap_or(false)
        } else if word.len() > 1 && word[0] == b'-' {
            word.len() == 2 && !is_bool(&|flag: &Flag| flag.short == Some(char::from(word[1]))).unwrap_or(false)
        } else if word.is_empty() {
            false
        } else {
            return Some(at);
        };
        at += if takes_next { 2 } else { 1 };
    }
    None
}

/// Whether a flag of the subcommands, which may stand before their names, is boolean in all of them. `None` if no
/// subcommand has it.
fn is_bool_below<R>(command: &Command<R>, name: &[u8]) -> Option<bool> {
    let of_child = |child: &'static Command<R>| {
        let own = child.own_flags().find(|flag| flag.name.as_bytes() == name).map(|flag| flag.kind == Kind::Bool);
        own.into_iter().chain(is_bool_below(child, name))
    };
    command.children.iter().flat_map(of_child).reduce(|one, other| one && other)
}

/// The error text for an unknown command, with similar commands.
fn unknown<R>(root: &Command<R>, word: &str) -> String {
    let mut text = format!("unknown command {} for \"{}\"", crate::go::quote::quote(word.as_bytes()), root.name);
    let alike: Vec<&str> = root
        .listed()
        .map(|child| child.name)
        .filter(|name| distance(word, name) <= 2 || name.to_lowercase().starts_with(&word.to_lowercase()))
        .collect();
    if !alike.is_empty() {
        text.push_str("\n\nDid you mean this?\n");
        for name in alike {
            text.push_str(&format!("\t{name}\n"));
        }
    }
    text
}

/// The Levenshtein distance between two words, ignoring case.
fn distance(one: &str, other: &str) -> usize {
    let one = one.to_lowercase();
    let other = other.to_lowercase();
    let mut row: Vec<usize> = (0..=other.chars().count()).collect();
    for (i, a) in one.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in other.chars().enumerate() {
            let changed = diagonal + usize::from(a != b);
            diagonal = row[j + 1];
            row[j + 1] = changed.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[row.len() - 1]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::ETCDCTL;

    fn names(line: &str) -> Result<(String, Vec<String>), String> {
        let words: Vec<Vec<u8>> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        let (path, rest) = find(ETCDCTL.root, words)?;
        Ok((path.names(), rest.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect()))
    }

    #[test]
    fn flags_and_their_values_are_passed_over() {
        let found = names("--endpoints x --hex get --prefix a").unwrap();
        assert_eq!(found.0, "etcdctl get");
        assert_eq!(found.1, ["--endpoints", "x", "--hex", "--prefix", "a"]);
        assert_eq!(names("mem li -w json").unwrap().0, "etcdctl member list");
        assert_eq!(names("--cluster endpoint status").unwrap().0, "etcdctl endpoint status");
        assert_eq!(names("--prefix x check perf").unwrap().0, "etcdctl check perf");
        assert_eq!(names("member bogus").unwrap(), ("etcdctl member".into(), vec!["bogus".into()]));
    }

    #[test]
    fn an_unknown_command_gets_advice() {
        assert_eq!(names("bogus").unwrap_err(), "unknown command \"bogus\" for \"etcdctl\"");
        assert_eq!(
            names("gets").unwrap_err(),
            "unknown command \"gets\" for \"etcdctl\"\n\nDid you mean this?\n\tdel\n\tget\n\tput\n"
                .replace("\tdel\n", "")
                .replace("\tput\n", "")
        );
        assert_eq!(distance("kitten", "sitting"), 3);
    }
}
