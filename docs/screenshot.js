// Makes the README's picture: starts a cluster, kills a master under load, and waits until all is well again.
// `make screenshot` runs it as: screenshot.js LAB CHROMIUM PICTURE

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { chromium } = require("playwright-core");

/** The time for which the graphs fill before the kill, and again after the recovery. */
const CALM_MS = 25_000;

/**
 * The first group of a pattern in the output of `redoubt-lab up`.
 * @param {string} said
 * @param {RegExp} pattern
 * @returns {string}
 */
function find(said, pattern) {
  const found = said.match(pattern);
  if (!found) throw new Error(`redoubt-lab up has printed nothing like ${pattern}:\n${said}`);
  return found[1];
}

/**
 * Writes keys until `signal` aborts, with the command that `up` has printed for a node that is not killed.
 * @param {string} said
 * @param {AbortSignal} signal
 */
async function write(said, signal) {
  const line = `${find(said, /(export REDISCLI_AUTH=.*)/)}; exec ${find(said, /node-2 +(redis-cli .*?) {3}/)}`;
  const client = spawn("sh", ["-c", line], { stdio: ["pipe", "pipe", "inherit"] });
  // Each tag belongs to one shard. The steady writes go only to that node's.
  for (const tag of "abc") {
    client.stdin.write(`MSET ${Array.from({ length: 2000 }, (_, number) => `{${tag}}${number} 0`).join(" ")}\n`);
  }
  for (let number = 0; !signal.aborted; number++) {
    client.stdin.write(`INCR {c}${number}\n`);
    await Promise.all([once(client.stdout, "data"), sleep(5)]);
  }
  client.stdin.end();
  await once(client, "exit");
}

/** @param {string[]} words The command line's arguments. */
async function main([lab, executablePath, path]) {
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  const words = "up --init --mode cluster --console --restart-after-ms 6000".split(" ");
  const up = spawn(lab, words, { stdio: ["ignore", "pipe", "inherit"] });
  process.on("exit", () => up.kill("SIGINT"));
  let said = "";
  up.stdout.on("data", (text) => (said += text));
  while (!said.includes("Ctrl-C") && up.stdout.readable) await sleep(100);

  const load = new AbortController();
  const writer = write(said, load.signal);
  await sleep(CALM_MS);
  process.kill(Number(find(said, /kill -9 (\d+)/)), "SIGKILL");
  await sleep(CALM_MS);
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, deviceScaleFactor: 1.5 });
  page.setDefaultTimeout(90_000);
  await page.goto(find(said, /(http:\S+)/));
  for (const selector of [".live #verdict.good", "li.failover"]) await page.locator(selector).first().waitFor();
  await page.screenshot({ path, fullPage: true });
  load.abort();
  await Promise.all([writer, browser.close()]);
  up.kill("SIGINT");
}

main(process.argv.slice(2));
