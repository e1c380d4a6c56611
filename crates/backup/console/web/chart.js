// Draws the timeline, latencies and figures over time as SVG. All marks of one kind are one path, so that redrawing is fast.

import { h, svg } from "./dom.js";
import { DAY, HOUR, MINUTE, SECOND, offset, time } from "./format.js";

export const STATES = {
  recoverable: "any point in time",
  metadata_only: "metadata only",
  gap: "gap",
  expired: "snapshots only",
};

/** The marks: their name, the base line of their lane, and their outline from there. */
const MARKS = /** @type {const} */ ([
  ["fulls", "full snapshot", 100, () => "m-1 0v-12h2v12z"],
  ["restores", "restore", 100, () => "l-6-6 6-6 6 6z"],
  [
    "events",
    "events",
    180,
    (/** @type {number} */ count) => `m-1.5 0h3v-${Math.min(28, 10 + 1.5 * Math.log2(count))}h-3z`,
  ],
  ["drops", "data dropped", 132, () => "l-6-11h12z"],
]);

/** The label above each lane, and its base line. */
const LANES = /** @type {const} */ ([
  ["Periods that can be restored", 32],
  ["Full snapshots and restores", 84],
  ["Data dropped", 117],
  ["Events in Milvus", 149],
]);

const STEPS = [
  ...[1, 5, 15, 30].flatMap((count) => [count * SECOND, count * MINUTE]),
  ...[1, 3, 6, 12].map((count) => count * HOUR),
  ...[1, 2, 7, 14, 30, 61, 122, 365].map((count) => count * DAY),
].sort((one, other) => one - other);

/** @param {Api["Timeline"] | undefined} data @param {Period} period @param {number} width @param {number} [chosen] */
export function timeline(data, period, width, chosen) {
  const [x, height] = [scale(period, width), 184];
  const ranges = Object.keys(STATES).map((state) => {
    const outline = (/** @type {Period} */ { from_ms, to_ms }) =>
      `M${x(from_ms)} ${state === "gap" ? "36v34" : "40v26"}h${Math.max(2, x(to_ms) - x(from_ms))}V${state === "gap" ? 36 : 40}z`;
    return path(state, data?.ranges.filter((range) => range.state === state).map(outline));
  });
  const marks = MARKS.map(([kind, , base, outline]) =>
    path(
      kind,
      data?.[kind].map((mark) => `M${x(mark.at_ms)} ${base}${outline(mark.count)}`),
    ),
  );
  const pattern = (/** @type {string} */ id, /** @type {string} */ d) =>
    svg("pattern", { id, width: 6, height: 6, patternUnits: "userSpaceOnUse" }, svg("path", { d }));
  return svg(
    "svg",
    {
      width: "100%",
      height,
      role: "img",
      "aria-label": `Timeline from ${time(period.from_ms)} to ${time(period.to_ms)}`,
    },
    pattern("striped", "M0 6 6 0"),
    pattern("crossed", "M0 6 6 0M0 0l6 6"),
    axis(period, width, height),
    ranges,
    marks,
    LANES.map(([label, y]) => svg("text", { class: "label", y }, label)),
    chosen !== undefined && path("cursor", [`M${x(chosen)} 18V${height}`]),
  );
}

export function legend() {
  return h(
    "p",
    { class: "row legend muted" },
    Object.entries(STATES).map(([state, name]) => entry(state, name, "M1 1h14v12H1z")),
    MARKS.map(([kind, name, , outline]) => entry(kind, name, "M8 13" + outline(1))),
  );
}

export function trendLegend() {
  return h(
    "p",
    { class: "row legend muted" },
    entry("unknown", "unknown: not measured, or nothing could be restored", "M1 1h14v12H1z"),
    entry("partial", "only partly measured", "M1 9h14v4H1z"),
  );
}

/** @param {string} kind @param {string} name @param {string} outline */
const entry = (kind, name, outline) =>
  h("span", {}, svg("svg", { width: 16, height: 14, "aria-hidden": true }, path(kind, [outline])), name);

/**
 * Figures over time: steps for the RPO, bars for sizes. Where the first figure is unknown, the background is shaded; an unknown
 * figure has no mark.
 * @param {string} label @param {Api["Trends"]} data @param {Figure[]} figures
 * @param {(value: number) => string} format @param {number} width
 */
