//! Computes medians, ratios and met targets, and formats the result table.

use std::collections::HashMap;
use std::fmt::Write as _;

use super::sides::{OTHER_BUILD, Side};
use super::verdict::{Limit, Verdict};

/// The target of a figure.
#[derive(Clone, Copy)]
enum Target {
    /// Minimum ratio of Eyrie's figure to upstream's.
    RatioAtLeast(f64),
    /// Maximum ratio of Eyrie's figure to upstream's.
    RatioAtMost(f64),
    /// Maximum of Eyrie's own figure.
    OwnAtMost(f64),
    /// No target; printed for context.
    None,
}

/// A row of the table.
struct Figure {
    id: &'static str,
    what: &'static str,
    unit: &'static str,
    target: Target,
}

const fn figure(id: &'static str, what: &'static str, unit: &'static str, target: Target) -> Figure {
    Figure { id, what, unit, target }
}

use Target::{None as Shown, OwnAtMost, RatioAtLeast, RatioAtMost};

const FIGURES: &[Figure] = &[
    figure("put.rate", "put: throughput", "/s", RatioAtLeast(3.0)),
    figure("put.cpu", "put: CPU per 100,000 requests", "s", RatioAtMost(1.0 / 3.0)),
    figure("put.p50", "put: p50 at full speed", "ms", Shown),
    figure("put.p99", "put: p99 at full speed", "ms", Shown),
    figure("put.client", "put: load generator's CPU per request", "µs", Shown),
    figure("latency.offered", "put at equal load: offered", "/s", Shown),
    figure("latency.rate", "put at equal load: completed", "/s", Shown),
    figure("latency.p50", "put at equal load: p50", "ms", Shown),
    figure("latency.p99", "put at equal load: p99", "ms", RatioAtMost(0.5)),
    figure("latency.max", "put at equal load: maximum", "ms", Shown),
    figure("latency.failed", "put at equal load: rejected requests", "", OwnAtMost(0.0)),
    figure("latency.cpu", "put at equal load: CPU per 100,000 requests", "s", Shown),
    figure("single.sync.floor", "one write and sync, without a store: p50", "ms", Shown),
    figure("single.put.p50", "one writer: p50", "ms", RatioAtMost(0.7)),
    figure("single.put.p50.floor", "… lower bound", "ms", Shown),
    figure("single.put.extra", "one writer: p50 minus one write and sync", "ms", OwnAtMost(0.12)),
    figure("single.put.p99", "one writer: p99", "ms", Shown),
    figure("single.100.p50", "100 puts a second: p50", "ms", RatioAtMost(0.7)),
    figure("single.100.p50.floor", "… lower bound", "ms", Shown),
    figure("single.100.p99", "100 puts a second: p99", "ms", RatioAtMost(0.7)),
    figure("single.100.p99.floor", "… lower bound", "ms", Shown),
    figure("single.100.failed", "100 puts a second: rejected requests", "", OwnAtMost(0.0)),
    figure("single.1000.p50", "1,000 puts a second: p50", "ms", RatioAtMost(0.7)),
    figure("single.1000.p50.floor", "… lower bound", "ms", Shown),
    figure("single.1000.p99", "1,000 puts a second: p99", "ms", RatioAtMost(0.7)),
    figure("single.1000.p99.floor", "… lower bound", "ms", Shown),
    figure("single.1000.failed", "1,000 puts a second: rejected requests", "", OwnAtMost(0.0)),
    figure("single.range.p50", "one linearizable reader: p50", "ms", RatioAtMost(0.35)),
    figure("single.range.p50.floor", "… lower bound", "ms", Shown),
    figure("single.cluster.p50", "three members, one writer: p50", "ms", RatioAtMost(0.7)),
    figure("single.cluster.p50.floor", "… lower bound", "ms", Shown),
    figure("single.cluster.p99", "three members, one writer: p99", "ms", Shown),
    figure("range.linearizable.rate", "linearizable range of one key: throughput", "/s", RatioAtLeast(2.5)),
    figure("range.linearizable.cpu", "linearizable range: CPU per 100,000 requests", "s", RatioAtMost(0.4)),
    figure("range.linearizable.p50", "linearizable range: p50", "ms", Shown),
    figure("range.linearizable.p99", "linearizable range: p99", "ms", Shown),
    figure("range.linearizable.client", "linearizable range: load generator's CPU per request", "µs", Shown),
    figure("range.serializable.rate", "serializable range of one key: throughput", "/s", RatioAtLeast(2.5)),
    figure("range.serializable.cpu", "serializable range: CPU per 100,000 requests", "s", RatioAtMost(0.4)),
    figure("range.serializable.p50", "serializable range: p50", "ms", Shown),
    figure("range.serializable.p99", "serializable range: p99", "ms", Shown),
    figure("range.serializable.client", "serializable range: load generator's CPU per request", "µs", Shown),
    figure("list.rate", "list of 100 keys, small store: throughput", "/s", RatioAtLeast(3.0)),
    figure("list.cpu", "… CPU per 100,000 requests", "s", Shown),
    figure("list.p50", "… p50", "ms", Shown),
    figure("list.p99", "… p99", "ms", Shown),
    figure("list.client", "… load generator's CPU per request", "µs", Shown),
    figure("page.rate", "page of 100 keys among 10,000: throughput", "/s", RatioAtLeast(4.0)),
    figure("page.cpu", "… CPU per 100,000 requests", "s", Shown),
    figure("page.p50", "… p50", "ms", Shown),
    figure("page.p99", "… p99", "ms", Shown),
    figure("page.client", "… load generator's CPU per request", "µs", Shown),
    figure("range.page.small", "page of 100 keys among 5,000, one reader: p50", "ms", Shown),
    figure("range.page.large", "page of 100 keys among 500,000, one reader: p50", "ms", Shown),
    figure("range.page.ratio", "slowdown of a page in a prefix with 100 times the keys", "×", OwnAtMost(2.0)),
    figure("range.list.rate", "list of 100 keys, large store: throughput", "/s", RatioAtLeast(3.0)),
    figure("range.list.cpu", "… CPU per 100,000 requests", "s", Shown),
    figure("range.list.p50", "… p50", "ms", Shown),
    figure("range.list.p99", "… p99", "ms", Shown),
    figure("range.list.client", "… load generator's CPU per request", "µs", Shown),
    figure("memory.loaded", "anonymous memory after the puts", "MiB", RatioAtMost(1.0 / 3.0)),
    figure("memory.restarted", "anonymous memory after a restart", "MiB", RatioAtMost(1.0 / 3.0)),
    figure("start.time", "restart: time until the first linearizable read", "s", RatioAtMost(0.2)),
    figure("snapshot.save", "snapshot save: time", "s", RatioAtMost(0.4)),
    figure("snapshot.restore", "snapshot restore: time", "s", RatioAtMost(0.2)),
    figure("watch.rate", "1,000 watchers on one prefix: events a second", "/s", RatioAtLeast(3.0)),
    figure("watch.cpu", "watchers: CPU per event", "µs", Shown),
    figure("watch.client", "watchers: load generator's CPU per event", "µs", Shown),
    figure("cluster.put.rate", "three members, put: throughput", "/s", RatioAtLeast(2.5)),
    figure("cluster.put.cpu", "three members, put: CPU per 100,000 requests", "s", RatioAtMost(0.4)),
    figure("cluster.put.p50", "three members, put: p50 at full speed", "ms", Shown),
    figure("cluster.put.p99", "three members, put: p99 at full speed", "ms", Shown),
    figure("cluster.put.client", "three members, put: load generator's CPU per request", "µs", Shown),
    figure("cluster.txn.rate", "three members, transaction: throughput", "/s", RatioAtLeast(3.0)),
    figure("cluster.txn.cpu", "… CPU of all members per 100,000 requests", "s", Shown),
    figure("cluster.txn.p50", "… p50", "ms", Shown),
    figure("cluster.txn.p99", "… p99", "ms", Shown),
    figure("cluster.txn.client", "… load generator's CPU per request", "µs", Shown),
    figure("cluster.latency.offered", "three members, put at equal load: offered", "/s", Shown),
    figure("cluster.latency.rate", "three members, put at equal load: completed", "/s", Shown),
    figure("cluster.latency.p50", "three members, put at equal load: p50", "ms", Shown),
    figure("cluster.latency.p99", "three members, put at equal load: p99", "ms", RatioAtMost(0.5)),
    figure("cluster.latency.max", "three members, put at equal load: maximum", "ms", Shown),
    figure("cluster.latency.failed", "three members, put at equal load: rejected requests", "", OwnAtMost(0.0)),
    figure("cluster.range.rate", "linearizable range through a follower: throughput", "/s", RatioAtLeast(2.5)),
    figure("cluster.range.cpu", "… CPU of all members per 100,000 requests", "s", Shown),
    figure("cluster.range.p50", "… p50", "ms", Shown),
    figure("cluster.range.p99", "… p99", "ms", Shown),
    figure("cluster.range.client", "… load generator's CPU per request", "µs", Shown),
    figure("housekeeping.idle.p99", "put p99 without maintenance", "ms", Shown),
    figure("housekeeping.snapshot.p99", "put p99 during a snapshot", "ms", Shown),
    figure("housekeeping.snapshot.ratio", "slowdown of put p99 during a snapshot", "×", OwnAtMost(3.0)),
    figure("housekeeping.snapshot.time", "duration of a snapshot", "s", Shown),
    figure("housekeeping.defragment.p99", "put p99 during a defragmentation", "ms", Shown),
    figure("housekeeping.defragment.ratio", "slowdown of put p99 during a defragmentation", "×", OwnAtMost(3.0)),
    figure("housekeeping.defragment.time", "duration of a defragmentation", "s", Shown),
    figure("housekeeping.compact.p99", "put p99 during a compaction", "ms", Shown),
    figure("housekeeping.compact.ratio", "slowdown of put p99 during a compaction", "×", OwnAtMost(3.0)),
    figure("housekeeping.compact.time", "duration of a compaction", "s", Shown),
    figure("housekeeping.failed", "rejected puts during maintenance", "", OwnAtMost(0.0)),
];

