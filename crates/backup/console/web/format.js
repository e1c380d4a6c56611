// Numbers, times and values as text.

import { params } from "./address.js";

export const [SECOND, MINUTE, HOUR, DAY] = [1e3, 60e3, 3600e3, 86400e3];

/** How far the server's clock is ahead of the browser's. */
export const clock = { ahead: 0 };
export const now = () => Date.now() + clock.ahead;

/** @param {number} value */
export const number = (value) => String(value).replace(/\B(?=(\d{3})+$)/g, ",");

/** @param {number} value @param {string} unit */
export const count = (value, unit) => `${number(value)} ${unit}${value === 1 ? "" : "s"}`;

/** @param {number | null} value */
export function bytes(value) {
  if (value === null) return "unknown size";
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return power ? `${(value / 1024 ** power).toFixed(1)} ${"KMGTP"[power - 1]}iB` : `${Math.round(value)} B`;
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 2 * MINUTE) return `${(Math.max(0, ms) / SECOND).toFixed(ms < 10 * SECOND ? 1 : 0)} s`;
  if (ms < 2 * HOUR) return `${Math.round(ms / MINUTE)} min`;
  return ms < 2 * DAY ? `${Math.round(ms / HOUR)} h` : `${Math.round(ms / DAY)} days`;
}

/** @param {number} at */
export const ago = (at) => `${duration(now() - at)} ago`;

/** The offset of the chosen time zone at a time, in milliseconds. @param {number} at */
export const offset = (at) => (params().zone === "utc" ? 0 : -new Date(at).getTimezoneOffset() * MINUTE);

/** In a form that `--at` accepts: `2026-11-22 13:04:05 +01:00`. @param {number} at */
export function time(at) {
  const ahead = offset(at);
  const zone = ahead ? (ahead > 0 ? "+" : "-") + new Date(Math.abs(ahead)).toISOString().slice(11, 16) : "UTC";
  return `${new Date(at + ahead).toISOString().slice(0, 19).replace("T", " ")} ${zone}`;
}

/** Eyrie's messages have names, settings and commands in backticks. A backtick within a word is a part of it. */
export const QUOTED = /(?<=^|[\s(])`(.+?)`(?=$|[\s).,:;])/g;

/** A message without the backticks around its names. @param {string} text */
export const plain = (text) => text.replace(QUOTED, "$1");

/** Says whether something is the present or the past. @param {Api["ReadAt"]} read */
export const moment = (read) =>
  read.timeline === null
    ? `now, at revision ${read.revision}`
    : `in the past, at revision ${read.revision} (${time(read.at_ms)})`;

/** Indents JSON without parsing it, which would round Milvus's IDs. @param {string} json */
export function indented(json) {
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.min(40, Math.max(0, depth)));
  return json.replace(/"(?:[^"\\]|\\.)*"|\[[\d,]*\]|\{\}|\\[rt]|[\s[\]{},:]/g, (token) => {
    depth += Number("[{".includes(token)) - Number("]}".includes(token));
    if ("[{,".includes(token)) return token + line();
    if ("]}".includes(token)) return line() + token;
    return token === ":" ? ": " : token.startsWith("\\") ? "" : token.trim();
  });
}

/** A spreadsheet would run a cell that begins like a formula. @param {(string | number | null)[][]} rows */
export function csv(rows) {
  const cell = (/** @type {string | number | null} */ value) =>
    typeof value === "string" ? `"${value.replace(/^(?=\s*[=+\-@]|[\t\r])/, "'").replaceAll('"', '""')}"` : value;
  return "\ufeff" + rows.map((row) => row.map(cell).join(",") + "\r\n").join("");
}
