// Parts that several pages use.

import * as address from "./address.js";
import * as api from "./api.js";
import { fill, h } from "./dom.js";
import * as format from "./format.js";

const PAGE_LEN = 100;

/** @param {Content[]} content */
export const p = (...content) => h("p", {}, content);
/** @param {Content[]} content */
export const note = (...content) => h("p", { class: "muted" }, content);
/** @param {Content[]} content */
export const row = (...content) => h("div", { class: "row" }, content);
/** @param {Content} title @param {Content[]} content */
export const card = (title, ...content) => h("section", { class: "card" }, h("h2", {}, title), content);
/** @param {string} level @param {string} text */
export const badge = (level, text) => h("span", { class: `badge ${level}` }, text);
/** @param {string} href @param {Content} text */
export const link = (href, text, isChosen = false) => h("a", { href, "aria-current": isChosen }, text);
/** @param {string} text @param {() => unknown} click @param {string} [label] */
export const button = (text, click, label) => h("button", { type: "button", click, "aria-label": label }, text);
/** @param {string} label @param {string} name @param {string} [placeholder] */
export const field = (label, name, placeholder) =>
  h("label", {}, label, h("input", { name, placeholder, autocapitalize: "off", spellcheck: "false" }));
export const momentField = () => field("Point in time", "at", "revision, 2h ago");

/** A message of Eyrie, with its names as code instead of in backticks. Not for keys and values. @param {string} text */
export const prose = (text) => text.split(format.QUOTED).map((part, at) => (at % 2 ? h("code", {}, part) : part));

/** Advice whose commands can be copied. @param {string} text @returns {Content} */
export function advice(text) {
  const parts = text.split(/`(eyrie [^`]* --[^`]*)`[.,]?/);
  return parts.map((part, at) => (at % 2 ? command(part) : part.trim() && p(prose(part.trim()))));
}

/** @param {string} label @param {string} name @param {Record<string, string>} options Texts by value. */
export function choice(label, name, options) {
  const select = h(
    "select",
    { name },
    Object.entries(options).map(([value, text]) => h("option", { value }, text)),
  );
  select.addEventListener("change", () => select.form?.requestSubmit());
  return h("label", {}, label, select);
}

/** Tells users of screen readers. @param {string} text */
export const announce = (text) => document.getElementById("announcement")?.replaceChildren(format.plain(text));

/** @param {Api["Problem"]} problem */
export const problem = ({ error, next }) =>
  h(
    "div",
    { class: "problem", role: "alert" },
    p(prose(error.replace(/^./, (first) => first.toUpperCase()) + ".")),
    note(prose(`Next: ${next}.`)),
  );

/** @param {unknown} error */
export const failure = (error) =>
  problem(
    error instanceof api.Rejected ? error.problem : { error: String(error), next: "check that Eyrie is running" },
  );

/** A part of a page that loads its content, again only when its key changes. */
export function region() {
  const element = h("div", { class: "stack", tabindex: -1 });
  let [shown, running] = ["", new AbortController()];
  /** @param {unknown} key @param {(signal: AbortSignal) => Promise<Content> | Content} load */
  async function show(key, load) {
    if (JSON.stringify([key]) === shown) return;
    running.abort();
    [shown, running] = [JSON.stringify([key]), new AbortController()];
    const { signal } = running;
    element.setAttribute("aria-busy", "true");
    if (!element.hasChildNodes()) fill(element, note("Loading…"));
    const content = await Promise.resolve(signal)
      .then(load)
      .catch((error) => {
        if (!signal.aborted) shown = "";
        return failure(error);
      });
    if (signal.aborted) return;
    fill(element, content);
    element.removeAttribute("aria-busy");
  }
  return { element, show };
}

/** Scrolls to details that appear outside of the window. @param {HTMLElement} element */
export function reveal(element) {
  const { top, bottom } = element.getBoundingClientRect();
  if (top > innerHeight - 80 || bottom < 0) element.scrollIntoView();
}

/**
 * A form whose fields are parameters of the address.
 * @param {HTMLElement[]} fields
 * @param {(values: Record<string, string>) => Params} convert
 */
export function filters(fields, convert = (values) => values) {
  const element = h("form", { class: "row" }, fields, h("button", {}, "Show"));
  const inputs = [...element.querySelectorAll("input"), ...element.querySelectorAll("select")];
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    const values = Object.fromEntries(inputs.map((input) => [input.name, input.value]));
    // a timeline belongs to the revision that it came with
    const timeline = "at" in values && values.at !== address.params().at ? { timeline: null } : {};
    address.change({ offset: null, ...timeline, ...convert(values) });
  });
  const update = (values = address.params()) => inputs.forEach((input) => (input.value = values[input.name] ?? ""));
  return { element, update };
}

