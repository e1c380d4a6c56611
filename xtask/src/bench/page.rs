//! `cargo xtask bench --markdown`: runs every benchmark that `docs/benchmarks.md` names, and writes its output there.
//!
//! The page holds the commands, each in a comment before its results. It is saved after each one. Further comments in
//! each block hold the run and the verdicts, so the chart `docs/benchmarks.svg` is drawn from the page alone.

use std::fs;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use super::chart;
use super::verdict::{COMMENTS_VARIABLE, Verdict};
use crate::shell;

const PAGE: &str = "docs/benchmarks.md";
const CHART: &str = "docs/benchmarks.svg";
/// Before and after the arguments in the comment that begins a block, and the comment that ends it.
const BEGIN: &str = "<!-- written by: cargo xtask bench ";
const BEGIN_CLOSE: &str = " -->\n";
const END: &str = "<!-- end -->";
/// Before and after the build and the machine in a comment of each block.
const RUN: &str = "<!-- run: ";
const RUN_CLOSE: &str = " -->";

/// The results of one command in the page.
#[derive(Debug, PartialEq, Eq)]
struct Block {
    arguments: String,
    /// Where the text between the two comments is.
    results: Range<usize>,
}

pub(super) fn main(args: &[String]) -> Result<()> {
    let is_resumed = match args {
        [] => false,
        [flag] if flag == "--resume" => true,
        _ => bail!("bench: only --resume may follow --markdown; the page has the options of each benchmark"),
    };
    let path = shell::root().join(PAGE);
    let read = || fs::read_to_string(&path).with_context(|| format!("read {PAGE}"));
    let binary = std::path::absolute(super::eyrie_binary()?)?;
    let build = describe_build(&shell::output(&binary.to_string_lossy(), &["--version"])?)?;
    let run = format!("{build} on {}", super::machine()?);

    for number in 0..find_blocks(&read()?)?.len() {
        let page = read()?;
        let block = &find_blocks(&page)?[number];
        let heading = format!("`cargo xtask bench {}`, with {build}:", block.arguments);
        let results = &page[block.results.clone()];
        if is_resumed && results.contains(&heading) && find_run(results) == Some(run.as_str()) {
            continue;
        }

        eprintln!("$ cargo xtask bench {}", block.arguments);
        // The writes and deletions of the previous benchmark would slow this one down.
        rustix::fs::sync();
        let began = Instant::now();
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("bench").args(block.arguments.split(' ')).env("EYRIE_BIN", &binary).stderr(Stdio::inherit());
        let output = command.env(COMMENTS_VARIABLE, "1").output()?;
        ensure!(output.status.success(), "the benchmark failed. Next: fix the cause, then add --resume to continue");
        eprintln!("`cargo xtask bench {}` took {} s", block.arguments, began.elapsed().as_secs());

        // Its text may have been edited meanwhile.
        let mut page = read()?;
        let results = find_blocks(&page)?.swap_remove(number).results;
        let output = to_markdown(&String::from_utf8(output.stdout)?);
        page.replace_range(results, &format!("\n{heading}\n\n{output}\n\n{RUN}{run}{RUN_CLOSE}\n"));
        fs::write(&path, page).with_context(|| format!("write {PAGE}"))?;
    }

    fs::write(shell::root().join(CHART), draw_chart(&read()?)?).with_context(|| format!("write {CHART}"))?;
    println!("written to {PAGE} and {CHART}");
    Ok(())
}

/// Each verdict gets the title of the heading above its block. Fails unless all blocks are of one build and machine.
fn draw_chart(page: &str) -> Result<String> {
    let mut first_run: Option<&str> = None;
    let mut entries = Vec::new();
    for Block { arguments, results } in find_blocks(page)? {
        let heading = page[..results.start].lines().rfind(|line| line.starts_with('#'));
        let title = heading.unwrap_or_default().trim_start_matches(['#', ' ']);
        let results = &page[results];

        let run = find_run(results).with_context(|| format!("{PAGE} has no results of `{arguments}`"))?;
        let first = *first_run.get_or_insert(run);
        ensure!(run == first, "{PAGE} mixes two runs: `{arguments}` is of {run}, and the first block of {first}");

        for line in results.lines() {
            entries.extend(Verdict::from_comment(line)?.map(|verdict| (title, verdict)));
        }
    }
    Ok(chart::draw(first_run.unwrap_or_default(), &entries))
}

