// The frame: navigation, the sentence about protection, and live updates.

import * as address from "./address.js";
import * as api from "./api.js";
import { fill, h } from "./dom.js";
import * as format from "./format.js";
import {
  advice as adviceOf,
  announce,
  askForToken,
  badge,
  button,
  command,
  failure,
  link,
  note,
  p,
  prose,
} from "./widgets.js";

const PAGES = ["Overview", "Timeline", "Milvus", "Keys", "Cluster", "Jobs"];
const LEVELS = { ok: "✓ OK", warning: "! Warning", critical: "✕ At risk" };

const part = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const [sentence, advice] = [p(), h("div", { class: "stack" })];

/** @type {Api["Overview"] | undefined} */
let overview;
/** @type {Page | undefined} */
let page;
let [shownPage, shownAdvice, shownState] = ["", "", ""];

async function navigate() {
  const title = PAGES.find((name) => name.toLowerCase() === address.page()) ?? PAGES[0];
  const isUtc = address.params().zone === "utc";
  fill(
    part("pages"),
    PAGES.map((name) => link(address.to(name.toLowerCase()), name, name === title)),
  );
  fill(
    part("tools"),
    h("button", { "aria-pressed": String(isUtc), click: () => address.change({ zone: isUtc ? null : "utc" }) }, "UTC"),
    api.hasToken() ? button("Sign out", signOut) : button("Sign in", askForToken),
  );
  document.title = `${title} · Eyrie`;
  if (!overview || shownPage === title + isUtc) return page?.update();
  if (page && part("title").textContent !== title) part("title").focus();
  [shownPage, page] = [title + isUtc, undefined];
  fill(part("title"), title);
  part("page").setAttribute("aria-busy", "true");
  /** @type {{ open(overview: Api["Overview"]): Page }} */
  const module = await import(`./pages/${title.toLowerCase()}.js`).catch((error) => ({
    open: () => ({ content: failure(error), update() {} }),
  }));
  if (shownPage !== title + isUtc) return;
  page = module.open(overview);
  part("page").replaceChildren();
  fill(part("page"), page.content);
  page.update();
  part("page").removeAttribute("aria-busy");
}

function signOut() {
  api.signOut();
  location.reload();
}

/** @param {Api["Overview"]} latest */
function received(latest) {
  overview = latest;
  format.clock.ahead = latest.now_ms - Date.now();
  const { protection } = latest;
  const skew =
    Math.abs(format.clock.ahead) > 5000 &&
    "This browser's clock differs from the server's. This page uses the server's clock.";
  const hasAdvice = protection.level !== "ok";
  showStatus(protection.level, LEVELS[protection.level], protection.sentence, [
    hasAdvice && protection.advice && adviceOf(protection.advice),
    hasAdvice && protection.command && command(protection.command),
    latest.alarms
      .slice(1)
      .map((alarm) => [
        p(badge(alarm.level, LEVELS[alarm.level]), " ", prose(alarm.sentence)),
        alarm.advice && adviceOf(alarm.advice),
      ]),
    latest.actions.running && p("Running: ", link(address.to("jobs"), latest.actions.running)),
    skew && note(skew),
  ]);
  if (shownPage) page?.live?.(latest);
  else navigate();
}

/** A stopped agent can't say that it has stopped, so the page does. @param {unknown} error */
function failed(error) {
  if (error instanceof api.Rejected && error.status === 401) {
    api.signOut();
    navigate();
    showStatus("muted", "? Unknown", "Sign in to see this console.", null);
    return askForToken();
  }
  const since = overview ? ` since ${format.time(overview.now_ms)}` : "";
  showStatus(
    "muted",
    "? Unknown",
    `Eyrie has not responded${since}. This page may be out of date.`,
    p("Check that Eyrie is running."),
  );
}

/** @param {string} level @param {string} word @param {string} text @param {Content} next */
function showStatus(level, word, text, next) {
  part("status").dataset.level = level;
  fill(sentence, badge(level, word), " ", h("strong", {}, prose(text)));
  // a command that is being selected stays, and a screen reader does not hear each new figure
  const [content, state] = [h("div", {}, next), text.split(".")[0]];
  if (content.textContent !== shownAdvice) {
    shownAdvice = content.textContent ?? "";
    fill(advice, [...content.childNodes]);
  }
  if (state !== shownState) announce(state);
  shownState = state;
}

api.follow(received, failed);
fill(part("status"), sentence, advice);
addEventListener("hashchange", navigate);
navigate();
