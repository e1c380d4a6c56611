//! Results that have a target: as a table for the reader, and as comments for `docs/benchmarks.json`.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::report::pretty;

/// A benchmark prints the comments only if this environment variable is set.
pub(crate) const COMMENTS_VARIABLE: &str = "XTASK_BENCH_COMMENTS";
/// Before and after the JSON of a comment.
const BEGIN: &str = "<!-- verdict: ";
const END: &str = " -->";

/// The values that meet a target.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Limit {
    AtLeast(f64),
    AtMost(f64),
}

/// A result and its target.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Verdict {
    /// A label that is clear without the rows around it.
    pub(crate) what: String,
    /// If there is one, the value is Eyrie's figure divided by the peer's.
    pub(crate) peer: Option<String>,
    value: f64,
    unit: String,
    limit: Limit,
}

impl Verdict {
    /// A figure of Eyrie alone.
    pub(crate) fn absolute(what: &str, value: f64, unit: &str, limit: Limit) -> Self {
        Self { what: what.to_owned(), peer: None, value, unit: unit.to_owned(), limit }
    }

    /// Eyrie's figure divided by that of a peer.
    pub(crate) fn relative(what: &str, peer: &str, ratio: f64, limit: Limit) -> Self {
        Self { peer: Some(peer.to_owned()), ..Self::absolute(what, ratio, "×", limit) }
    }

    /// Reads a line of a benchmark's output. Returns `None` if it is not the comment of a verdict.
    ///
    /// # Errors
    /// If the comment is incomplete.
    pub(crate) fn from_comment(line: &str) -> Result<Option<Self>> {
        let Some(rest) = line.strip_prefix(BEGIN) else { return Ok(None) };
        let data = serde_json::from_str(rest.trim_end_matches(END)).with_context(|| format!("parse {line}"))?;
        Self::from_json(&data).map(Some)
    }

    /// # Errors
    /// If a field is missing.
    pub(crate) fn from_json(data: &Value) -> Result<Self> {
        let read = || -> Option<Self> {
            let text = |name: &str| data[name].as_str().map(str::to_owned);
            let limit = match data["at_least"].as_f64() {
                Some(least) => Limit::AtLeast(least),
                None => Limit::AtMost(data["at_most"].as_f64()?),
            };
            let value = data["value"].as_f64()?;
            Some(Self { what: text("what")?, peer: text("peer"), value, unit: text("unit")?, limit })
        };
        read().with_context(|| format!("cannot read this verdict: {data}"))
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut data = json!({"what": self.what, "peer": self.peer, "value": self.value, "unit": self.unit});
        match self.limit {
            Limit::AtLeast(least) => data["at_least"] = json!(least),
            Limit::AtMost(most) => data["at_most"] = json!(most),
        }
        data
    }

    pub(crate) fn to_comment(&self) -> String {
        // No label may end the comment.
        let data = self.to_json().to_string().replace('>', "\\u003e");
        format!("{BEGIN}{data}{END}")
    }

    pub(crate) fn is_met(&self) -> bool {
        match self.limit {
            Limit::AtLeast(least) => self.value >= least,
            Limit::AtMost(most) => self.value <= most,
        }
    }

    /// For a comparison: how many times better than the peer Eyrie is, and how many times the target asks for.
    pub(crate) fn times_better(&self) -> [f64; 2] {
        match self.limit {
            Limit::AtLeast(least) => [self.value, least],
            Limit::AtMost(most) => [self.value.recip(), most.recip()],
        }
    }

    pub(crate) fn describe_value(&self) -> String {
        format!("{} {}", pretty(self.value), self.unit).trim_end().to_owned()
    }

    pub(crate) fn describe_target(&self) -> String {
        let (sign, limit) = match self.limit {
            Limit::AtLeast(least) => ('≥', least),
            Limit::AtMost(most) => ('≤', most),
        };
        format!("{sign} {limit} {}", self.unit).trim_end().to_owned()
    }

    pub(crate) fn describe_result(&self) -> &'static str {
        if self.is_met() { "met" } else { "MISSED" }
    }
}

/// Ends the output of a benchmark with a table of its targets, and their comments.
pub(crate) fn print_table(verdicts: &[Verdict]) {
    if verdicts.is_empty() {
        return;
    }
    println!("\n| | measured | target | result |\n|---|---|---|---|");
    for verdict in verdicts {
        let peer = verdict.peer.as_ref().map(|peer| format!(", relative to {peer}")).unwrap_or_default();
        let value = verdict.describe_value();
        let target = verdict.describe_target();
        println!("| {}{peer} | {value} | {target} | {} |", verdict.what, verdict.describe_result());
    }
    print_comments(verdicts);
}

/// Ends the output of a benchmark whose own table shows its targets.
pub(crate) fn print_comments(verdicts: &[Verdict]) {
    if std::env::var_os(COMMENTS_VARIABLE).is_none() {
        return;
    }
    println!();
    for verdict in verdicts {
        println!("{}", verdict.to_comment());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_is_read_back_from_its_comment() {
        let verdicts = [
            Verdict::relative("\"a\" --> b", "etcd", 0.25, Limit::AtLeast(3.0)),
            Verdict::absolute("memory", 330.5, "MB", Limit::AtMost(400.0)),
        ];
        for verdict in verdicts {
            let comment = verdict.to_comment();
            assert_eq!(comment.matches("-->").count(), 1, "{comment}");
            assert_eq!(Verdict::from_comment(&comment).unwrap(), Some(verdict));
        }

        assert_eq!(Verdict::from_comment("| a row |").unwrap(), None);
        assert!(Verdict::from_comment("<!-- verdict: {} -->").is_err());
    }

    #[test]
    fn less_time_and_more_throughput_are_both_better() {
        let time = Verdict::relative("time", "etcd", 0.25, Limit::AtMost(0.5));
        assert_eq!((time.times_better(), time.is_met()), ([4.0, 2.0], true));

        let throughput = Verdict::relative("throughput", "etcd", 0.25, Limit::AtLeast(0.5));
        assert_eq!((throughput.times_better(), throughput.is_met()), ([0.25, 0.5], false));
    }
}
