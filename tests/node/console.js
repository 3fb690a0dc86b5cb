// Watches the console in Chromium while a master is killed: console.js SETUP, with the JSON of tests/ctl/console/browser.rs

const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const { setTimeout: sleep } = require("node:timers/promises");
const { chromium } = require("playwright-core");

const setup = JSON.parse(process.argv[2]);
const LIMIT_MS = 90_000;

async function eventually(check) {
  for (const start = Date.now(); ; await sleep(200)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() - start > LIMIT_MS) throw error;
    }
  }
}

function ctl(verb, ...words) {
  const env = { REDOUBTCTL_CONFIG: "/dev/null", REDOUBTCTL_PROBE_TIMEOUT: "5s" };
  return JSON.parse(spawnSync(setup.ctl, [verb, setup.survivor, ...words, "--json"], { env }).stdout);
}

// Returns the number of hosts that may stop.
async function compareWithCanStop(page) {
  const read = (host) => [host.dataset.host, ...[".stop", ".obstacle"].map((it) => host.querySelector(it).textContent)];
  const hosts = await Promise.all((await page.locator(".host").all()).map((host) => host.evaluate(read)));
  assert.equal(hosts.length, 3);
  for (const [host, verdict, why] of hosts) {
    const { ok, error } = ctl("can-stop", host);
    assert.equal(verdict, ok ? "Safe to stop" : "Must not stop");
    assert.equal(why && `${host} must not stop now. ${why}`, error?.replaceAll("`", "") ?? "");
  }
  return hosts.filter(([, , why]) => !why).length;
}

async function namesStayText(page) {
  await page.locator(".zone", { hasText: setup.markup }).waitFor();
  const finding = page.locator(".finding", { hasText: setup.markup });
  assert.equal(await page.locator("main img, [onerror]").count(), 0);
  const command = `redoubtctl user copy '${setup.markup.replace("'", "'\\''")}' --from ${setup.master} --at=${setup.survivor}`;
  // On a busy machine other findings come and go, and move the button.
  await eventually(async () => {
    await finding.locator(".copy:visible").press("Enter");
    assert.equal(await page.evaluate(() => navigator.clipboard.readText()), command);
  });
}

async function keyboardReachesEverything(page) {
  const controls = page.locator(":is(a, button, summary):visible");
  await page.evaluate(() => document.addEventListener("focusin", ({ target }) => (target.wasReached = true)));
  await eventually(async () => {
    await controls.first().focus();
    for (let left = (await controls.count()) - 1; left > 0; left--) await page.keyboard.press("Tab");
    assert.deepEqual(await controls.evaluateAll((all) => all.filter((it) => !it.wasReached).map((it) => it.outerHTML)), []);
  });
}

async function failoverShows(page) {
  const host = page.locator(".host").last();
  await host.locator("> button").press("Enter");
  // The page notes the time itself, since the driver looks only now and then.
  const down = `[data-member="${setup.master}"][aria-label$=down]`;
  await page.evaluate((down) => {
    const note = () => (window.shownAt ??= document.querySelector(down) && Date.now());
    new MutationObserver(note).observe(document, { subtree: true, attributes: true, childList: true });
  }, down);
  const killedAt = Date.now();
  process.kill(setup.masterPid, "SIGKILL");
  await page.locator(down).waitFor();
  console.log(`the killed master showed after ${(await page.evaluate(() => window.shownAt)) - killedAt} ms`);
  const event = page.locator("li.failover", { hasText: `replaced ${setup.master}, which was down` }).first();
  await event.getByText("detection").waitFor();
  await page.locator(`[data-member="${await event.locator("a").textContent()}"][aria-label^=Master]`).waitFor();
  await page.locator(".mark.failover").first().waitFor();
  // The chosen host stays chosen through all updates.
  await host.getByText("If it fails now").waitFor();
  assert.equal(await host.locator("> button:focus").count(), 1);
}

/** An event that the page lacks is to it like a new one. The next must remain the same element, and so stay unfolded. */
async function eventsKeepTheirElements(page) {
  const events = page.locator("#timeline ol > li");
  const [first, second] = [await events.first().elementHandle(), await events.nth(1).elementHandle()];
  const [firstId, secondId] = [await first.getAttribute("id"), await second.getAttribute("id")];
  await first.evaluate((event) => event.remove());
  await page.locator(`[id="${firstId}"]`).waitFor();
  assert.deepEqual(await second.evaluate((event) => [event.isConnected, event.id]), [true, secondId]);
}

async function lostConsoleShows(page) {
  for (const [signal, shown, hidden] of [
    ["SIGSTOP", "#lost", "#verdict"],
    ["SIGCONT", "#verdict", "#lost"],
    ["SIGKILL", "#lost", "#verdict"],
  ]) {
    process.kill(setup.consolePid, signal);
    await page.locator(shown).waitFor();
    await page.locator(hidden).waitFor({ state: "hidden" });
  }
  assert.match(await page.title(), /^Out of date/);
}

async function nothingShowsWithoutTheToken(browser) {
  const page = await browser.newPage();
  // An earlier visit with the token must leave nothing in the browser that stands in for it.
  await page.goto(setup.url, { timeout: LIMIT_MS });
  for (const path of ["/", "/live.js", `/${"0".repeat(32)}/`]) {
    const response = await page.goto(new URL(path, setup.url).href, { timeout: LIMIT_MS });
    assert.equal(response.status(), 403);
    assert.match(await page.locator("body").textContent(), /^The token is missing or wrong\.[^\d]*$/);
  }
  await page.close();
}

async function main() {
  const browser = await chromium.launch({ executablePath: setup.chromium, args: ["--disable-gpu", "--disable-quic"] });
  await nothingShowsWithoutTheToken(browser);
  const page = await browser.newPage({ permissions: ["clipboard-read", "clipboard-write"] });
  page.setDefaultTimeout(LIMIT_MS);
  const [requests, complaints] = [[], []];
  page.on("request", (request) => requests.push(request));
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("console", (message) => message.type() === "error" && complaints.push(message.text()));
  await page.goto(setup.url);

  await namesStayText(page);
  await eventually(async () => assert.equal(await compareWithCanStop(page), 0));
  assert.ok(ctl("user", "copy", setup.markup, "--from", setup.master, "--yes").ok);
  await eventually(async () => assert.equal(await compareWithCanStop(page), 3));
  await keyboardReachesEverything(page);
  await failoverShows(page);
  await eventsKeepTheirElements(page);
  await eventually(() => compareWithCanStop(page));
  await page.setViewportSize({ width: 360, height: 740 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  assert.deepEqual(complaints, []);
  await lostConsoleShows(page);

  assert.equal(requests.filter((request) => request.isNavigationRequest()).length, 1);
  assert.deepEqual(requests.map((request) => request.url()).filter((url) => !url.startsWith(setup.url)), []);
  await browser.close();
}

main();