/// Allowed difference to another build of Eyrie.
const NOISE: f64 = 0.03;

impl Figure {
    /// Whether the row only helps to assess a run, so that the manual leaves it out.
    fn is_detail(&self) -> bool {
        let ends = [".client", ".offered", ".rate", ".max", ".p50"];
        matches!(self.target, Shown) && ends.iter().any(|end| self.id.ends_with(end))
    }

    /// The target beside another build of Eyrie: not worse. The load generator is the same for both.
    fn beside_build(&self) -> Target {
        match self.target {
            // These are computed from rows that have a target.
            _ if [".extra", ".ratio"].iter().any(|end| self.id.ends_with(end)) => Shown,
            OwnAtMost(most) => OwnAtMost(most),
            _ if [".client", ".offered", ".floor"].iter().any(|end| self.id.ends_with(end)) => Shown,
            _ if self.unit == "/s" => RatioAtLeast(1.0 - NOISE),
            _ => RatioAtMost(1.0 + NOISE),
        }
    }
}

/// The figures of all rounds.
pub(crate) struct Results {
    /// Name of the side that Eyrie is compared with.
    other: &'static str,
    figures: HashMap<(&'static str, &'static str), Vec<f64>>,
}

impl Results {
    /// No figures yet, of Eyrie and this side.
    pub(crate) fn beside(other: &Side) -> Self {
        Self { other: other.name, figures: HashMap::new() }
    }

