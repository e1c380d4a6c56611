//! `--help`: formats the table of flags.

use super::feature_gates::{self, GATES};
use super::flags::{self, Flag, FlagSupport, Kind, SECTIONS};

/// The complete help text.
pub(super) fn text(program: &str) -> String {
    let mut text = format!(
        "Usage:\n\n  {program} [flags]\n    Start an etcd-compatible member.\n\n  {program} --config-file FILE\n    \
         Start a member with a YAML or JSON configuration file.\n\n  {program} --version\n    Show the version.\n\n\
         Every flag can be given with one or two dashes, or as an environment variable: --data-dir is ETCD_DATA_DIR.\n\
         Flags of etcd that are not listed are accepted without effect, or rejected with the reason;\n\
         see docs/reference/store-flags.md for all flags.\n"
    );
    for section in SECTIONS {
        let shown: Vec<_> = section.flags.iter().filter_map(|flag| shown(flag).map(|what| (flag, what))).collect();
        if shown.is_empty() {
            continue;
        }
        text.push_str(&format!("\n{}:\n", section.title));
        for (flag, what) in shown {
            text.push_str(&format!("  {} {}\n    {}.\n", names(flag), default(flag), upper(&what)));
        }
    }
    text
}

/// The description of a flag that has an effect. Older names are listed with the new one.
fn shown(flag: &Flag) -> Option<String> {
    match flag.meaning {
        FlagSupport::Here(what) if flag.kind == Kind::Gates => {
            let gates = GATES.iter().filter(|gate| gate.no_effect().is_none());
            let gates: Vec<String> = gates.map(|gate| format!("{}={}", gate.name, gate.default())).collect();
            Some(format!("{what}; those with an effect are {}", gates.join(", ")))
        }
        FlagSupport::Here(what) => Some(what.into()),
        FlagSupport::Gate(name) if feature_gates::find(name)?.no_effect().is_none() => {
            Some(format!("older form of --feature-gates={name}=true"))
        }
        _ => None,
    }
}

/// The names of a flag: `--new, --old`.
fn names(flag: &'static Flag) -> String {
    let older = flags::all().filter(|other| matches!(other.meaning, FlagSupport::Older(new) if new == flag.name));
    let names: Vec<String> = [flag].into_iter().chain(older).map(|flag| format!("--{}", flag.name)).collect();
    names.join(", ")
}

fn default(flag: &Flag) -> String {
    match flag.kind {
        Kind::Bool | Kind::Int | Kind::Uint | Kind::Duration if !flag.default.is_empty() => flag.default.to_string(),
        _ => format!("'{}'", flag.default),
    }
}

fn upper(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}
