//! Compares docs/configuration.md with the table of flags.

use crate::serve::feature_gates::GATES;
use crate::serve::flags::{self, Flag, FlagSupport, SECTIONS};

#[test]
fn the_page_is_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
    let page = page();
    if std::env::var_os("EYRIE_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        found == page,
        "docs/configuration.md is outdated: EYRIE_BLESS=1 cargo test -p eyrie the_page_is_the_table"
    );
}

fn page() -> String {
    let mut text = String::from(
        "# Configuration\n\n\
         `eyrie serve` (also as `etcd`) accepts all flags of etcd 3.5, 3.6 and 3.7. This page is generated from the table in \
         `crates/cli/src/serve/flags.rs`; a test compares them.\n\n\
         - One dash or two, `--flag value` or `--flag=value`; a boolean alone means true and takes a value only with `=`.\n\
         - Each flag is also an environment variable: `--data-dir` is `ETCD_DATA_DIR`. Giving both is an error, as in etcd. For an \
         unknown `ETCD_` variable, only its name is logged as a warning; its value may be a secret (etcd logs it).\n\
         - `--config-file` replaces all flags and variables. It is YAML or JSON; keys are names of flags, and as in etcd the maps \
         `client-transport-security`, `peer-transport-security`, `socket-options` and `discovery-config`. A key outside of the \
         two maps for TLS never switches off what they set; any other contradiction is an error. The case of keys does not \
         matter. An unknown key is logged \
         and ignored; one that looks misspelt is an error that names the likely key. Lists may be YAML lists. A duration \
         without a unit is in nanoseconds. Text is used as written (`name: 00123`), and numbers may be quoted.\n\
         - Configuration, certificates and keys may be in UTF-8 or UTF-16, with any line ends. What copying from a web page or chat \
         leaves (no-break spaces, typographic quotes, code fences) is an error that names the line.\n\
         - Quotes around the value of an environment variable, a carriage return at its end, and a path with an unexpanded `~` or \
         variable are errors: the data would go to another directory. For a folder that really has such a name, write \
         `./~name`.\n\
         - An unknown flag ends with exit code 2 and the nearest name; a wrong combination with exit code 1 and \
         `failed to verify flags` in the log.\n",
    );
    for section in SECTIONS {
        text.push_str(&format!("\n## {}\n\n| Flag | Default | Meaning |\n|---|---|---|\n", section.title));
        for flag in section.flags {
            if let FlagSupport::Here(what) = flag.meaning {
                let default = if flag.default.is_empty() { String::new() } else { format!("`{}`", flag.default) };
                text.push_str(&format!("| {} | {default} | {what} |\n", names(flag)));
            }
        }
    }
    text.push_str(
        "\n## Refused\n\nThe member does not start with these, unless the value is empty or the default.\n\n",
    );
    text.push_str(&by_reason(|meaning| if let FlagSupport::Refused { why, .. } = meaning { Some(why) } else { None }));
    text.push_str("\n## Without effect\n\nAccepted, and logged once if the value is not etcd's default.\n\n");
    text.push_str(&by_reason(|meaning| if let FlagSupport::NoEffect(why) = meaning { Some(why) } else { None }));
    text + &gates()
}

/// A table of the flags that have a reason, with one row for each reason.
fn by_reason(reason: impl Fn(&'static FlagSupport) -> Option<&'static str>) -> String {
    let mut rows: Vec<(&str, Vec<String>)> = Vec::new();
    for (flag, why) in flags::all().filter_map(|flag| Some((flag, reason(&flag.meaning)?))) {
        match rows.iter_mut().find(|(other, _)| *other == why) {
            Some((_, flags)) => flags.push(names(flag)),
            None => rows.push((why, vec![names(flag)])),
        }
    }
    let rows: Vec<String> = rows.iter().map(|(why, flags)| format!("| {} | {why} |\n", flags.join(", "))).collect();
    format!("| Flags | Reason |\n|---|---|\n{}", rows.concat())
}

fn gates() -> String {
    let mut text = String::from(
        "\n## Feature gates\n\n\
         `--feature-gates=Name=true,Other=false`. `AllAlpha` and `AllBeta` set all gates of a stage that are not set by name.\n\n\
         | Gate | Flag in 3.5 | Stage | Default | Meaning |\n|---|---|---|---|---|\n",
    );
    for gate in &GATES {
        let meaning = match &gate.meaning {
            FlagSupport::NoEffect(why) => format!("no effect: {why}"),
            FlagSupport::Here(what) => what.to_string(),
            other => panic!("{}: {other:?}", gate.name),
        };
        let flag = older(|other| matches!(other, FlagSupport::Gate(name) if *name == gate.name));
        let flag = flag.map(|flag| format!("`{flag}`")).unwrap_or_default();
        let stage = format!("{:?}", gate.stage).to_lowercase();
        text.push_str(&format!("| `{}` | {flag} | {stage} | `{}` | {meaning} |\n", gate.name, gate.default()));
    }
    text
}

/// The name of a flag, and its name in older releases.
fn names(flag: &Flag) -> String {
    let older = older(|other| matches!(other, FlagSupport::Older(new) if *new == flag.name));
    format!("`{}`{}", flag.name, older.map(|older| format!(", `{older}`")).unwrap_or_default())
}

/// The name of the flag with this meaning.
fn older(is_it: impl Fn(&FlagSupport) -> bool) -> Option<&'static str> {
    flags::all().find(|flag| is_it(&flag.meaning)).map(|flag| flag.name)
}
