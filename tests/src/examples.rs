//! Runs the examples of a page as they are printed, and compares their output with the page's samples.
//!
//! An example is a block marked `sh`, and its sample is the next block if that is marked `text`. Each line of a sample must be
//! a line of the output, in the same order. Numbers may differ, and `…` stands for any text.

use std::collections::VecDeque;

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;

use crate::runbook::{Machine, Runbook};

/// How `recover` asks for confirmation.
const QUESTION: &str = "Type yes to run this plan: ";

/// The examples of one page that have not run yet.
pub struct Examples {
    page: String,
    remaining: VecDeque<Example>,
}

struct Example {
    commands: String,
    sample: String,
}

impl Examples {
    /// Reads a page below `docs/`, and replaces each placeholder in its commands with a value.
    pub fn read(page: &str, placeholders: &[(&str, &str)]) -> Result<Examples> {
        let text = Runbook::read_page(page)?;
        let mut examples = Examples { page: page.to_owned(), remaining: VecDeque::new() };
        for (language, lines) in text.list_blocks("")? {
            match (language, examples.remaining.back_mut()) {
                ("sh", _) => {
                    examples.remaining.push_back(Example { commands: lines.to_owned(), sample: String::new() })
                }
                ("text", Some(example)) if example.sample.is_empty() => example.sample.push_str(lines),
                _ => bail!("{page}: this block is neither an example nor its sample:\n{lines}"),
            }
        }

        for (placeholder, value) in placeholders {
            examples.replace(placeholder, value);
        }
        Ok(examples)
    }

    /// Replaces a placeholder in the remaining commands.
    pub fn replace(&mut self, placeholder: &str, value: &str) {
        for example in &mut self.remaining {
            example.commands = example.commands.replace(placeholder, value);
        }
    }

    /// Runs the next example, which must contain `command`, and returns its output.
    pub fn run(&mut self, machine: &Machine, command: &str) -> Result<String> {
        self.take(command)?.run(machine).with_context(|| self.page.clone())
    }

    /// Repeats the next example until it prints its sample, where the page tells the reader to wait.
    pub fn repeat(&mut self, machine: &Machine, command: &str) -> Result<String> {
        let example = self.take(command)?;
        let mut output = String::new();
        machine.poll(&format!("`{command}` prints the sample of {}", self.page), || {
            output = example.run(machine)?;
            Ok(true)
        })?;
        Ok(output)
    }

    /// Fails if the page has an example that has not run.
    pub fn finish(self) -> Result<()> {
        match self.remaining.front() {
            Some(example) => bail!("{}: this example has not run:\n{}", self.page, example.commands),
            None => Ok(()),
        }
    }

    fn take(&mut self, command: &str) -> Result<Example> {
        let example =
            self.remaining.pop_front().with_context(|| format!("{} has no example of {command}", self.page))?;
        ensure!(example.commands.contains(command), "{}: the next example is\n{}", self.page, example.commands);
        Ok(example)
    }
}

impl Example {
    /// Runs the commands on a terminal, at which the user confirms a plan.
    fn run(&self, machine: &Machine) -> Result<String> {
        let commands = format!("set -e\n{}", self.commands).replace('\'', r"'\''");
        let code = if self.sample.contains("Restored IN PART") { 4 } else { 0 };
        let script = format!("echo yes | SHELL=/bin/sh TERM=dumb script -qec '{commands}' /dev/null");
        let printed = machine.run_to_code(&script, code)?;

        // The answer is typed ahead, so its line break does not follow the question.
        let output = printed.replace(QUESTION, "\n").replace(&machine.path("").display().to_string(), "/var/lib/");
        match find_missing_line(&self.sample, &output)? {
            Some(line) => bail!("{}did not print `{line}`, but:\n{output}", self.commands),
            None => Ok(printed.replace('\r', "")),
        }
    }
}

/// The first line of the sample that the output does not have at its place.
pub(crate) fn find_missing_line<'a>(sample: &'a str, output: &str) -> Result<Option<&'a str>> {
    // A number decides whether the next word has a plural.
    let number = Regex::new(r"\d(?:[\d,.]*\d)?(?: ([a-z]+?)s?\b)?")?;
    let spaces = Regex::new(" +")?;
    let normalize = |line: &str| number.replace_all(&spaces.replace_all(line.trim(), " "), "0 $1").into_owned();

    let mut printed = output.split(['\r', '\n']).map(normalize);
    for line in sample.lines().filter(|line| !matches!(line.trim(), "" | "…")) {
        let pattern = Regex::new(&format!("^{}$", regex::escape(&normalize(line)).replace('…', ".*")))?;
        if !printed.any(|printed| pattern.is_match(&printed)) {
            return Ok(Some(line));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::find_missing_line;

    #[test]
    fn a_sample_may_differ_only_in_numbers_and_omissions() {
        let output = "Plan\r\n  1 row of `a` in 0.5 seconds\r\nDone in /var/lib/etcd.\r\n";
        let find = |sample| find_missing_line(sample, output).unwrap();

        assert_eq!(find("…\n1,301 rows  of `a` in 12 seconds\nDone in …."), None);
        assert_eq!(find("Done in ….\nPlan"), Some("Plan"));
        assert_eq!(find("1 row of `a`"), Some("1 row of `a`"));
        assert_eq!(find("1 key of `a` in 2 seconds"), Some("1 key of `a` in 2 seconds"));
    }
}
