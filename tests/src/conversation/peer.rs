//! The releases of etcd whose output Eyrie's is compared with.

use std::sync::LazyLock;

use anyhow::Result;
use regex::Regex;

use super::later;
use crate::binaries::Program;

/// The patch release, which differs.
static VERSION: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b(3\.[57])\.\d+\b").expect("a valid rule"));
/// What 3.7 prints in another form, in order. Earlier releases of Eyrie have fixed the form, or it has no meaning.
static OTHER_FORMS: LazyLock<Vec<(Regex, &'static str)>> = LazyLock::new(|| {
    [
        // a help page, from its title to the next error or to the end of the output
        (r"(?ms)(?:\A[^\n!]+\n\n)?^(?:! )?(?:NAME:|Usage:)$.*?^((?:! )?Error: |exit \d+\n\z|\z)", "(help page)\n$1"),
        // the error before or after it, which 3.5 repeats
        (r"(?m)^(?:! Error: .*\n)?\(help page\)\n! Error: .*\n(?:! \n! Error: .*\n)?", "! Error: (with help page)\n"),
        (r"(?m)^! Error: .*\n\(help page\)\n", "! Error: (with help page)\n"),
        // the lines of tables
        (r"[┌┬┐├┼┤└┴┘]", "+"),
        (r"─", "-"),
        (r"│", "|"),
        // JSON fields that only earlier releases have
        (r#"\{"error":"(?:[^"\\]|\\.)*",("code":)"#, "{$1"),
        (r#","clientURLS":\[[^\]]*\]"#, ""),
        // Go's protobuf library varies this space from build to build
        (r"proto:\u{a0}", "proto: "),
        (r"after \d+ milliseconds", "after N milliseconds"),
        // the duration of a defragmentation
        (r"(etcd member\[\S+\])\. took [\d.]+[µm]?s\.?", "$1"),
    ]
    .map(|(rule, to)| (Regex::new(rule).expect("a valid rule"), to))
    .into()
});

/// A release to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// 3.7. Its help pages have another layout, so only their presence is compared.
    Newest,
    /// 3.5.1, whose output scripts of earlier releases rely on. Eyrie reports 3.5 to it.
    Old,
}

impl Peer {
    /// Upstream's program, and the program under test.
    pub fn programs(self) -> Result<(Program, Program)> {
        Ok(match self {
            Peer::Newest => (Program::upstream()?, Program::under_test()?),
            Peer::Old => (Program::old_upstream()?, Program::under_test()?.like_old_upstream()),
        })
    }

    /// The name of the file with the differences that are kept.
    pub fn differences(self) -> &'static str {
        match self {
            Peer::Newest => "differences.txt",
            Peer::Old => "differences-3.5.txt",
        }
    }

    /// An output in the form that both programs share.
    pub fn unify(self, text: &str) -> String {
        let text = VERSION.replace_all(text, "$1.X").into_owned();
        match self {
            Peer::Newest => OTHER_FORMS.iter().fold(text, |text, (rule, to)| rule.replace_all(&text, *to).into_owned()),
            Peer::Old => text,
        }
    }

    /// An output without what this release does not have yet.
    pub fn remove_later(self, text: String) -> String {
        match self {
            Peer::Newest => text,
            Peer::Old => later::removed(&text),
        }
    }
}
