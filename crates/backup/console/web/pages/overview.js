// Overview: the main figures, the last days, and the latest event.

import { plan } from "../actions.js";
import * as address from "../address.js";
import * as api from "../api.js";
import * as chart from "../chart.js";
import { fill, h } from "../dom.js";
import { MINUTE, SECOND, ago, bytes, count, duration, time } from "../format.js";
import { badge, button, card, command, link, note, p, prose, region, row } from "../widgets.js";
import { trends } from "./trends.js";

const UNFLUSHED_SHOWN = 5;
const DEPTHS = { structure: "checked that all files exist", sample: "read a sample", data: "read every byte" };

/** @param {Api["Overview"]} first @returns {Page} */
export function open(first) {
  const [list, strip, latest, advice] = [h("dl", { class: "figures" }), region(), region(), region()];
  const overTime = region();
  const status = h("div", { class: "stack" });
  let last = first;
  /** @param {Api["Overview"]} overview */
  function live(overview) {
    last = overview;
    const { latest_event: event, protection, now_ms } = overview;
    fill(status, summary(overview.status));
    fill(list, figures(overview));
    latest.show(
      event,
      () =>
        event &&
        p(
          `Latest event, ${time(event.at_ms)}: `,
          link(address.to("timeline", address.before(event)), prose(event.text)),
        ),
    );
    const { level, advice: text, command: line } = protection;
    const drill = overview.role === "admin" && row(button("Run a drill", () => plan("drill")));
    advice.show(
      [level, text],
      () => level === "ok" && text && line && card("Test a restore", drill, command(line, text)),
    );
    const { period } = address.params();
    overTime.show([period, overview.has_rows, Math.floor(now_ms / (15 * SECOND))], async (signal) =>
      trends(await api.get("/trends", { period }, signal), overview.has_rows),
    );
    strip.show([Math.floor(now_ms / MINUTE), event, protection.state], async (signal) => {
      const period = chart.recent(overview);
      const data = await api.get("/timeline", { ...period, bins: 400 }, signal);
      const picture = h("div");
      const draw = () => fill(picture, chart.timeline(data, period, strip.element.clientWidth));
      draw();
      new ResizeObserver(draw).observe(picture);
      return data.ranges.length
        ? [picture, chart.legend()]
        : note("The first point in time appears when the first full snapshot is complete.");
    });
  }
  return {
    content: [
      card("Are we safe?", status),
      list,
      card("What can be restored", strip.element, latest.element),
      card("Over time", overTime.element),
      advice.element,
    ],
    update: () => live(last),
    live,
  };
}

/** The banner has the findings. @param {Api["Status"]} status */
function summary({ lines, warnings }) {
  return [
    h(
      "dl",
      { class: "answers" },
      lines.map(({ label, text }) => [h("dt", {}, label), h("dd", {}, prose(text))]),
    ),
    warnings.map(({ sentence, next }) => p(badge("warning", "Risk"), prose(` Note that ${sentence}. Next: ${next}.`))),
  ];
}

/** @param {Api["Overview"]} overview */
function rowsAtRisk({ rows_rpo_ms, unflushed, queue_note }) {
  const names = unflushed.slice(0, UNFLUSHED_SHOWN).map((one) => `${one.name} (${duration(one.behind_ms)})`);
  const others = unflushed.length > names.length ? " and others" : "";
  const known = names.length ? `only in Milvus's queue: ${names.join(", ")}${others}` : null;
  const detail = [known, queue_note].filter(Boolean).join("; ") || "no unflushed writes are known";
  return rows_rpo_ms === null ? null : [duration(rows_rpo_ms), detail];
}

/** @param {string} title @param {Content[] | null} known The figure and its detail. @param {string} unknown */
function figure(title, known, unknown, isBad = false) {
  return h(
    "div",
    { class: "card" },
    h("dt", {}, title),
    h("dd", { class: isBad ? "figure critical" : "figure" }, known?.[0] ?? "–"),
    h("dd", {}, known?.[1] ?? unknown),
  );
}

/** @param {Api["Replica"]} replica */
function replicaFigure({ name, address, behind_ms, recoverable_revision, verified_at_ms, failure, has_alarm }) {
  const reach = recoverable_revision === null ? "no complete backup" : `up to revision ${recoverable_revision}`;
  const verified = verified_at_ms === null ? "not verified yet" : `verified ${ago(verified_at_ms)}`;
  return figure(
    `Replica ${name}`,
    behind_ms === null ? null : [`${duration(behind_ms)} behind`, failure ?? `${reach} in ${address}; ${verified}`],
    failure ?? "this process has not copied to the replica",
    has_alarm,
  );
}

/** @param {Api["Overview"]} overview */
function figures(overview) {
  const { has_rows, metadata_rpo_ms, recoverable_revision, drill, verification, archive, cluster, jobs } = overview;
  return [
    has_rows &&
      figure(
        "Rows you would lose (RPO)",
        rowsAtRisk(overview),
        metadata_rpo_ms === null ? "all: there is no complete backup" : "unknown",
      ),
    figure(
      has_rows ? "Metadata you would lose" : "You would lose (RPO)",
      metadata_rpo_ms === null
        ? null
        : [duration(metadata_rpo_ms), `recoverable up to revision ${recoverable_revision}`],
      "everything: there is no complete backup",
    ),
    figure(
      "Restore tested",
      drill && [ago(drill.at_ms), drill.ok ? "succeeded" : "failed"],
      "never",
      drill?.ok === false,
    ),
    figure(
      "Archive verified",
      verification && [
        ago(verification.at_ms),
        `${DEPTHS[verification.depth]}; ${verification.ok ? "no damage" : "damaged"}`,
      ],
      "not yet",
      verification?.ok === false,
    ),
    figure(
      "Stored",
      archive && [
        bytes(archive.stored_bytes),
        `${count(archive.objects, "object")} in ${archive.address}${archive.keys ? `; the newest point in time ${archive.keys}` : ""}`,
      ],
      "the archive has not been read",
    ),
    overview.replicas.map(replicaFigure),
    figure(
      "Cluster",
      cluster && [
        `${cluster.responding} of ${count(cluster.members, "member")}`,
        link(
          address.to("cluster"),
          [cluster.leader ? `leader: ${cluster.leader}` : "no leader", ...cluster.alarms].join("; "),
        ),
      ],
      "waiting for a response",
      !!cluster && (cluster.responding < cluster.members || !cluster.leader || cluster.alarms.length > 0),
    ),
    figure(
      "Jobs",
      jobs && [
        jobs.failing.length ? `${jobs.failing.length} failing` : jobs.running ? "1 running" : "Idle",
        link(
          address.to("jobs"),
          [...jobs.failing, jobs.running && `running: ${jobs.running}`].filter(Boolean).join("; ") ||
            "schedule and log",
        ),
      ],
      "this console runs without an agent",
      !!jobs?.failing.length,
    ),
  ];
}
