//! The list of etcd's tests that fail on Eyrie or do not apply to it. Its first lines describe its format.

use anyhow::{Context, Result, bail};

use super::run::{Outcome, Test};

pub(super) struct Expected {
    entries: Vec<Entry>,
}

struct Entry {
    /// `fails`, `skips` or `omit`.
    kind: String,
    suite: String,
    /// A test or subtest; `*` stands for any text.
    pattern: String,
}

impl Expected {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut entries = Vec::new();
        let mut has_reason = false;
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [] => has_reason = false,
                ["why:", _, ..] => has_reason = true,
                [kind @ ("fails" | "skips" | "omit"), suite, pattern] => {
                    has_reason.then_some(()).with_context(|| format!("no `why:` before `{line}`"))?;
                    entries.push(Entry { kind: kind.into(), suite: suite.into(), pattern: pattern.into() });
                }
                _ => bail!("neither a reason nor an entry: {line}"),
            }
        }
        Ok(Self { entries })
    }

    pub(super) fn leaves_out(&self, test: &Test) -> bool {
        self.of_test(test, "omit").next().is_some()
    }

    /// Describes the entries that name none of a suite's tests.
    pub(super) fn find_unused(&self, suite: &str, tests: &[Test]) -> Vec<String> {
        let is_unused = |entry: &&Entry| entry.suite == suite && !tests.iter().any(|test| entry.names(test));
        self.entries.iter().filter(is_unused).map(|entry| format!("{suite} has no test {}", entry.pattern)).collect()
    }

    /// Describes the failures that are not listed, and the entries of this test that no longer hold.
    pub(super) fn compare(&self, test: &Test, outcome: &Outcome) -> Vec<String> {
        let failed = match outcome {
            Outcome::Failed(names) => names.as_slice(),
            Outcome::Skipped if self.of_test(test, "skips").next().is_none() => {
                return vec![format!("{} {} has skipped itself", test.suite, test.label)];
            }
            Outcome::Passed | Outcome::Skipped => &[],
        };
        let entries: Vec<&Entry> = self.of_test(test, "fails").collect();

        let unlisted = failed.iter().filter(|name| !entries.iter().any(|entry| entry.covers(name)));
        let outdated = entries.iter().filter(|entry| !failed.iter().any(|name| entry.covers(name)));
        let unlisted =
            unlisted.map(|name| format!("{} {} failed", test.suite, name.replacen(&test.name, &test.label, 1)));
        unlisted.chain(outdated.map(|entry| format!("{} {} no longer fails", entry.suite, entry.pattern))).collect()
    }

    fn of_test(&self, test: &Test, kind: &str) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.kind == kind && entry.names(test))
    }
}

impl Entry {
    fn names(&self, test: &Test) -> bool {
        self.suite == test.suite && self.pattern.split('/').next().is_some_and(|top| matches(top, &test.name))
    }

    fn covers(&self, name: &str) -> bool {
        matches(&self.pattern, name) || matches(&format!("{}/*", self.pattern), name)
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    name.strip_prefix(start)
        .is_some_and(|end| (0..=end.len()).any(|at| end.get(at..).is_some_and(|end| matches(rest, end))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_excuses_only_its_own_failure_and_must_still_hold() {
        let expected = Expected::parse("why: Clusters\nfails common TestA/*/two\n").unwrap();
        let test =
            Test { suite: "common", program: "".into(), name: "TestA".into(), label: "TestA".into(), flag: None };
        let compare =
            |names: &[&str]| expected.compare(&test, &Outcome::Failed(names.iter().map(|&n| n.into()).collect()));

        assert!(compare(&["TestA/tls/two"]).is_empty());
        assert_eq!(compare(&["TestA/tls/two", "TestA/tls/one"]), ["common TestA/tls/one failed"]);
        assert_eq!(expected.compare(&test, &Outcome::Passed), ["common TestA/*/two no longer fails"]);
        assert_eq!(expected.compare(&test, &Outcome::Skipped), ["common TestA has skipped itself"]);
        assert!(Expected::parse("fails common TestA").is_err());
    }

    #[test]
    fn every_reason_is_a_heading_of_the_differences() {
        let read = |path: &str| std::fs::read_to_string(crate::shell::root().join(path)).unwrap();
        let list = read("tests/judges/expected.txt");
        let page = read("docs/differences.md");
        Expected::parse(&list).unwrap();
        for reason in list.lines().filter_map(|line| line.strip_prefix("why: ")) {
            assert!(page.lines().any(|line| line == format!("## {reason}")), "no heading `## {reason}`");
        }
    }
}
