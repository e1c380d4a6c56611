// Actions of an administrator: the dialog with the plan, and the progress and result of a run.

import * as address from "./address.js";
import * as api from "./api.js";
import { fill, h } from "./dom.js";
import { bytes, duration, now, time } from "./format.js";
import { announce, ask, badge, button, failure, field, note, p, prose, row } from "./widgets.js";

/** The title of each action's dialog, and the button that starts it. */
const WORDS = {
  "take-back": ["Restore a collection", "Restore the collection"],
  heal: ["Heal Milvus's bucket", "Copy the files back"],
  drill: ["Run a drill", "Start the drill"],
  undo: ["Undo deletes and overwrites", "Undo the writes"],
};
/** @type {Record<Api["Run"]["state"], string>} */
const LEVELS = {
  running: "",
  stopping: "",
  succeeded: "ok",
  incomplete: "warning",
  failed: "critical",
  refused: "warning",
  cancelled: "warning",
  interrupted: "critical",
};

/**
 * Shows the plan of an action, and starts it if the administrator confirms. The focus begins on the button that does nothing.
 * @param {Api["ActionName"]} action
 * @param {Params} params
 * @param {HTMLElement[]} options Labelled inputs, whose names are further parameters. A change needs a new plan.
 */
export function plan(action, params = {}, options = []) {
  const [title, verb] = WORDS[action];
  const shown = h("div", { class: "stack", "aria-live": "polite" });
  const start = h("button", { type: "button", disabled: true, click: run }, verb);
  const back = h("button", { type: "button", autofocus: true, click: () => dialog.close() }, "Back");
  const form = h("form", { class: "stack", input: forget, submit: load }, options, row(h("button", {}, "Plan again")));
  /** @type {HTMLDialogElement} */
  const dialog = h(
    "dialog",
    { class: "wide", "aria-label": title, close: () => (loading.abort(), dialog.remove()) },
    h("div", { class: "stack" }, h("h2", {}, title), shown, form, row(back, start)),
  );
  let loading = new AbortController();
  /** @type {string | null} */
  let id = null;

  function forget() {
    loading.abort();
    id = null;
    start.disabled = true;
    shown.removeAttribute("aria-busy");
    fill(shown, note("Plan again to see what these options do."));
  }

  /** @param {Event} [event] */
  async function load(event) {
    event?.preventDefault();
    forget();
    loading = new AbortController();
    const { signal } = loading;
    shown.setAttribute("aria-busy", "true");
    fill(shown, note("Planning. This changes nothing."));

    const chosen = Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()]));
    try {
      /** @type {Api["Offer"]} */
      const offer = await api.post("/plans", { action, ...params, ...chosen }, signal);
      id = offer.id;
      start.disabled = id === null;
      fill(shown, h("h3", {}, offer.plan.title), sentences(offer.plan), note("Nothing has been changed yet."));
    } catch (error) {
      if (signal.aborted) return;
      fill(shown, failure(error));
    }
    shown.removeAttribute("aria-busy");
    dialog.scrollTop = 0;
  }

  async function run() {
    back.focus();
    start.disabled = true;
    try {
      await api.post("/actions/run", { plan: id });
      dialog.close();
      announce(`${title}: started`);
      location.assign(address.to("jobs", { run: id }));
      scrollTo(0, 0);
    } catch (error) {
      fill(shown, failure(error));
    }
  }

  document.body.append(dialog);
  dialog.showModal();
  load();
}

/** Plans the return of a collection into the running Milvus. @param {string} name @param {Params} point Its `at` and `timeline`. */
export function takeBack(name, point) {
  const replace = h("input", { type: "checkbox", name: "replace", value: "true" });
  plan("take-back", { name, ...point }, [
    field("New name (--as)", "as"),
    h(
      "label",
      { class: "check" },
      replace,
      "Replace an existing collection, and keep the old collection under another name (--replace)",
    ),
  ]);
}

/** The column of an event table that offers an undo. */
export const undoColumn = { title: "Action", show: undoButton };

/** @param {Api["Event"]} event */
function undoButton({ kind, action, collection, at_ms, before_time }) {
  if (kind !== "rows" || !collection || !before_time || !["deleted", "upserted"].includes(action)) return null;
  return button("Undo", () => undo(collection.name, at_ms), `Undo rows ${action} in ${collection.name}`);
}

/** Plans the undo of the second of an event. @param {string} name @param {number} at_ms */
function undo(name, at_ms) {
  const timeField = (/** @type {string} */ label, /** @type {string} */ name, /** @type {number} */ ms) =>
    h("label", {}, label, h("input", { name, value: new Date(ms).toISOString(), required: true }));
  const inserts = h("input", { type: "checkbox", name: "inserts", value: "true" });
  plan("undo", { name }, [
    note("The period covers the one second of this event. Widen the period if the mistake took longer."),
    timeField("From (--from)", "from", at_ms),
    timeField("To (--to)", "to", at_ms - (at_ms % 1000) + 999),
    h("label", { class: "check" }, inserts, "Also remove the rows that were added (--inserts)"),
  ]);
}

/** The buttons that plan actions, and what the others need. @param {Api["Actions"]} found */
export function buttons({ actions }) {
  const begin = (/** @type {Api["ActionName"]} */ name) => {
    // a collection and an event are chosen on their pages
    if (name === "take-back") location.assign(address.to("milvus"));
    else if (name === "undo") location.assign(address.to("timeline", { kind: "rows" }));
    else plan(name);
  };
  return [
    row(actions.map(({ name, needs }) => !needs && button(WORDS[name][0], () => begin(name)))),
    actions.map(({ name, needs }) => needs && note(prose(`${WORDS[name][0]}: first ${needs}.`))),
  ];
}

/** The progress or the result of a run. @param {Api["Run"]} run @param {boolean} isAdmin */
export function report(run, isAdmin) {
  const { id, plan, state, began_ms, ended_ms, step, done_bytes, total_bytes } = run;
  const question = "The action stops now, and its work may be incomplete. To complete it, start the action again.";
  const cancel = () => ask("Cancel the action", p(question), () => api.post("/actions/cancel", { plan: id }));
  const amount = total_bytes ? { value: done_bytes, max: total_bytes } : {};
  return h(
    "div",
    { class: "stack run" },
    h("h3", {}, badge(LEVELS[state], state), " ", plan.title),
    note(`Started ${time(began_ms)}`, ended_ms !== null && `; took ${duration(ended_ms - began_ms)}`, "."),
    (state === "running" || state === "stopping") && [
      p("Now: ", prose(step), total_bytes > 0 && `, ${bytes(done_bytes)} of ${bytes(total_bytes)}`),
      h("progress", { "aria-label": `Progress: ${plan.title}`, ...amount }),
      note(`Running for ${duration(now() - began_ms)}. You can close this page; the action continues.`),
      isAdmin && state === "running" && row(button("Cancel the action", cancel)),
    ],
    run.result.map((line) => h("p", { class: "lines" }, prose(line))),
    run.warnings.map(warning),
    h("details", {}, h("summary", {}, "Plan of this action"), h("div", { class: "stack" }, sentences(plan))),
  );
}

/** @param {Api["Plan"]} plan */
function sentences({ lines, warnings }) {
  return [
    warnings.map(warning),
    h(
      "ul",
      {},
      lines.map((line) => h("li", {}, prose(line))),
    ),
  ];
}

/** @param {string} text */
const warning = (text) => p(badge("warning", "! Warning"), " ", prose(text));