/** @template Row @param {string} name @param {Row[]} rows @param {Column<Row>[]} columns @param {string} empty */
export function table(name, rows, columns, empty = "None.") {
  if (!rows.length) return note(empty);
  /** @param {Row} one @param {Column<Row>} column */
  const cell = (one, { title, value, show, kind }) => {
    const plain = value?.(one) ?? "–";
    const content = show
      ? show(one)
      : kind === "number" && Number.isInteger(plain)
        ? format.number(+plain)
        : String(plain);
    return h("td", { class: kind, "data-label": title }, content && h("div", {}, content));
  };
  const head = h(
    "tr",
    {},
    columns.map(({ title, kind }) => h("th", { scope: "col", class: kind }, title)),
  );
  const body = rows.map((one) =>
    h(
      "tr",
      {},
      columns.map((column) => cell(one, column)),
    ),
  );
  const exported = columns.filter((column) => column.value);
  const cells = () => [
    exported.map(({ title }) => title),
    ...rows.map((one) => exported.map(({ value }) => value?.(one) ?? null)),
  ];
  return [
    h(
      "div",
      { class: "scroll", tabindex: 0, role: "group", "aria-label": name },
      h("table", {}, h("thead", {}, head), h("tbody", {}, body)),
    ),
    h(
      "div",
      { class: "row export" },
      button("CSV", () => download(`${name}.csv`, format.csv(cells())), `${name} as CSV`),
      button("JSON", () => download(`${name}.json`, JSON.stringify(rows, null, 2)), `${name} as JSON`),
    ),
  ];
}

/** A column of times, which may wrap after the date. @template Row @param {(row: Row) => number} at @returns {Column<Row>} */
export const timeColumn = (at) => ({
  title: "Time",
  value: (one) => format.time(at(one)),
  show(one) {
    const text = format.time(at(one));
    return h("time", {}, h("span", {}, text.slice(0, 10)), " ", h("span", {}, text.slice(11)));
  },
});

/** @template {{ bytes: number | null }} Row @returns {Column<Row>} */
export const sizeColumn = () => ({
  title: "Size",
  kind: "number",
  value: (one) => one.bytes,
  show: (one) => format.bytes(one.bytes),
});

/**
 * Events, each with a link to the moment before it.
 * @param {string} name @param {Api["Events"]} found @param {string} empty @param {Column<Api["Event"]>[]} more
 */
export function eventTable(name, found, empty, more = []) {
  const { at, timeline } = address.params();
  const isTimeline = address.page() === "timeline";
  const show = (/** @type {Api["Event"]} */ event) => {
    const before = address.before(event);
    const isChosen = isTimeline && at === String(before.at) && timeline === String(before.timeline);
    return link(isTimeline ? address.changed(before) : address.to("timeline", before), prose(event.text), isChosen);
  };
  return [
    found.problem ? problem(found.problem) : !found.complete && note("The history is still being read."),
    table(
      name,
      found.events,
      [
        timeColumn((event) => event.at_ms),
        { title: "Event", value: (event) => format.plain(event.text), show },
        { title: "Revision", kind: "short", value: (event) => event.revision },
        ...more,
      ],
      found.complete ? empty : "",
    ),
  ];
}

/** @param {boolean} hasMore */
export function pager(hasMore) {
  const offset = Number(address.params().offset) || 0;
  const step = (/** @type {string} */ text, /** @type {number} */ by) =>
    button(`${text} ${PAGE_LEN}`, () => address.change({ offset: Math.max(0, offset + by * PAGE_LEN) || null }));
  return (offset > 0 || hasMore) && row(offset > 0 && step("Previous", -1), hasMore && step("Next", 1));
}

/** A command with a button that copies it. @param {string} text @param {string} [purpose] */
export function command(text, purpose) {
  const code = h("code", {}, text);
  const copy = button("Copy", async () => {
    try {
      await navigator.clipboard.writeText(text);
      copy.textContent = "Copied";
    } catch {
      // pages without TLS have no clipboard
      getSelection()?.selectAllChildren(code);
      copy.textContent = "Press Ctrl+C";
    }
    announce(copy.textContent);
    setTimeout(() => (copy.textContent = "Copy"), 3000);
  });
  return h("div", {}, purpose && note(prose(purpose)), h("div", { class: "command" }, code, copy));
}

/**
 * Asks before an action. The focus begins on the first field, or on the button that does nothing.
 * @param {string} title @param {Content} content @param {() => Promise<unknown>} act
 */
export function ask(title, content, act) {
  const result = h("div");
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    act().then(
      () => dialog.close(),
      (error) => fill(result, failure(error)),
    );
  };
  /** @type {HTMLDialogElement} */
  const dialog = h(
    "dialog",
    { "aria-label": title, close: () => dialog.remove() },
    h(
      "form",
      { class: "stack", submit },
      h("h2", {}, title),
      content,
      result,
      row(
        button("Back", () => dialog.close()),
        h("button", {}, title),
      ),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
}

export function askForToken() {
  const input = h("input", { type: "password", required: true, autocomplete: "current-password" });
  const where =
    "Use a token from the section console of eyrie.yaml. If none is set, use the token in the file console-token; Eyrie prints its path when it starts.";
  ask("Sign in", [h("label", {}, "Token", input), note(where)], () =>
    api.signIn(input.value.trim()).then(() => location.reload()),
  );
}

/** @param {string} name @param {string} text */
function download(name, text) {
  const href = URL.createObjectURL(new Blob([text]));
  h("a", { href, download: name.toLowerCase().replaceAll(" ", "-") }).click();
  setTimeout(() => URL.revokeObjectURL(href), format.MINUTE);
}
