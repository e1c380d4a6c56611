// Timeline: the chart, the events of its period, and the chosen moment.

import { undoColumn } from "../actions.js";
import * as address from "../address.js";
import * as api from "../api.js";
import * as chart from "../chart.js";
import { h } from "../dom.js";
import { DAY, HOUR, MINUTE, SECOND, count, duration, now, plain, time } from "../format.js";
import {
  button,
  card,
  choice,
  eventTable,
  field,
  filters,
  link,
  note,
  pager,
  region,
  reveal,
  row,
  table,
  timeColumn,
} from "../widgets.js";
import { point } from "./point.js";

const SPANS = { Year: 365 * DAY, Month: 30 * DAY, Week: 7 * DAY, Day: DAY, Hour: HOUR, Minute: MINUTE };
const KINDS = [
  "dropped",
  "created",
  "altered",
  "database",
  "collection",
  "partition",
  "index",
  "alias",
  "rows",
  "user",
  "role",
  "grant",
  "gap",
  "restore",
];
const HELP =
  "Click to choose a point in time, drag to move, scroll to zoom. Keyboard: ← → events, Shift+← → move, + − zoom, Home, End, Esc.";

/** @param {Api["Overview"]} overview @returns {Page} */
export function open(overview) {
  // Long because its inner functions share the state of the page.
  const [gaps, list, details] = [region(), region(), region()];
  const isAdmin = overview.role === "admin";
  const view = new View(chart.recent(overview), (key) => pressed(key));
  const form = filters([
    field("Find", "find", "a name"),
    choice("Kind", "kind", { "": "all", ...Object.fromEntries(KINDS.map((kind) => [kind, kind])) }),
    field("Point in time", "at", "revision, 2h ago"),
  ]);
  const news = h("button", { hidden: true, click: () => showEvents(++reloads) });
  /** @type {Api["Events"] | undefined} */
  let listed;
  let reloads = 0;

  /** The period in the address; without one, the chart follows the present, and the list has all events. */
  function pinned() {
    const [from_ms, to_ms] = [Number(address.params().from), Number(address.params().to)];
    return from_ms >= 0 && from_ms < to_ms && to_ms < 1e14 ? { from_ms, to_ms } : undefined;
  }

  function showChart() {
    const { find, kind } = address.params();
    const { from_ms, to_ms } = view.show(pinned() ?? chart.recent(overview));
    // three times the period, so that dragging shows something at once
    const wanted = { from_ms: 2 * from_ms - to_ms, to_ms: 2 * to_ms - from_ms, find, kind };
    gaps.show([wanted, overview.now_ms], async (signal) => {
      view.data = await api.get("/timeline", wanted, signal);
      view.draw();
      return rangeList(view.data, { from_ms, to_ms });
    });
  }

  /** @param {number} version */
  function showEvents(version) {
    const { find, kind, offset } = address.params();
    list.show([location.hash, version], async (signal) => {
      listed = await api.get("/events", { ...pinned(), find, kind, offset }, signal);
      news.hidden = true;
      return [
        eventTable(
          "Events",
          listed,
          "No Milvus event matches. The Keys page shows the changes of other keys.",
          isAdmin ? [undoColumn] : [],
        ),
        pager(listed.more),
      ];
    });
  }

  /** @param {string} key */
  function pressed(key) {
    const { at, timeline } = address.params();
    const moments = listed?.events.map(address.before) ?? [];
    const isChosen = (/** @type {Params} */ one) => String(one.at) === at && String(one.timeline) === timeline;
    const place = {
      ArrowLeft: moments.findLastIndex(isChosen) + 1,
      ArrowRight: moments.findIndex(isChosen) - 1,
      Home: moments.length - 1,
      End: 0,
    }[key];
    if (key === "Escape") address.change({ at: null, timeline: null, collection: null, from: null, to: null });
    else if (place !== undefined && moments[place]) address.change(moments[place]);
    return key === "Escape" || place !== undefined;
  }

  return {
    content: [
      h("div", { class: "card" }, toolbar(view), view.element, chart.legend(), note(HELP), gaps.element),
      h("div", { class: "columns" }, card("Events", form.element, news, list.element), details.element),
    ],
    update() {
      const { at, timeline, collection } = address.params();
      form.update();
      showChart();
      showEvents(reloads);
      details.show([at, timeline, collection], async (signal) => {
        view.chosen = Date.parse(at?.includes("T") ? at : "") || undefined;
        if (!at)
          return card(
            "No point in time is chosen",
            note("Choose an event to see the point in time just before it, or click in the chart."),
          );
        const found = await api.get("/point", { at, timeline, collection }, signal);
        view.chosen ??= found.content?.at_ms;
        view.draw();
        if (document.activeElement !== view.element) setTimeout(() => reveal(details.element));
        return point(found, isAdmin);
      });
    },
    live(latest) {
      const added = latest.events_added - (listed?.added ?? latest.events_added);
      if (listed && ((!listed.complete && !listed.problem) || (added && !listed.events.length))) showEvents(++reloads);
      [news.hidden, news.textContent] = [added <= 0, `Show ${count(added, "new event")}`];
      // again when the present has moved by some pixels
      const isDue =
        latest.now_ms - overview.now_ms > Math.max(4 * SECOND, view.span / 300) ||
        latest.events_added !== overview.events_added;
      if (isDue && !view.isMoving) {
        overview = latest;
        if (!pinned() || view.period.to_ms > latest.now_ms - MINUTE) showChart();
      }
    },
  };
}

