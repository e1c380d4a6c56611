// The chosen moment of the timeline: its content, what has changed since, and the commands to go back.

import { takeBack } from "../actions.js";
import * as address from "../address.js";
import { h } from "../dom.js";
import { bytes, count, time } from "../format.js";
import { badge, button, card, command, link, note, p, problem, prose, row } from "../widgets.js";

const DIFFERENCES_SHOWN = 8;

/** @param {Api["Point"]} found @param {boolean} isAdmin */
export function point(
  { timeline, revision, at, has_objects, missing, keys, cautions, collection, content, problem: unreadable, steps },
  isAdmin,
) {
  const there = { at, timeline };
  const commands = (/** @type {string[]} */ ...ids) =>
    steps.filter((step) => ids.includes(step.id)).map((step) => command(step.command, step.purpose));
  const lacks =
    missing ??
    (!has_objects &&
      content?.has_milvus &&
      "the archive has no objects, and restoring old metadata beside a newer bucket loses rows");
  return card(
    `Revision ${revision}`,
    p(
      lacks ? [badge("warning", "! Metadata only"), prose(` ${lacks}. `)] : [badge("ok", "✓ Recoverable"), " "],
      content && time(content.at_ms),
    ),
    cautions.map((text) => p(badge("warning", "!"), prose(` ${text}`))),
    note(`This point in time ${keys}.`),
    unreadable && problem(unreadable),
    content &&
      p(
        content.has_milvus && [
          link(address.to("milvus", there), count(content.totals.collections, "collection")),
          `, ${count(content.totals.rows, "row")}, ${bytes(content.totals.bytes)}. `,
        ],
        link(address.to("keys", there), "Keys at this point in time"),
        ", and ",
        link(address.to("keys", { since: revision + 1, timeline }), "their changes since"),
        ".",
      ),
    content?.has_milvus && differences(content),
    h("h3", {}, steps.some((step) => step.id === "move") ? "Restore this collection" : "Inspect this point in time"),
    isAdmin &&
      has_objects &&
      collection !== null && [
        row(button("Restore", () => takeBack(collection, there), `Restore ${collection}`)),
        note("You see the plan before anything changes. Or restore through a second Milvus:"),
      ],
    commands("open", "milvus", "move"),
    h("h3", {}, "Restore everything"),
    commands("plan", "restore"),
  );
}

/** @param {Api["Content"]} content */
function differences({ differences, difference_count, compared_with }) {
  const list = (/** @type {string[]} */ texts) =>
    h(
      "ul",
      {},
      texts.map((text) => h("li", {}, prose(text))),
    );
  const more = difference_count - DIFFERENCES_SHOWN;
  return [
    h(
      "h3",
      {},
      compared_with.timeline === null ? "Changed since then" : `Changed until revision ${compared_with.revision}`,
    ),
    differences.length ? list(differences.slice(0, DIFFERENCES_SHOWN)) : note("Nothing has changed in Milvus."),
    more > 0 && h("details", {}, h("summary", {}, `${more} more`), list(differences.slice(DIFFERENCES_SHOWN))),
  ];
}
