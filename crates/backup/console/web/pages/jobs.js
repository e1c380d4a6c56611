// Actions and jobs: progress, results, schedule and log, and for an admin the buttons.

import * as actions from "../actions.js";
import * as api from "../api.js";
import { fill, h } from "../dom.js";
import { SECOND, bytes, count, duration, now, number, plain, time } from "../format.js";
import {
  announce,
  ask,
  askForToken,
  badge,
  button,
  card,
  failure,
  note,
  p,
  prose,
  region,
  row,
  table,
  timeColumn,
} from "../widgets.js";

const LEVELS = { ok: "ok", failed: "critical", damaged: "critical", never: "muted", unknown: "muted" };
/** The text of the button for each verb of the API. @type {Record<string, string>} */
const LABELS = { run: "Run", cancel: "Cancel", pause: "Pause", resume: "Resume" };
/** What an action does, for those that ask first. @type {Record<string, string>} */
const QUESTIONS = {
  pause: "The job will not start for one hour. The continuous backup keeps running.",
  cancel: "The job stops now, and runs again at its next scheduled time.",
  "run expire":
    "This deletes what the retention policy no longer keeps. `eyrie backup expire --dry-run` lists what would be deleted.",
};

/** @param {Api["Overview"]} overview @returns {Page} */
export function open(overview) {
  const [all, result] = [region(), h("div", { class: "stack" })];
  const runs = region();
  let requests = 0;

  /** @param {string} verb @param {Api["Job"]} job */
  function action(verb, { name }) {
    const title = `${LABELS[verb]} ${name}`;
    const question = QUESTIONS[`${verb} ${name}`] ?? QUESTIONS[verb];
    async function act() {
      await api.post(`/jobs/${name}/${verb}`);
      announce(`${title}: accepted`);
      fill(result);
      requests++;
      update();
    }
    const element = button(
      LABELS[verb],
      () => {
        if (verb === "run" && name === "drill") actions.plan("drill");
        else if (question) ask(title, p(prose(question)), act);
        else act().catch((error) => fill(result, failure(error)));
      },
      title,
    );
    // the focus stays when one of two buttons replaces the other
    element.name = `${name} ${verb === "run" || verb === "cancel" ? "run" : "pause"}`;
    return element;
  }

  /** @param {Api["Job"]} job */
  const buttons = (job) =>
    (job.can_run || job.next_ms !== null) &&
    row(
      job.requested || (job.running && job.can_cancel)
        ? action("cancel", job)
        : !job.running && job.can_run && action("run", job),
      job.next_ms !== null && action(job.paused_until_ms ? "resume" : "pause", job),
    );

  function update() {
    const tick = overview.actions.running && overview.now_ms;
    runs.show([overview.actions, location.hash, tick], async (signal) =>
      actionCard(await api.get("/actions", {}, signal), overview.role === "admin"),
    );
    all.show([overview.jobs, overview.protection.state, overview.drill, requests], async (signal) =>
      overview.jobs
        ? page(await api.get("/jobs", {}, signal), overview.role === "admin" ? buttons : undefined)
        : p(prose("This console runs without an agent. The jobs are in the console of `eyrie agent`.")),
    );
  }
  return { content: [runs.element, result, all.element], update, live: (latest) => ((overview = latest), update()) };
}

/** @param {Api["Actions"]} found @param {boolean} isAdmin */
function actionCard(found, isAdmin) {
  const [newest, ...earlier] = found.runs.map((run) => actions.report(run, isAdmin));
  return card(
    "Actions",
    isAdmin
      ? [note("Each action shows its plan first. Only one action runs at a time."), actions.buttons(found)]
      : row(button("Enter the admin token", askForToken), note("to start actions, and to run, pause or cancel jobs.")),
    newest,
    earlier.length > 0 &&
      h(
        "details",
        {},
        h("summary", {}, count(earlier.length, "earlier action")),
        h("div", { class: "stack" }, earlier),
      ),
  );
}

/** @param {Api["Jobs"]} found @param {Column<Api["Job"]>["show"]} buttons */
function page({ following, objects_waiting, time_zone, jobs, log }, buttons) {
  const line = (/** @type {Api["LogLine"]} */ one) => [
    one.warning && [badge("warning", "warning"), " "],
    prose(one.text),
  ];
  return [
    card(
      "Schedule and results",
      p(
        following ? "The continuous backup is running. " : "Jobs wait until the continuous backup runs. ",
        objects_waiting > 0 && `${count(objects_waiting, "object")} still to be copied.`,
      ),
      table("Jobs", jobs, [
        { title: "Job", value: (job) => job.name, show: (job) => [h("strong", {}, job.name), note(job.description)] },
        { title: "State", value: (job) => job.last.result, show: state },
        { title: "Next run", kind: "short", value: next },
        {
          title: time_zone === "utc" ? "Schedule (UTC)" : "Schedule (agent's time)",
          value: (job) => job.schedule_text,
        },
        ...(buttons ? [{ title: "Actions", show: buttons }] : []),
      ]),
    ),
    card(
      "Log",
      table(
        "Log",
        log,
        [
          timeColumn((one) => one.at_ms),
          { title: "Running job", kind: "short", value: (one) => one.job },
          { title: "Message", value: (one) => plain(one.text), show: line },
        ],
        "No messages since the agent started.",
      ),
    ),
  ];
}

/** @param {Api["Job"]} job */
function state({ name, last, running }) {
  if (!running) {
    return [
      badge(LEVELS[last.result], last.result === "never" ? "never ran" : last.result),
      last.last_run_ms !== null && ` ${time(last.last_run_ms)}`,
      last.detail && p(prose(last.detail)),
    ];
  }
  const { step, step_began_ms, done, total, unit, cancelled } = running;
  const [amount, rate] = [unit === "bytes" ? bytes : number, done / Math.max(1, now() - step_began_ms)];
  return [
    badge("", cancelled ? "stopping" : "running"),
    ` ${step}`,
    h("progress", { "aria-label": `Progress of ${name}`, ...(total ? { value: done, max: total } : {}) }),
    done > 0 &&
      total > 0 &&
      note(
        `${amount(done)} of ${amount(total)}, ${amount(Math.round(rate * SECOND))}/s, ${duration((total - done) / rate)} left`,
      ),
  ];
}

/** @param {Api["Job"]} job */
function next({ requested, paused_until_ms, next_ms, late }) {
  if (requested) return "as soon as possible";
  if (paused_until_ms) return `paused until ${time(paused_until_ms)}`;
  return next_ms === null ? "not scheduled" : late ? `late by ${duration(now() - next_ms)}` : time(next_ms);
}