/** The chart. It moves at once, and changes the address when it has come to rest. */
class View {
  /** @type {Api["Timeline"] | undefined} */
  data;
  /** @type {number | undefined} */
  chosen;
  isMoving = false;
  #frame = 0;
  #rest = 0;
  /** @type {{ x: number, from_ms: number, isDrag: boolean } | undefined} */
  #press;

  /** @param {Period} period @param {(key: string) => boolean} pressed Handles other keys; returns whether it did. */
  constructor(period, pressed) {
    this.period = period;
    this.element = h("div", { class: "chart", tabindex: 0, role: "application", "aria-label": "Timeline. " + HELP });
    this.element.addEventListener("wheel", (event) => {
      event.preventDefault();
      if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) this.pan(event.deltaX / this.element.clientWidth);
      else this.zoom(Math.exp(event.deltaY / 300), this.#timeAt(event));
    });
    this.element.addEventListener("keydown", (event) => {
      if (event.ctrlKey || event.metaKey || event.altKey) return;
      const [factor, share] = [
        { "+": 0.5, "=": 0.5, "-": 2 }[event.key],
        event.shiftKey && { ArrowLeft: -0.25, ArrowRight: 0.25 }[event.key],
      ];
      if (factor) this.zoom(factor);
      if (share) this.pan(share);
      if (factor || share || pressed(event.key)) event.preventDefault();
    });
    for (const type of /** @type {const} */ (["pointerdown", "pointermove", "pointerup", "pointercancel"])) {
      this.element.addEventListener(type, (event) => this.#pointed(event));
    }
    new ResizeObserver(() => this.draw()).observe(this.element);
  }

  get span() {
    return this.period.to_ms - this.period.from_ms;
  }

  /** @param {Period} period */
  show(period) {
    if (!this.isMoving) this.period = period;
    this.draw();
    return period;
  }

  draw() {
    this.#frame ||= requestAnimationFrame(() => {
      this.#frame = 0;
      this.element.replaceChildren(chart.timeline(this.data, this.period, this.element.clientWidth, this.chosen));
    });
  }

  /** @param {number} share */
  pan(share) {
    this.move(this.period.from_ms + share * this.span, this.span);
  }

  /** @param {number} factor */
  zoom(factor, around = this.chosen ?? this.period.from_ms + this.span / 2) {
    const span = Math.min(3650 * DAY, Math.max(5 * SECOND, this.span * factor));
    this.move(around - ((around - this.period.from_ms) * span) / this.span, span);
  }

  /** @param {number} first @param {number} span */
  move(first, span) {
    const from = Math.round(Math.max(0, Math.min(first, now() - span / 2)));
    [this.period, this.isMoving] = [{ from_ms: from, to_ms: Math.round(from + span) }, true];
    this.draw();
    clearTimeout(this.#rest);
    this.#rest = setTimeout(() => {
      this.isMoving = false;
      if (this.element.isConnected) location.replace(address.changed({ from, to: this.period.to_ms, offset: null }));
    }, 150);
  }

  /** @param {PointerEvent} event */
  #pointed(event) {
    const press = this.#press;
    if (event.type === "pointerdown" && event.button === 0) {
      this.#press = { x: event.clientX, from_ms: this.period.from_ms, isDrag: false };
      this.element.setPointerCapture(event.pointerId);
    } else if (event.type !== "pointermove") {
      this.#press = undefined;
      if (event.type === "pointerup" && press && !press.isDrag) this.#choose(this.#timeAt(event));
    } else if (press && (press.isDrag ||= Math.abs(event.clientX - press.x) > 4)) {
      this.move(press.from_ms + ((press.x - event.clientX) / this.element.clientWidth) * this.span, this.span);
    }
  }

  /** Where only full snapshots are left, the one before. @param {number} at */
  #choose(at) {
    const range = this.data?.ranges.find((range) => range.from_ms <= at && at <= range.to_ms);
    const isNewest = !range && at > (this.data?.ranges.at(-1)?.to_ms ?? Infinity);
    if (range?.state === "expired")
      address.change({ at: range.revisions[0], timeline: range.timeline, collection: null });
    else address.change({ at: isNewest ? "latest" : new Date(at).toISOString(), timeline: null, collection: null });
  }

  /** @param {MouseEvent} event */
  #timeAt(event) {
    const { left, width } = this.element.getBoundingClientRect();
    return this.period.from_ms + ((event.clientX - left) / width) * this.span;
  }
}

