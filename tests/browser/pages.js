// Goes through each page of the console that tests/backup/time_travel/console.rs has prepared, and prints the commands that it
// shows for the moment before the drop.
//
// usage: node pages.js URL ADMIN_TOKEN HOSTILE_NAME_AS_SHOWN PROCESS_ID

const assert = require("node:assert/strict");
const fs = require("node:fs");
const session = require("./session.js");

const [url, token, hostile, pid] = process.argv.slice(2);
let page, inspect;

const sees = (text) =>
  page.locator("#status, #page, dialog").getByText(text).filter({ visible: true }).first().waitFor();
/** Waits until the page shows its address. Before that, a key could go to an element of the previous page. */
const settled = () =>
  page.waitForFunction(() => window.handledHash === location.hash && !document.querySelector("[aria-busy]"));
/** Waits until the chart is drawn, which happens in the next frame. */
const drawn = () => settled().then(() => page.evaluate(() => new Promise(requestAnimationFrame)));
// Links and buttons are used with the keyboard.
const activate = (role, name, within) =>
  settled().then(() => within.getByRole(role, { name, exact: true }).first().press("Enter"));
const follow = (name) => activate("link", name, page);
const press = (name, within = page) => activate("button", name, within);
const parameter = (name) => new URLSearchParams(page.url().split("?")[1]).get(name);

async function enter(label, text) {
  await settled();
  await page.getByLabel(label, { exact: true }).fill(text);
  await page.keyboard.press("Enter");
}

async function exportsText(table) {
  const [download] = await Promise.all([page.waitForEvent("download"), press(`${table} as CSV`)]);
  const csv = fs.readFileSync(await download.path(), "utf8");
  assert.ok(csv.includes(`\r\n"'${hostile.replaceAll('"', '""')}"`), csv);
}

/** Measured in one step, since each redraw replaces the element. */
const gapShown = (chart) =>
  chart.evaluate((element) => {
    element.scrollIntoView();
    const { x, y, width, height } = element.querySelector(".gap").getBoundingClientRect();
    return { width, center: [x + width / 2, y + height / 2] };
  });

async function overview() {
  await page.goto(url);
  await sees(/You can restore any point in time.*in 1 gap/);
  await Promise.all([sees("1 failing"), sees("leader: eyrie"), sees("full snapshot")]);
  await Promise.all([sees("Rows you would lose"), sees("Metadata you would lose"), sees("is not encrypted")]);
  await Promise.all(["Full snapshots and restores", /Last measured: \d/, /rows \(thick line\)/].map(sees));
  const bytes = await page.evaluate(() =>
    performance.getEntries().reduce((sum, one) => sum + (one.transferSize ?? 0), 0),
  );
  assert.ok(bytes > 10_000 && bytes < 200_000, `${bytes} bytes`);
  await inspect("overview");
}

async function timeline() {
  await follow("Timeline");
  await follow(`collection ${hostile} dropped (0 rows)`);
  await sees(/--collections=\$'default\.=/);
  const quoted = await page.getByText("milvus-backup move").textContent();
  await follow("collection birds dropped (3,000 rows)");
  await Promise.all([sees("--collections=default.birds"), sees("4,100 rows")]);
  await page.getByRole("listitem").getByText("collection birds dropped").waitFor();
  const commands = await page.locator("#page .command code").allTextContents();
  await press("Copy", page.locator("#page"));
  await page.getByRole("status").getByText("Copied").waitFor();
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), commands[0]);
  await inspect("timeline");

  const [before, chart] = [parameter("at"), page.getByRole("application")];
  await chart.press("ArrowLeft");
  await page.waitForURL(() => Number(parameter("at")) < Number(before));
  await settled();
  await chart.press("-");
  await page.waitForURL(() => parameter("from") !== null);
  await drawn();
  await page.mouse.click(...(await gapShown(chart)).center);
  await sees(/cannot be restored.*Nearest: revision/);
  await press("Year");
  await page.waitForURL(() => parameter("to") - parameter("from") > 3e10);
  await page.reload();
  await sees(": 1 gap, ");
  await drawn();
  assert.ok((await gapShown(chart)).width >= 2, "a short gap stays visible");
  console.log(JSON.stringify({ commands, quoted }));
  return before;
}

async function milvus(before) {
  await follow("Milvus");
  await sees(/1 collection with 1,100 flushed rows .* now/);
  await enter("Point in time", before);
  await follow("birds");
  await Promise.all(["FloatVector, dim 32", "IVF_FLAT", "_default", "rows flushed in birds"].map(sees));
  await inspect("milvus");
  await follow(`collection ${hostile} dropped (0 rows)`);
  await follow("2 collections");
  await follow(hostile);
  await sees(`default.${hostile}`);
  await exportsText("Collections");
}

async function keys(before) {
  await follow("Keys");
  await follow(hostile);
  await page.getByLabel("Value").getByText(hostile).waitFor();
  await exportsText("Keys");
  await inspect("hostile");
  for (const part of ["by-dev/", "meta/", "root-coord/", "credential/", "users/", "root"]) await follow(part);
  await sees("may be a secret");
  await page.goto(`${url}/#keys?at=${before}&find=meta/root-coord/database/collection-info`);
  await follow(/collection-info\/1\/\d{18}/);
  await sees('"name": "birds"');
  await settled();
  for (const change of await page.locator("summary").all()) await change.press("Enter");
  await sees(/\+\s+"state": 2/);
  await inspect("keys");
}

async function cluster() {
  await follow("Cluster");
  await Promise.all(["The leader is eyrie", "of 2.0 GiB", "Last: p50", "Checked at"].map(sees));
  await inspect("cluster");
}

async function jobs() {
  const dialog = page.getByRole("dialog");
  await follow("Jobs");
  await sees("missing.yaml");
  await press("Enter the admin token");
  await enter("Token", "not the token");
  await sees("The token is wrong");
  await inspect("token");
  await enter("Token", token);
  await press("Pause full");
  await press("Pause full", dialog);
  await sees("paused until");
  await press("Run verify-data");
  await sees(/verify-data ended after .* ok/);
  await press("Run drill");
  await sees("Runs agent.drill-command against that store");
  await press("Start the drill", dialog);
  await sees("running the command");
  await Promise.all(["At 03:40, on day 1", "Reads every byte of the archive"].map(sees));
  await inspect("jobs");
  await press("Cancel the action");
  await press("Cancel the action", dialog);
  await sees("The action was cancelled");
}

async function silence() {
  process.kill(Number(pid), "SIGSTOP");
  await sees("Eyrie has not responded since").finally(() => process.kill(Number(pid), "SIGCONT"));
  await sees("You can restore any point in time");
}

session(url, async (...tools) => {
  [page, inspect] = tools;
  await page.addInitScript(() => {
    const note = (url) => (window.handledHash = new URL(url).hash);
    note(location.href);
    addEventListener("hashchange", (event) => note(event.newURL));
  });
  await overview();
  const before = await timeline();
  for (const step of [milvus, keys, cluster, jobs, silence]) await step(before);
});