    /// The target of a row beside this side.
    fn target(&self, figure: &Figure) -> Target {
        if self.other == OTHER_BUILD { figure.beside_build() } else { figure.target }
    }

    /// Adds a figure of one round.
    ///
    /// # Panics
    /// If the table has no such row.
    pub(crate) fn add(&mut self, side: &Side, id: &str, value: f64) {
        let known = FIGURES.iter().find(|figure| figure.id == id);
        let known = known.unwrap_or_else(|| panic!("no line in the table for {id}"));
        self.figures.entry((known.id, side.name)).or_default().push(value);
        eprintln!("    {:9} {:58} {:>12} {}", side.name, known.what, pretty(value), known.unit);
    }

    /// Adds the figures of further rounds.
    pub(crate) fn append(&mut self, more: Self) {
        for (row, values) in more.figures {
            self.figures.entry(row).or_default().extend(values);
        }
    }

    /// Formats the table as Markdown.
    pub(crate) fn table(&self, with_details: bool) -> String {
        let ratio = format!("Eyrie ÷ {}", self.other);
        let mut rows = vec![["", self.other, "Eyrie", ratio.as_str(), "target", "result"].map(str::to_string)];
        let figures = FIGURES.iter().filter(|figure| with_details || !figure.is_detail());
        rows.extend(figures.filter_map(|figure| self.row(figure)));
        let widths: Vec<usize> =
            (0..6).map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0)).collect();
        let mut table = String::new();
        for (number, row) in rows.iter().enumerate() {
            for (cell, width) in row.iter().zip(&widths) {
                let _ = write!(table, "| {cell:width$} ");
            }
            table.push_str("|\n");
            if number == 0 {
                let line: String = widths.iter().map(|width| format!("|{}", "-".repeat(width + 2))).collect();
                let _ = writeln!(table, "{line}|");
            }
        }
        table
    }

    /// Returns how many targets have figures and how many of those were missed.
    pub(crate) fn missed(&self) -> (usize, usize) {
        let verdicts = self.verdicts(self.other);
        (verdicts.len(), verdicts.iter().filter(|verdict| !verdict.is_met()).count())
    }

    /// The figures that have a target. `peer` names the other side.
    pub(crate) fn verdicts(&self, peer: &str) -> Vec<Verdict> {
        FIGURES.iter().filter_map(|figure| self.verdict(figure, peer)).collect()
    }

    fn row(&self, figure: &Figure) -> Option<[String; 6]> {
        let (upstream, eyrie) = self.both(figure)?;
        let target = match self.target(figure) {
            RatioAtLeast(ratio) => format!("≥ {}", pretty(ratio)),
            RatioAtMost(ratio) => format!("≤ {}", pretty(ratio)),
            OwnAtMost(value) => format!("Eyrie ≤ {value} {}", figure.unit),
            Shown => String::new(),
        };
        let result = self.verdict(figure, self.other).map_or("", |verdict| verdict.describe_result());
        let ratios = ratios(eyrie, upstream);
        Some([
            figure.what.to_string(),
            cell(upstream, figure.unit),
            cell(eyrie, figure.unit),
            if ratios.iter().all(|ratio| ratio.is_finite()) { cell(&ratios, "×") } else { "–".to_string() },
            target,
            result.to_string(),
        ])
    }

    fn verdict(&self, figure: &Figure, peer: &str) -> Option<Verdict> {
        let (upstream, eyrie) = self.both(figure)?;
        let ratio = median(&ratios(eyrie, upstream));
        match self.target(figure) {
            RatioAtLeast(least) => Some(Verdict::relative(figure.what, peer, ratio, Limit::AtLeast(least))),
            RatioAtMost(most) => Some(Verdict::relative(figure.what, peer, ratio, Limit::AtMost(most))),
            OwnAtMost(most) => Some(Verdict::absolute(figure.what, median(eyrie), figure.unit, Limit::AtMost(most))),
            Shown => None,
        }
    }

    fn both(&self, figure: &Figure) -> Option<(&[f64], &[f64])> {
        Some((self.figures.get(&(figure.id, self.other))?, self.figures.get(&(figure.id, "eyrie"))?))
    }
}