/** @param {View} view */
function toolbar(view) {
  const first = (/** @type {number} */ span) => Math.min(now() - 0.98 * span, (view.chosen ?? Infinity) - span / 2);
  return row(
    Object.entries(SPANS).map(([name, span]) => button(name, () => view.move(first(span), span))),
    button("←", () => view.pan(-0.5), "Earlier"),
    button("→", () => view.pan(0.5), "Later"),
    button("−", () => view.zoom(2), "Zoom out"),
    button("+", () => view.zoom(0.5), "Zoom in"),
    button("Now", () => address.change({ from: null, to: null, offset: null })),
  );
}

/** What the chart shows, as text. @param {Api["Timeline"]} data @param {Period} period */
function rangeList(data, { from_ms, to_ms }) {
  const ranges = data.ranges.filter((range) => range.to_ms >= from_ms && range.from_ms <= to_ms).reverse();
  const gaps = ranges.filter((range) => range.state === "gap").length;
  const fulls = data.fulls
    .filter((mark) => mark.at_ms >= from_ms && mark.at_ms <= to_ms)
    .reduce((sum, mark) => sum + mark.count, 0);
  const ends = (/** @type {Api["Range"]} */ { revisions, timeline }) =>
    revisions.map((at) => at !== null && [link(address.changed({ at, timeline, collection: null }), String(at)), " "]);
  return h(
    "details",
    {},
    h("summary", {}, `${time(from_ms)} to ${time(to_ms)}: ${count(gaps, "gap")}, ${count(fulls, "full snapshot")}`),
    table(
      "Ranges",
      ranges,
      [
        timeColumn((range) => range.from_ms),
        { title: "Length", kind: "short", value: (range) => duration(range.to_ms - range.from_ms) },
        {
          title: "State",
          value: (range) => chart.STATES[range.state] + (range.cause ? `: ${plain(range.cause)}` : ""),
        },
        { title: "Start and end revision", value: (range) => range.revisions.join(" "), show: ends },
      ],
      "Nothing in this period can be restored.",
    ),
  );
}
