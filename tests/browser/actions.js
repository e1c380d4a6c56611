// Uses the buttons of a console that tests/backup/time_travel/console_actions.rs or rows/mistakes.rs has prepared.
//
// usage: node actions.js URL ADMIN_TOKEN STEP...

const assert = require("node:assert/strict");
const session = require("./session.js");

const [url, token, ...steps] = process.argv.slice(2);
const headers = { authorization: `Bearer ${token}` };
let page, inspect;

const sees = (text, within = "#status, #page, dialog") =>
  page.locator(within).getByText(text).filter({ visible: true }).first().waitFor();
const button = (name) => page.getByRole("button", { name, exact: true }).first();
const press = (name) => button(name).click();
const runs = async () => (await (await fetch(`${url}/api/v1/actions`, { headers })).json()).runs;

async function signIn() {
  await page.goto(`${url}/#jobs`);
  // a console with a private key asks at once
  await button("Enter the admin token").or(page.getByRole("dialog")).waitFor();
  assert.equal(await button("Run a drill").count(), 0, "a reader has no button");
  if (!(await page.getByRole("dialog").count())) await press("Enter the admin token");
  await page.getByLabel("Token", { exact: true }).fill(token);
  await page.keyboard.press("Enter");
  await button("Sign out").waitFor();
}

async function drill() {
  const before = (await runs()).length;
  await press("Run a drill");
  await sees(/Restores revision \d+ of timeline 1/, "dialog");
  await inspect("drill-plan");
  assert.equal((await runs()).length, before, "a plan starts nothing");
  await press("Start the drill");
  await sees(/succeeded Drill of revision \d+/);
  await sees(/A restore would take about .* objects/);
  await page.getByRole("row", { name: /^drill .* ok / }).waitFor();
  await inspect("drill-result");
}

/** The real history, and then one with two known minutes, which must not be joined. */
async function charts() {
  const trends = await (await fetch(`${url}/api/v1/trends?period=hour`)).json();
  const interval = (minute, figures) => ({
    ...trends.intervals.at(-1),
    from_ms: trends.from_ms + minute * 60000,
    ...figures,
  });
  const unknown = { rows_rpo_ms: null, metadata_rpo_ms: null, stored_bytes: null, growth_bytes: null, partial: true };
  const known = { rows_rpo_ms: 90000, metadata_rpo_ms: 2000, stored_bytes: 1 << 20, growth_bytes: 0, partial: false };
  const intervals = [interval(10, known), interval(11, unknown), interval(40, { ...known, growth_bytes: -4096 })];

  await page.goto(`${url}/#overview?period=day`);
  await sees(/Last measured: \d/);
  await inspect("trends");
  await page.route("**/trends?period=hour", (route) => route.fulfill({ json: { ...trends, intervals } }));
  await page.getByRole("link", { name: "Hour" }).click();
  await sees("Total while measured: −4.0 KiB");
  for (const [kind, parts] of Object.entries({ rows_rpo_ms: 2, stored_bytes: 2, growth_bytes: 2, unknown: 3 })) {
    const outline = await page.locator(`.trend .${kind}`).first().getAttribute("d");
    assert.deepEqual(outline.match(/[ML]/g), Array(parts).fill("M"), `${kind}: ${outline}`);
  }
  await page.getByText("As a table").click();
  await inspect("trends-with-holes");
}

/** One file of Milvus's bucket is missing. */
async function heal() {
  await press("Heal Milvus's bucket");
  await sees(/copy 1 file .* from the archive/, "dialog");
  await inspect("heal-plan");
  await press("Copy the files back");
  await sees(/succeeded Heal 1 file/);
  await inspect("heal-result");

  await press("Heal Milvus's bucket");
  await sees("Nothing to heal", "dialog");
  assert.ok(await button("Copy the files back").isDisabled());
  await press("Back");
}

