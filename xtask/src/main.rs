//! Workspace tasks. `cargo xtask` lists them.

mod bench;
mod dependencies;
mod dist;
mod fuzz;
mod judge;
mod layers;
mod lengths;
mod manual;
mod milvus_changes;
mod peers;
mod shell;
mod sources;
mod test_modules;
mod verify;

use std::process::ExitCode;

const USAGE: &str = "\
cargo xtask verify [--no-tests]   all checks: format, clippy, dependency rules, licenses, lengths, links, docs, `cargo test`; changes nothing
cargo xtask dependencies          only the dependency rules, between crates and within the server
cargo xtask manual [--check]      check the links of all pages, and build the manual as a site; with --check, only check
cargo xtask milvus-changes PATH   what a checkout of Milvus has that Eyrie has not classified
cargo xtask peers                 fetch the foreign programs that tests and benchmark stand beside
cargo xtask bench [--help]        Eyrie beside upstream etcd, ratios printed
cargo xtask judge [--help]        etcd's own tests on Eyrie
cargo xtask dist [--help]         tar archive, Debian package and container root file system
cargo xtask fuzz TARGET|all --seconds N [--seed S]
cargo xtask fuzz --list           broken input for every decoder, for a bounded time";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (task, rest) = args.split_first().map_or(("", &[][..]), |(task, rest)| (task.as_str(), rest));
    let done = match task {
        "verify" => verify::main(rest),
        "dependencies" => dependencies::check().and_then(|()| layers::check()),
        "manual" => manual::main(rest),
        "milvus-changes" => milvus_changes::main(rest),
        "peers" => eyrie_test_support::peers::fetch_for_tier(),
        "bench" => bench::main(rest),
        "judge" => judge::main(rest),
        "dist" => dist::main(rest),
        "fuzz" => fuzz::main(rest),
        "" | "help" | "--help" => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        other => Err(anyhow::anyhow!("there is no task {other}\n\n{USAGE}")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
