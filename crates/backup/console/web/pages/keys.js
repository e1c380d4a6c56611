// Keys: prefixes and keys at a moment, one value, and changes. Keys are hexadecimal in the address, since they are bytes.

import * as address from "../address.js";
import * as api from "../api.js";
import { fill, h } from "../dom.js";
import { bytes, count, indented, moment } from "../format.js";
import {
  button,
  card,
  field,
  filters,
  link,
  momentField,
  note,
  p,
  pager,
  region,
  reveal,
  row,
  sizeColumn,
  table,
  timeColumn,
} from "../widgets.js";

const FORMATS = {
  milvus: "Milvus message (only known fields are decoded)",
  json: "JSON",
  text: "text",
  hex: "binary",
  hidden: "hidden",
};

/** @returns {Page} */
export function open() {
  const [list, value, changes] = [region(), region(), region()];
  let listed = { text: "", hex: "" };
  const form = filters([momentField(), field("Prefix", "prefix"), field("Contains", "find")], (values) => ({
    ...values,
    prefix: values.prefix === listed.text ? listed.hex : hex(values.prefix),
  }));
  const period = filters([field("Since", "since", "revision, 1d ago")], ({ since }) => ({ since: since || "1d ago" }));
  function update() {
    const { at, timeline, prefix, find, offset, key, since } = address.params();
    form.update({ at, find, prefix: listed.text });
    period.update();
    list.show([at, timeline, prefix, find, offset, since], async (signal) => {
      const found = await api.get("/keys", { at, timeline, prefix_hex: prefix, find, offset }, signal);
      listed = found.prefix;
      form.update({ at, find, prefix: listed.text });
      return entries(found);
    });
    value.show([at, timeline, key], async (signal) => {
      if (!key) return null;
      const found = await api.get("/key", { at, timeline, key_hex: key }, signal);
      setTimeout(() => reveal(value.element));
      return valueOf(found);
    });
    const wanted = { ...(key ? { key_hex: key } : { prefix_hex: prefix, find }), since: since ?? "1d", timeline };
    changes.show([wanted, since], async (signal) =>
      key || since
        ? history(await api.get("/key-changes", wanted, signal), !!key)
        : note(
            "Choose a key to see its changes. Or fill in Since to see all changes below this prefix, including deleted keys.",
          ),
    );
  }
  const right = h("div", { class: "stack" }, value.element, card("Changes", period.element, changes.element));
  return { content: h("div", { class: "columns" }, card("Browse", form.element, list.element), right), update };
}

/** @param {Api["Keys"]} found */
function entries({ read, prefix, count: keys, partial, entries, more }) {
  const below = (/** @type {string} */ prefix) => address.changed({ prefix, key: null, offset: null });
  const show = (/** @type {Api["KeyEntry"]} */ { key, is_prefix }) =>
    link(
      is_prefix ? below(key.hex) : address.changed({ key: key.hex }),
      key.text.slice(prefix.text.length) || key.text,
    );
  return [
    p(
      `${partial ? "More than " : ""}${count(keys, "key")} ${moment(read)}. `,
      partial && "Not all keys are listed; choose a longer prefix. ",
      prefix.hex && link(below(prefix.hex.slice(0, -2).match(/^(..)*2f/)?.[0] ?? ""), "One level up"),
    ),
    table(
      "Keys",
      entries,
      [
        { title: "Name", value: (entry) => entry.key.text, show },
        { title: "Keys", kind: "number", value: (entry) => entry.count },
        sizeColumn(),
      ],
      "No key matches at this point in time. Deleted keys are listed under Changes.",
    ),
    pager(more),
  ];
}

/** @param {Api["Key"]} found */
function valueOf({ read, key, value }) {
  const title = h("code", {}, key.text);
  if (!value) return card(title, p(`This key does not exist ${moment(read)}.`));
  const content = h("pre", { class: "scroll", tabindex: 0, role: "group", "aria-label": "Value" }, decoded(value));
  return card(
    title,
    note(
      `${bytes(value.bytes)}, ${FORMATS[value.format]}, ${moment(read)}.`,
      value.cut && " Only the beginning of the value is shown.",
    ),
    value.format !== "hidden" &&
      row(
        button("Decoded", () => fill(content, decoded(value))),
        button("Hex", () => fill(content, spaced(value.hex))),
      ),
    content,
  );
}

/** @param {Api["KeyChanges"]} found @param {boolean} isOfOneKey */
function history({ count: all, changes }, isOfOneKey) {
  const what = (/** @type {Api["KeyChange"]} */ one) =>
    one.note ?? (one.value ? "written" : "deleted") + (one.exact ? "" : " earlier");
  const show = (/** @type {Api["KeyChange"]} */ one) => {
    if (!one.key) return what(one);
    if (!isOfOneKey) return [link(address.changed({ key: one.key.hex }), one.key.text), " ", what(one)];
    const details = h("details", {}, h("summary", {}, what(one)));
    const earlier = changes.slice(changes.indexOf(one) + 1).find((other) => other.key)?.value;
    details.addEventListener("toggle", () => details.append(h("pre", {}, difference(earlier, one.value))), {
      once: true,
    });
    return details;
  };
  const there = (/** @type {Api["KeyChange"]} */ { read }) =>
    link(address.changed({ at: read.revision, timeline: read.timeline }), String(read.revision));
  return [
    all > changes.length && note(`The newest ${changes.length} of ${count(all, "change")}.`),
    table(
      "Changes",
      changes,
      [
        timeColumn((one) => one.read.at_ms),
        { title: "Change", value: (one) => `${one.key?.text ?? ""} ${what(one)}`.trim(), show },
        { title: "Revision", kind: "short", value: (one) => one.read.revision, show: there },
      ],
      "No archived change in this period.",
    ),
  ];
}

/** The lines of two values, with the removed and added ones marked. @param {(Api["Value"] | null | undefined)[]} values */
function difference(...values) {
  const [old, now] = values.map((value) => (value ? decoded(value).split("\n") : []));
  const lines = [];
  // skips to the nearer of the two lines that the other side has, too
  for (let [i, j] = [0, 0]; i < old.length || j < now.length;) {
    const [added, removed] = [now.indexOf(old[i], j) - j, old.indexOf(now[j], i) - i];
    if (added === 0) (lines.push(`  ${old[i++]}\n`), j++);
    else if (i < old.length && (added < 0 || (removed >= 0 && removed < added)))
      lines.push(h("del", {}, `- ${old[i++]}`));
    else lines.push(h("ins", {}, `+ ${now[j++]}`));
  }
  return lines;
}

/** @param {Api["Value"]} value */
function decoded({ format, text }) {
  if (format === "hidden") return "This value is hidden because it may be a secret. To see it, run eyrie ctl get.";
  return format === "hex" ? spaced(text) : format === "text" ? text : indented(text);
}

const spaced = (/** @type {string} */ digits) => digits.replace(/../g, "$& ").replace(/(.{47}) /g, "$1\n");
const hex = (/** @type {string} */ text) =>
  Array.from(new TextEncoder().encode(text), (byte) => byte.toString(16).padStart(2, "0")).join("");