/// The build and the machine of a block's results.
fn find_run(results: &str) -> Option<&str> {
    results.lines().find_map(|line| line.strip_prefix(RUN)?.strip_suffix(RUN_CLOSE))
}

/// Version and commit, from the output of `eyrie --version`.
fn describe_build(output: &str) -> Result<String> {
    let value = |name: &str| output.lines().find_map(|line| line.strip_prefix(name)).context("eyrie prints no version");
    Ok(format!("Eyrie {} ({})", value("Eyrie Version: ")?, value("Git SHA: ")?))
}

fn find_blocks(page: &str) -> Result<Vec<Block>> {
    let read_block = |(at, _): (usize, &str)| {
        let (arguments, rest) = page[at + BEGIN.len()..].split_once(BEGIN_CLOSE).context("a comment is not closed")?;
        let len = rest.find(END).filter(|len| !rest[..*len].contains(BEGIN));
        let len = len.with_context(|| format!("{PAGE} has no {END} after `{arguments}`"))?;
        let start = page.len() - rest.len();
        Ok(Block { arguments: arguments.to_owned(), results: start..start + len })
    };
    page.match_indices(BEGIN).map(read_block).collect()
}

/// Output with a table is Markdown already. Other output keeps its alignment.
fn to_markdown(output: &str) -> String {
    let output = output.trim_matches('\n');
    if output.lines().any(|line| line.starts_with('|')) { output.to_owned() } else { format!("```text\n{output}\n```") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::verdict::Limit;

    #[test]
    fn a_block_is_the_text_between_its_comments() {
        let page = format!("text\n{BEGIN}rows --rounds 3 -->\nfigures\n{END}\n{BEGIN}open -->\n{END}\n");
        let blocks = find_blocks(&page).unwrap();
        let texts: Vec<_> = blocks.iter().map(|block| (&*block.arguments, &page[block.results.clone()])).collect();
        assert_eq!(texts, [("rows --rounds 3", "figures\n"), ("open", "")]);

        assert!(find_blocks(&page.replacen(END, "", 1)).is_err(), "the next block would be overwritten");
    }

    #[test]
    fn the_chart_is_drawn_only_from_blocks_of_one_run() {
        let verdict = Verdict::relative("time", "cp", 2.0, Limit::AtMost(1.3)).to_comment();
        let block = |run: &str| format!("## Copies\n{BEGIN}logical -->\n{verdict}\n{RUN}{run}{RUN_CLOSE}\n{END}\n");

        let svg = draw_chart(&block("build a").repeat(2)).unwrap();
        assert!(svg.contains(">build a<") && svg.contains(">Copies vs. cp<"), "{svg}");
        assert_eq!(svg.matches(">MISSED<").count(), 2, "{svg}");

        assert!(draw_chart(&[block("build a"), block("build b")].concat()).is_err());
        assert!(draw_chart(&format!("{BEGIN}open -->\n{END}\n")).is_err(), "a block has no results");
    }

    #[test]
    fn all_blocks_are_of_one_build_and_one_machine() {
        let page = fs::read_to_string(shell::root().join(PAGE)).unwrap();
        let run = find_run(&page).expect("the page has results");
        let (build, _machine) = run.split_once(" on ").unwrap();

        for Block { arguments, results } in find_blocks(&page).unwrap() {
            let results = page[results].trim_start();
            assert!(results.starts_with(&format!("`cargo xtask bench {arguments}`, with {build}:")), "{arguments}");
            assert_eq!(find_run(results), Some(run), "{arguments}");
        }
    }

    #[test]
    fn the_chart_shows_the_results_of_the_page() {
        let drawn = draw_chart(&fs::read_to_string(shell::root().join(PAGE)).unwrap()).unwrap();
        let path = shell::root().join(CHART);
        if std::env::var_os("EYRIE_BLESS").is_some() {
            fs::write(&path, &drawn).unwrap();
        }
        assert_eq!(fs::read_to_string(path).unwrap(), drawn, "run this test with EYRIE_BLESS=1 to redraw {CHART}");
    }
}
