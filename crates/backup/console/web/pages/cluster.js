// Cluster: findings, members, and the latencies of the last hour.

import * as address from "../address.js";
import * as api from "../api.js";
import * as chart from "../chart.js";
import { h } from "../dom.js";
import { HOUR, SECOND, bytes, count, now, time } from "../format.js";
import { advice, badge, button, card, link, note, p, prose, region, row, table, timeColumn } from "../widgets.js";

const DURATIONS = { request: "Requests", sync: "Log syncs (fsync)", commit: "Database commits" };

/** @param {Api["Overview"]} overview @returns {Page} */
export function open(overview) {
  const [findings, figures] = [region(), region()];
  let checks = 0;
  function update() {
    // a diagnosis reads all of Milvus's keys, so it is repeated only on request, or when the cluster has changed
    findings.show([overview.cluster, checks], async (signal) => {
      const again = button("Check again", () => (checks++, update()));
      return card(
        "Findings",
        findingsOf(await api.get("/cluster", {}, signal)),
        row(again, note(`Checked at ${time(now())}.`)),
      );
    });
    figures.show([overview.cluster, location.hash, Math.floor(now() / (30 * SECOND))], async (signal) => {
      const cluster = await api.get("/cluster", { findings: "false" }, signal);
      return [members(cluster), latencies(cluster)];
    });
  }
  return { content: [findings.element, figures.element], update, live: (latest) => ((overview = latest), update()) };
}

/** @param {Api["Cluster"]} cluster */
function findingsOf({ findings }) {
  if (!findings.length) return p("No problems found.");
  return findings.map(({ severity, about, what, next }) => [
    p(badge(severity, severity), prose(` ${about}: ${what}.`)),
    advice(next),
  ]);
}

/** @param {Api["Cluster"]} cluster */
function members({ members, alarms }) {
  const responding = members.filter((member) => member.version !== null).length;
  const leader = members.find((member) => member.role === "leader");
  const size = (/** @type {Api["Member"]} */ { name, database_bytes: value, quota_bytes: max }) =>
    value === null
      ? "–"
      : [
          bytes(value),
          max !== null && [` of ${bytes(max)}`, h("progress", { value, max, "aria-label": `Quota used by ${name}` })],
        ];
  return card(
    "Members",
    p(
      `Responding: ${responding} of ${count(members.length, "member")}. `,
      leader ? `The leader is ${leader.name}. ` : "No responding member is the leader. ",
      alarms.length
        ? alarms.map((alarm) => [badge("critical", "alarm"), ` ${alarm}. `])
        : responding > 0 && "No alarms.",
    ),
    table("Members", members, [
      {
        title: "Member",
        value: (one) => one.name,
        show: (one) => link(address.changed({ member: one.name }), one.name),
      },
      { title: "Endpoint", value: (one) => one.endpoint },
      { title: "Role", kind: "short", value: (one) => one.role },
      { title: "Version", kind: "short", value: (one) => one.version },
      { title: "Revision", kind: "short", value: (one) => one.revision },
      { title: "Database", value: (one) => one.database_bytes, show: size },
    ]),
  );
}

/** @param {Api["Cluster"]} cluster */
function latencies({ members, samples }) {
  const name = address.params().member ?? (members.find((member) => member.role === "leader") ?? members[0])?.name;
  const charts = Object.entries(DURATIONS).map(([of, title]) => {
    const own = samples.filter((sample) => sample.member === name && sample.of === of);
    const last = own.at(-1);
    const text = last ? `Last: p50 ${last.p50_ms} ms, p99 ${last.p99_ms} ms` : "Nothing was measured yet.";
    return h(
      "div",
      { class: "stack" },
      h("h3", {}, title),
      note(text),
      last && [
        chart.latencies(`${title}. ${text}`, own, { from_ms: now() - HOUR, to_ms: now() }),
        h(
          "details",
          {},
          h("summary", {}, "As a table"),
          table(title, own.toReversed(), [
            timeColumn((sample) => sample.at_ms),
            { title: "p50, ms", kind: "number", value: (sample) => sample.p50_ms },
            { title: "p99, ms", kind: "number", value: (sample) => sample.p99_ms },
          ]),
        ),
      ],
    );
  });
  return (
    name &&
    card(
      `Latency of ${name} in the last hour`,
      note("Thick line: 99th percentile. Thin line: median."),
      h("div", { class: "columns" }, charts),
    )
  );
}