/** The collection birds was dropped for the second time. */
async function takeBack() {
  await page.goto(`${url}/#milvus`);
  // the history has both drops; the newest comes first
  while ((await page.getByRole("button", { name: "Restore default.birds", exact: true }).count()) < 2) {
    await page.reload();
    await button("Restore default.birds").waitFor();
  }
  await press("Restore default.birds");
  await sees("Creates default.birds", "dialog");
  await page.getByRole("textbox", { name: "New name" }).fill("<img src=x>");
  assert.ok(await button("Restore the collection").isDisabled(), "the plan is not that of these options");
  await press("Plan again");
  await sees("<img src=x> is not a valid name", "dialog");
  await page.getByRole("textbox", { name: "New name" }).fill("");
  await press("Plan again");
  // Only Milvus 2.3 drops a collection that has an alias.
  await sees(process.env.EYRIE_MILVUS_HOME ? "indexes: " : "aliases: ", "dialog");
  await inspect("take-back-plan");

  await press("Restore the collection");
  await page.getByRole("progressbar", { name: "Progress: Restore default.birds" }).waitFor();
  page.setDefaultTimeout(200000);
  await sees(/(succeeded|incomplete|failed|refused) Restore default.birds/);
  assert.equal((await runs())[0].state, "succeeded");
  await sees(/Restored default.birds from revision \d+/);
  await inspect("take-back-result");
}

/** 600 rows of the collection birds were deleted. `choose` sets an option, whose plan has `planned`. */
async function takeBackDeleted(choose, planned) {
  await page.goto(`${url}/#timeline`);
  await page
    .getByRole("link", { name: /600 rows deleted/ })
    .first()
    .click();
  await press("Restore default.birds");
  await choose();
  await press("Plan again");
  await sees(planned, "dialog");

  const before = (await runs()).length;
  await press("Restore the collection");
  const deadline = Date.now() + 150000;
  let all;
  while ((all = await runs()).length === before || all[0].state === "running") {
    assert.ok(Date.now() < deadline, JSON.stringify(all));
    await page.waitForTimeout(500);
  }
  assert.equal(all[0].state, "succeeded", JSON.stringify(all[0]));
}

const takeBackBeside = () =>
  takeBackDeleted(
    () => page.getByRole("textbox", { name: "New name" }).fill("birds_before"),
    "Creates default.birds_before",
  );

const takeBackInPlace = () =>
  takeBackDeleted(() => page.getByRole("checkbox", { name: /^Replace/ }).check(), "replaces default.birds");

/** 250 rows of the collection birds were deleted, and 10 of them were written again. */
async function undo() {
  await page.goto(`${url}/#timeline`);
  const event = page.getByRole("row", { name: /250 rows deleted/ });
  await event.getByRole("button", { name: "Undo rows deleted in default.birds" }).click();
  page.setDefaultTimeout(90000);
  await sees("240 rows get their earlier values back", "dialog");
  await inspect("undo-plan");

  await page.getByRole("textbox", { name: "From" }).fill("<img src=x>");
  await press("Plan again");
  await sees("use a local time such as", "dialog");
  await press("Back");

  await event.getByRole("button", { name: "Undo rows deleted in default.birds" }).click();
  await press("Undo the writes");
  await sees(/(succeeded|incomplete|failed|refused) Undo writes in default.birds/);
  assert.equal((await runs())[0].state, "succeeded", JSON.stringify((await runs())[0]));
  await sees("240 rows have their earlier values back");
  await inspect("undo-result");
}

/** The jobs that write to the archive or delete from it. */
async function changeArchive() {
  await press("Run full");
  await page.getByRole("row", { name: /^full .* ok / }).waitFor();
  await press("Run expire");
  await page.getByRole("dialog").getByRole("button", { name: "Run expire" }).click();
  await page.getByRole("row", { name: /^expire .* ok / }).waitFor();
}

const STEPS = { drill, charts, heal, takeBack, takeBackBeside, takeBackInPlace, undo, changeArchive };

session(
  url,
  async (...tools) => {
    [page, inspect] = tools;
    await signIn();
    for (const step of steps) await STEPS[step]();
  },
  ["/plans", "/actions", "/actions/{verb}"],
  token,
);