export function trend(label, data, figures, format, width) {
  const [top, base] = [36, 140];
  const x = scale(data, width);
  const values = figures.flatMap((figure) => data.intervals.flatMap((one) => one[figure] ?? []));
  const [least, most] = [Math.min(0, ...values), Math.max(0, ...values)];
  const y = (/** @type {number} */ value) => Math.round(base - ((base - top) * (value - least)) / (most - least || 1));
  const end = (/** @type {Api["Interval"]} */ one) => one.from_ms + data.interval_ms;
  /** @param {number} from @param {number} to @param {number} upper @param {number} lower */
  const box = (from, to, upper, lower) => `M${x(from)} ${upper}H${Math.max(x(to), x(from) + 1)}V${lower}H${x(from)}z`;

  const marks = figures.map((figure) => {
    const known = data.intervals.filter((one) => one[figure] !== null);
    const outlines = known.map((one, at) => {
      const level = y(Number(one[figure]));
      if (figure.endsWith("_bytes")) return box(one.from_ms, end(one), level, level === y(0) ? level - 1 : y(0));
      const isJoined = at > 0 && end(known[at - 1]) === one.from_ms;
      return `${isJoined ? "L" : "M"}${x(one.from_ms)} ${level}H${x(end(one))}`;
    });
    return path(figure, outlines);
  });

  const known = data.intervals.filter((one) => one[figures[0]] !== null);
  const holes = [data.from_ms, ...known.map(end)].map((from, at) => [from, known[at]?.from_ms ?? data.to_ms]);
  const unknown = holes.filter(([from, to]) => from < to).map(([from, to]) => box(from, to, top, base));
  const partial = known.filter((one) => one.partial).map((one) => box(one.from_ms, end(one), base + 4, base + 8));
  return svg(
    "svg",
    { width: "100%", height: 160, role: "img", "aria-label": label },
    path("unknown", unknown),
    path("partial", partial),
    axis(data, width, base),
    path("grid", [`M0 ${top}H${width}M0 ${y(0)}H${width}`]),
    marks,
    most > least && svg("text", { class: "label", y: top - 5 }, format(most)),
    values.length > 0 && svg("text", { class: "label", y: base + 16 }, format(least)),
  );
}

/** Missing samples are a hole in the line. @param {string} label @param {Api["Sample"][]} samples @param {Period} period */
export function latencies(label, samples, period) {
  const [width, height] = [360, 150];
  const x = scale(period, width - 6);
  const top = Number((1.5 * Math.max(0.01, ...samples.map((sample) => sample.p99_ms))).toPrecision(1));
  const lines = /** @type {const} */ (["p99_ms", "p50_ms"]).map((kind) =>
    path(
      kind,
      samples.map((sample, at) => {
        const isJoined = at > 0 && sample.at_ms - samples[at - 1].at_ms < 50 * SECOND;
        return `${isJoined ? "L" : "M"}${x(sample.at_ms)} ${146 - (110 * sample[kind]) / top}h0`;
      }),
    ),
  );
  return svg(
    "svg",
    { viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": label },
    axis(period, width - 6, 146),
    path("grid", [`M0 36H${width}M0 146H${width}`]),
    svg("text", { y: 32 }, `${top} ms`),
    svg("text", { y: 142 }, "0"),
    lines,
  );
}

/** @param {Period} period @param {number} width @param {number} height */
function axis(period, width, height) {
  const [x, least] = [scale(period, width), ((period.to_ms - period.from_ms) * 84) / Math.max(84, width)];
  const step = STEPS.find((step) => step >= least) ?? least;
  /** @type {Content[]} */
  const ticks = [];
  for (
    let local = Math.ceil((period.from_ms + offset(period.from_ms)) / step) * step;
    local - offset(local) < period.to_ms;
    local += step
  ) {
    const at = local - offset(local);
    const label = local % DAY === 0 || step > DAY ? time(at).slice(0, 10) : time(at).slice(11, step < MINUTE ? 19 : 16);
    ticks.push(
      path("grid", [`M${x(at)} 2V${height}`]),
      x(at) < width - 8 * label.length && svg("text", { x: x(at) + 4, y: 13 }, label),
    );
  }
  return ticks;
}

/** The position of a time; those outside of the period are just outside of the picture. @param {Period} period @param {number} width */
const scale =
  ({ from_ms, to_ms }, width) =>
  (/** @type {number} */ at) =>
    Math.round(Math.min(width + 10, Math.max(-10, ((at - from_ms) / (to_ms - from_ms)) * width)));

/** @param {string} kind @param {string[] | undefined} outlines */
const path = (kind, outlines) => svg("path", { class: kind, d: outlines?.join("") });

/** The last seven days, or less for a young archive. @param {Api["Overview"]} overview @returns {Period} */
export function recent({ now_ms, oldest_ms }) {
  const span = Math.min(7 * DAY, Math.max(MINUTE, 1.05 * (now_ms - (oldest_ms ?? now_ms))));
  return { from_ms: Math.round(now_ms - span), to_ms: Math.round(now_ms + span / 50) };
}
