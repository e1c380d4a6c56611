// Milvus: the collections at a moment, dropped ones, and one collection with its parts and history.

import { takeBack, undoColumn } from "../actions.js";
import * as address from "../address.js";
import * as api from "../api.js";
import { h } from "../dom.js";
import { bytes, count, moment, plain } from "../format.js";
import {
  askForToken,
  button,
  card,
  eventTable,
  failure,
  field,
  filters,
  link,
  momentField,
  note,
  p,
  pager,
  prose,
  region,
  reveal,
  row,
  sizeColumn,
  table,
} from "../widgets.js";

/** @param {Api["Overview"]} overview @returns {Page} */
export function open(overview) {
  const [list, details, dropped] = [region(), region(), region()];
  const isAdmin = overview.role === "admin";
  const form = filters([momentField(), field("Find", "find", "a name")]);
  function show() {
    const { at, timeline, find, offset, collection } = address.params();
    // reading all collections is too much work for each flush
    const version = overview.latest_event?.revision;
    list.show([at, timeline, find, offset, !at && version], async (signal) =>
      collections(await api.get("/collections", { at, timeline, find, offset }, signal)),
    );
    dropped.show([find, version], async (signal) =>
      eventTable(
        "Dropped collections",
        await api.get("/events", { kind: "collection.dropped", find }, signal),
        "No dropped collection in the archived history.",
        isAdmin ? [{ title: "Action", show: takeBackButton }] : [],
      ),
    );
    details.show([at, timeline, collection], async (signal) => {
      if (!collection) return null;
      const [parts, events] = await Promise.all([
        api.get("/collection", { at, timeline, collection }, signal).then(partsOf, failure),
        api.get("/events", { collection }, signal),
      ]);
      setTimeout(() => reveal(details.element));
      return h(
        "div",
        { class: "columns" },
        parts,
        card(
          "History of this collection",
          eventTable("History", events, "No archived event.", isAdmin ? [undoColumn] : []),
        ),
      );
    });
  }
  return {
    content: [
      card("Collections", form.element, list.element),
      details.element,
      card(
        "Dropped collections",
        isAdmin
          ? note("To restore an earlier state of a collection that still exists, choose an event in its history.")
          : row(button("Enter the admin token", askForToken), note("to restore a collection.")),
        dropped.element,
      ),
    ],
    update() {
      form.update();
      show();
    },
    live(latest) {
      const hasChanged = latest.latest_event?.revision !== overview.latest_event?.revision;
      if (hasChanged && latest.now_ms - overview.now_ms > 10000) {
        overview = latest;
        show();
      }
    },
  };
}

/** @param {Api["Event"]} event */
function takeBackButton({ collection, before_revision: revision, timeline }) {
  if (!collection || revision === null) return null;
  return button("Restore", () => takeBack(collection.name, { at: revision, timeline }), `Restore ${collection.name}`);
}

/** @param {Api["Collections"]} found */
function collections({ read, roots, databases, totals, collections, more }) {
  if (!roots.length) return note(`There is no Milvus metadata ${moment(read)}.`);
  return [
    p(
      `${count(totals.collections, "collection")} with ${count(totals.rows, "flushed row")} (${bytes(totals.bytes)}) ${moment(read)}.`,
    ),
    note(`Databases: ${databases.join(", ") || "default"}`),
    table(
      "Collections",
      collections,
      [
        {
          title: "Collection",
          value: (one) => one.name,
          show: (one) => link(address.changed({ collection: one.id }), one.name || one.id),
        },
        { title: "Database", value: (one) => (roots.length > 1 ? `${one.root}: ` : "") + one.database },
        { title: "Rows", kind: "number", value: (one) => one.rows },
        { title: "Deletes", kind: "number", value: (one) => one.deletes },
        sizeColumn(),
        { title: "Segments", kind: "number", value: (one) => one.segments },
        { title: "Indexes", kind: "number", value: (one) => one.indexes },
        { title: "Loaded", kind: "short", value: (one) => (one.loaded ? "yes" : "no") },
      ],
      "No collection matches.",
    ),
    pager(more),
  ];
}

/** @param {Api["CollectionDetails"]} found */
function partsOf({ collection, fields, indexes, partitions, aliases, segments }) {
  return card(
    `${collection.database}.${collection.name}`,
    note(`ID ${collection.id}`, aliases.length > 0 && `; aliases: ${aliases.join(", ")}`),
    Object.entries({ Schema: fields, Indexes: indexes, Partitions: partitions }).map(([title, parts]) => [
      h("h3", {}, title),
      table(title, parts, [
        { title: "Name", value: (part) => part.name },
        { title: "Details", value: (part) => plain(part.detail), show: (part) => prose(part.detail) },
      ]),
    ]),
    h("h3", {}, segments.length < collection.segments ? `The first ${segments.length} segments` : "Segments"),
    table("Segments", segments, [
      { title: "ID", value: (one) => one.id },
      { title: "State", kind: "short", value: (one) => one.state },
      { title: "Rows", kind: "number", value: (one) => one.rows },
      sizeColumn(),
    ]),
  );
}