/// The ratio within each round: the speed of the machine differs between rounds.
fn ratios(own: &[f64], other: &[f64]) -> Vec<f64> {
    own.iter().zip(other).map(|(own, other)| own / other).collect()
}

/// Formats the median and the range.
fn cell(values: &[f64], unit: &str) -> String {
    let low = values.iter().copied().fold(f64::INFINITY, f64::min);
    let high = values.iter().copied().fold(0.0, f64::max);
    let spread = if values.len() > 1 { format!(" ({}–{})", pretty(low), pretty(high)) } else { String::new() };
    format!("{} {unit}{spread}", pretty(median(values)))
}

/// The median. NaN for an empty slice.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    if sorted.is_empty() {
        return f64::NAN;
    }
    if sorted.len().is_multiple_of(2) { (sorted[middle - 1] + sorted[middle]) / 2.0 } else { sorted[middle] }
}

/// Formats with three significant digits.
pub(crate) fn pretty(value: f64) -> String {
    match value.abs() {
        size if size >= 1000.0 => {
            let digits = format!("{value:.0}");
            let mut grouped = String::new();
            for (place, digit) in digits.chars().enumerate() {
                if place > 0 && (digits.len() - place).is_multiple_of(3) {
                    grouped.push(',');
                }
                grouped.push(digit);
            }
            grouped
        }
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 || size == 0.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        let said = [1_234_567.0, 999.6, 12.345, 1.5, 0.0, 0.04321].map(pretty);
        assert_eq!(said, ["1,234,567", "1000", "12.3", "1.50", "0.00", "0.043"]);
    }

    #[test]
    fn a_missed_target_is_reported() {
        let mut results = Results { other: "upstream", figures: HashMap::new() };
        for (side, values) in [("upstream", [10.0, 12.0, 11.0]), ("eyrie", [22.0, 20.0, 90.0])] {
            results.figures.insert(("put.rate", side), values.to_vec());
        }
        results.figures.insert(("start.time", "upstream"), vec![2.0]);
        results.figures.insert(("start.time", "eyrie"), vec![0.2]);
        for side in ["upstream", "eyrie"] {
            results.figures.insert(("put.client", side), vec![1.0]);
        }
        assert!(results.table(true).contains("load generator"));
        let table = results.table(false);
        assert!(!table.contains("load generator"), "{table}");
        let line = |what: &str| table.lines().find(|line| line.contains(what)).unwrap_or_default().to_string();
        assert!(
            line("throughput").contains("MISSED") && line("throughput").contains("| 2.20 × (1.67–8.18) "),
            "{table}"
        );
        assert!(line("restart").contains("met"), "{table}");
        assert_eq!(results.missed(), (2, 1));
    }

    #[test]
    fn another_build_must_not_be_better() {
        let mut results = Results { other: OTHER_BUILD, figures: HashMap::new() };
        for (id, other, own) in [("put.rate", 100.0, 98.0), ("put.cpu", 1.0, 1.02), ("put.client", 1.0, 2.0)] {
            results.figures.insert((id, OTHER_BUILD), vec![other]);
            results.figures.insert((id, "eyrie"), vec![own]);
        }
        assert_eq!(results.missed(), (2, 0));
        results.figures.insert(("put.rate", "eyrie"), vec![96.0]);
        results.figures.insert(("put.cpu", "eyrie"), vec![1.04]);
        assert_eq!(results.missed(), (2, 2));
    }
}
