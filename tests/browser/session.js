// A browser on the console. It checks every response against the API's definition, and fails on every error of a page.

const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const Ajv = require("ajv/dist/2020");
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const LOOKS = { dark: [1280, "dark"], phone: [375, "light"], light: [1280, "light"] };

/** The beginnings of the parts of a page that hide some of their content. Runs in the browser. */
function cutOff() {
  const hides = (one) =>
    getComputedStyle(one).overflow !== "visible" &&
    (one.scrollHeight > one.clientHeight + 1 || one.scrollWidth > one.clientWidth + 1);
  const parts = [...document.querySelectorAll("#page :is(div, pre, ul, td)")];
  return parts.filter(hides).map((one) => one.textContent.slice(0, 60));
}

/** A part that reloads is dimmed, which may happen at any moment and is no fault of contrast. Runs in the browser. */
function preventDimming() {
  const sheet = new CSSStyleSheet();
  sheet.replaceSync('[aria-busy="true"] { opacity: 1 }');
  document.adoptedStyleSheets = [sheet];
}

/** Runs `steps` with a page. Afterwards, each of the `routes` must have been used; by default, all of the API. */
module.exports = async function session(url, steps, routes, token) {
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  const definition = await (await fetch(url + "/api/v1/openapi.json", { headers })).json();
  for (const schema of Object.values(definition.components.schemas)) schema.additionalProperties = false;
  const ajv = new Ajv({ strict: false }).addSchema(definition, "api");
  const executablePath = execSync("command -v chromium", { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--no-proxy-server"] });
  const context = await browser.newContext({
    timezoneId: "Europe/Berlin",
    permissions: ["clipboard-read", "clipboard-write"],
  });
  const page = await context.newPage();
  page.setDefaultTimeout(90000);
  const [faults, unused] = [[], new Set(routes ?? Object.keys(definition.paths))];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("dialog", (dialog) => faults.push("a name was executed") && dialog.dismiss());
  page.on(
    "console",
    (line) => line.type() === "error" && !/Failed to load resource/.test(line.text()) && faults.push(line.text()),
  );
  page.on("request", (request) => request.url().includes(url) || faults.push(`a request to ${request.url()}`));
  page.on("response", async (response) => {
    const { pathname, searchParams } = new URL(response.url());
    if (!pathname.startsWith("/api/v1/")) return response.ok() || faults.push(`${pathname} is missing`);
    const path = pathname
      .slice(7)
      .replace(/^\/jobs\/.*/, "/jobs/{job}/{action}")
      .replace(/^\/actions\/.*/, "/actions/{verb}");
    const route = definition.paths[path][response.request().method().toLowerCase()];
    unused.delete(path);
    const nameOf = (one) => definition.components.parameters[one.$ref?.split("/").at(-1)]?.name;
    for (const name of searchParams.keys()) {
      if (!route.parameters.some((one) => nameOf(one) === name)) faults.push(`${path} has no parameter ${name}`);
    }
    const schema = (response.ok() ? route.responses[200] : definition.components.responses.Problem).content[
      "application/json"
    ]?.schema;
    const body = schema && (await response.json().catch(() => null));
    if (body && !ajv.validate("api" + schema.$ref, body)) faults.push(`${path}: ${JSON.stringify(ajv.errors)}`);
  });

  /** Checks the page in each look. EYRIE_SCREENSHOTS names a folder for screenshots. */
  async function inspect(name) {
    await page.evaluate(axe.source);
    await page.evaluate(preventDimming);
    for (const [look, [width, colorScheme]] of Object.entries(LOOKS)) {
      await page.setViewportSize({ width, height: 900 });
      await page.emulateMedia({ colorScheme });
      await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
      const { violations } = await page.evaluate(() => window.axe.run({ preload: false }));
      faults.push(
        ...violations.map((one) => `${name}, ${look}: ${one.id}: ${one.nodes[0].html}: ${one.nodes[0].failureSummary}`),
      );
      if ((await page.evaluate(() => document.documentElement.scrollWidth)) > width)
        faults.push(`${name}, ${look}: too wide`);
      if (look === "phone") faults.push(...(await page.evaluate(cutOff)).map((text) => `${name}: cut off: ${text}`));
      const folder = process.env.EYRIE_SCREENSHOTS;
      if (folder) await page.screenshot({ path: `${folder}/${name}-${look}.png`, fullPage: true, caret: "initial" });
    }
    assert.equal(await page.locator(":is(main, dialog) :is(img, script)").count(), 0);
    assert.doesNotMatch(await page.locator("body").innerText(), /`/);
    assert.doesNotMatch(await page.locator("body").textContent(), /[\u202e\x1b]|undefined|NaN|\[object/);
  }

  try {
    await steps(page, inspect);
    unused.delete("/openapi.json");
    assert.deepEqual([...faults, ...unused], []);
  } catch (error) {
    console.error(faults, page.url(), await page.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
  }
};
