// The charts of the overview: RPO, stored size and growth over time.

import * as address from "../address.js";
import * as chart from "../chart.js";
import { fill, h } from "../dom.js";
import { bytes, duration } from "../format.js";
import { link, note, problem, row, table, timeColumn } from "../widgets.js";

const PERIODS = { hour: "Hour", day: "Day", month: "Month", year: "Year" };
const INTERVALS = { hour: "minute", day: "10 minutes", month: "4 hours", year: "day" };

/** @param {number} value */
const change = (value) => (value < 0 ? "−" : value > 0 ? "+" : "") + bytes(Math.abs(value));

/** @param {Api["Trends"]} data @param {boolean} hasRows */
export function trends(data, hasRows) {
  const { period, intervals, not_saved } = data;
  const known = (/** @type {Figure} */ figure) => intervals.flatMap((one) => one[figure] ?? []);
  const withRows = hasRows || known("rows_rpo_ms").length > 0;
  /** @param {Figure} figure @param {(values: number[]) => string} describe */
  const summary = (figure, describe) => (known(figure).length ? describe(known(figure)) : "unknown");
  const worst = (/** @type {Figure} */ figure) => summary(figure, (values) => duration(Math.max(...values)));

  return [
    row(Object.entries(PERIODS).map(([name, text]) => link(address.changed({ period: name }), text, name === period))),
    h(
      "div",
      { class: "columns" },
      picture(
        `What you would lose (RPO), the worst of each ${INTERVALS[period]}`,
        withRows
          ? `Worst measured: rows (thick line) ${worst("rows_rpo_ms")}, metadata ${worst("metadata_rpo_ms")}`
          : `Worst measured: ${worst("metadata_rpo_ms")}`,
        data,
        withRows ? ["rows_rpo_ms", "metadata_rpo_ms"] : ["metadata_rpo_ms"],
        duration,
      ),
      picture(
        "Stored size",
        `Last measured: ${summary("stored_bytes", (values) => bytes(values[values.length - 1]))}`,
        data,
        ["stored_bytes"],
        bytes,
      ),
      picture(
        `Growth in each ${INTERVALS[period]}`,
        `Total while measured: ${summary("growth_bytes", (values) => change(values.reduce((sum, one) => sum + one)))}`,
        data,
        ["growth_bytes"],
        change,
      ),
    ),
    chart.trendLegend(),
    not_saved &&
      problem({
        error: `this history is not saved, so a restart would lose it: ${not_saved}`,
        next: "make the `state` directory writable",
      }),
    h("details", {}, h("summary", {}, "As a table"), asTable(intervals, withRows)),
  ];
}

/** @param {string} title @param {string} text @param {Api["Trends"]} data @param {Figure[]} figures @param {(value: number) => string} format */
function picture(title, text, data, figures, format) {
  const element = h("div", { class: "trend" });
  const draw = () => fill(element, chart.trend(`${title}. ${text}`, data, figures, format, element.clientWidth));
  new ResizeObserver(draw).observe(element);
  return h("div", { class: "stack" }, h("h3", {}, title), element, note(text));
}

/** @param {Api["Interval"][]} intervals @param {boolean} withRows */
function asTable(intervals, withRows) {
  /** @param {string} title @param {Figure} figure @param {(value: number) => string} format @returns {Column<Api["Interval"]>} */
  const column = (title, figure, format) => ({
    title,
    kind: "number",
    value: (one) => one[figure],
    show: (one) => (one[figure] === null ? "unknown" : format(one[figure])),
  });
  return table(
    "Over time",
    intervals.toReversed(),
    [
      timeColumn((one) => one.from_ms),
      ...(withRows ? [column("RPO of rows", "rows_rpo_ms", duration)] : []),
      column("RPO of metadata", "metadata_rpo_ms", duration),
      column("Stored", "stored_bytes", bytes),
      column("Growth", "growth_bytes", change),
      { title: "Measured", kind: "short", value: (one) => (one.partial ? "partly" : "completely") },
    ],
    "Nothing was measured in this period.",
  );
}
