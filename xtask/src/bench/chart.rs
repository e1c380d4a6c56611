//! Draws the verdicts of one run as an SVG image: a bar for each comparison with a peer, then all other missed targets.

use super::report::pretty;
use super::verdict::Verdict;

/// Horizontal positions in pixels, from left to right.
const MARGIN: f64 = 16.0;
const AXIS_BEGIN: f64 = 370.0;
const AXIS_END: f64 = 660.0;
const VALUE_END: f64 = 725.0;
const RESULT_BEGIN: f64 = 735.0;
const WIDTH: f64 = 800.0;
const LINE_HEIGHT: f64 = 18.0;
/// The axis ends at 2 to this power, and at its inverse, whatever the ratios are.
const POWER_MAX: f64 = 10.0;

/// The image has its own background, because the theme of a page may differ from that of the browser.
const STYLE: &str = "<style>
text { font: 12px Helvetica, Arial, sans-serif; fill: #1f2328 }
.page { fill: #ffffff } .grid { fill: #d0d7de } .mark { fill: #1f2328 }
.met { fill: #0969da } .missed { fill: #bc4c00; font-weight: bold }
.title { font-weight: bold; font-size: 13px } .axis { text-anchor: middle; font-size: 11px } .value { text-anchor: end }
@media (prefers-color-scheme: dark) {
text, .mark { fill: #e6edf3 } .page { fill: #0d1117 } .grid { fill: #3d444d } .met { fill: #58a6ff } .missed { fill: #f0883e }
}
</style>";

/// A verdict, with the title of its benchmark.
pub(super) type Entry<'a> = (&'a str, Verdict);

/// An image that grows downwards.
struct Chart {
    elements: String,
    /// The baseline of the current line.
    y: f64,
    /// The powers of two at the two ends of the axis.
    lowest: i32,
    highest: i32,
}

/// `run` names the build and the machine.
pub(super) fn draw(run: &str, entries: &[Entry<'_>]) -> String {
    let compared: Vec<&Entry<'_>> = entries.iter().filter(|entry| entry.1.peer.is_some()).collect();
    let powers: Vec<f64> = compared.iter().flat_map(|entry| entry.1.times_better()).map(to_power).collect();
    let lowest = powers.iter().copied().fold(-1.0_f64, f64::min).floor() as i32;
    let highest = powers.iter().copied().fold(1.0_f64, f64::max).ceil() as i32;
    let mut chart = Chart { elements: String::new(), y: 8.0, lowest, highest };

    let met = entries.iter().filter(|entry| entry.1.is_met()).count();
    let missed = entries.len() - met;
    chart.add_line("title", &format!("Times better than the peer. Targets: {met} met, {missed} missed"));
    chart.add_line("", run);
    chart.add_line(
        "",
        "1 means equal, and a bar to the left is worse. The axis is logarithmic. A tick marks the target.",
    );

    for group in compared.chunk_by(|a, b| a.0 == b.0 && a.1.peer == b.1.peer) {
        chart.add_group(group);
    }
    chart.add_other_misses(entries);

    let (elements, height) = (chart.elements, chart.y + MARGIN);
    let size = format!("width=\"{WIDTH}\" height=\"{height}\"");
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" {size} viewBox=\"0 0 {WIDTH} {height}\">\n\
         {STYLE}\n<rect class=\"page\" {size}/>\n{elements}</svg>\n"
    )
}

impl Chart {
    /// Adds the bars of one benchmark and peer, below a title and an axis.
    fn add_group(&mut self, group: &[&Entry<'_>]) {
        let (title, first) = group[0];
        self.y += LINE_HEIGHT;
        self.add_line("title", &format!("{title} vs. {}", first.peer.as_deref().unwrap_or_default()));
        for power in self.lowest..=self.highest {
            let (x, times) = (self.locate(f64::from(power)), 1_u32 << power.unsigned_abs());
            let label = if power < 0 { format!("1/{times}") } else { times.to_string() };
            self.add_text(x, "axis", &label);
            self.add_rectangle("grid", [x - 0.5, x + 0.5], 5.0, LINE_HEIGHT * group.len() as f64);
        }

        for entry in group {
            self.add_bar(&entry.1);
        }
    }

    fn add_bar(&mut self, verdict: &Verdict) {
        let [ratio, target] = verdict.times_better();
        let [equal, end, tick] = [1.0, ratio, target].map(|times| self.locate(to_power(times)));
        let class = if verdict.is_met() { "met" } else { "missed" };

        self.add_line("", &verdict.what);
        self.add_rectangle(class, [equal.min(end), equal.max(end)], -8.0, 8.0);
        self.add_rectangle("mark", [tick - 1.0, tick + 1.0], -11.0, 14.0);
        self.add_text(VALUE_END, "value", &format!("{} ×", pretty(ratio)));
        self.add_text(RESULT_BEGIN, class, verdict.describe_result());
    }

    /// Lists the missed targets that have no bar.
    fn add_other_misses(&mut self, entries: &[Entry<'_>]) {
        let others: Vec<&Entry<'_>> = entries.iter().filter(|entry| entry.1.peer.is_none()).collect();
        let missed: Vec<&Entry<'_>> = others.iter().copied().filter(|entry| !entry.1.is_met()).collect();
        let met = others.len() - missed.len();
        self.y += LINE_HEIGHT;
        self.add_line("title", &format!("Targets without a peer: {met} met, {} missed", missed.len()));

        for (title, verdict) in missed {
            self.add_line("", &format!("{title}: {}", verdict.what));
            let figures = format!("{} (target {})", verdict.describe_value(), verdict.describe_target());
            self.add_text(VALUE_END, "value", &figures);
            self.add_text(RESULT_BEGIN, "missed", verdict.describe_result());
        }
    }

    fn add_line(&mut self, class: &str, text: &str) {
        self.y += LINE_HEIGHT;
        self.add_text(MARGIN, class, text);
    }

    /// Leaves out the backticks of Markdown.
    fn add_text(&mut self, x: f64, class: &str, text: &str) {
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('`', "");
        let y = self.y;
        self.elements += &format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y}\">{text}</text>\n");
    }

    /// `top` counts from the baseline.
    fn add_rectangle(&mut self, class: &str, [left, right]: [f64; 2], top: f64, height: f64) {
        let (y, width) = (self.y + top, right - left);
        self.elements +=
            &format!("<rect class=\"{class}\" x=\"{left:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{height}\"/>\n");
    }

    /// The horizontal position of 2 to this power.
    fn locate(&self, power: f64) -> f64 {
        let share = (power - f64::from(self.lowest)) / f64::from(self.highest - self.lowest);
        AXIS_BEGIN + share * (AXIS_END - AXIS_BEGIN)
    }
}

fn to_power(ratio: f64) -> f64 {
    ratio.log2().clamp(-POWER_MAX, POWER_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::verdict::Limit::AtMost;

    #[test]
    fn half_the_time_is_a_bar_to_the_right_and_twice_the_time_one_to_the_left() {
        let entries = [0.5, 2.0].map(|ratio| ("Store", Verdict::relative("time", "etcd", ratio, AtMost(1.0))));
        let svg = draw("a run", &entries);

        let has_bar = |begin: &str| svg.lines().any(|line| line.starts_with(begin) && line.contains("width=\"145.0\""));
        assert!(has_bar("<rect class=\"met\" x=\"515.0\""), "{svg}");
        assert!(has_bar("<rect class=\"missed\" x=\"370.0\""), "{svg}");
        for text in [">a run<", ">Store vs. etcd<", ">2.00 ×<", ">met<", ">0.500 ×<", ">MISSED<"] {
            assert_eq!(svg.matches(text).count(), 1, "{text} in {svg}");
        }
    }

    #[test]
    fn a_missed_target_without_a_peer_is_listed_with_escaped_text() {
        let memory = Verdict::absolute("<memory> & more", 500.0, "MB", AtMost(400.0));
        let time = Verdict::absolute("duration", 1.0, "s", AtMost(2.0));
        let svg = draw("a run", &[("Undo", memory), ("Undo", time)]);

        assert!(svg.contains(">Undo: &lt;memory&gt; &amp; more<"), "{svg}");
        assert!(svg.contains(">500 MB (target ≤ 400 MB)<"), "{svg}");
        assert!(svg.contains("1 met, 1 missed") && !svg.contains("duration"), "{svg}");
    }
}
