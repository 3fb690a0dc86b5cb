// Runs main.js in a scratch repository, with stub-lab.js for the programs: node --test docs/figures/test.js

const assert = require("node:assert/strict");
const { spawn, spawnSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const { test } = require("node:test");
const { PROGRAMS } = require("./measure");
const { PEERS, plan } = require("./plan");

const MAIN = [`${__dirname}/main.js`, "build", "target", "3"];
const SCENARIOS = ["blackout", "blocked-port", "hang", "kill", "lost-volume", "published", "zone"];

/** @param {import("node:test").TestContext} context */
function repository(context) {
  const root = fs.mkdtempSync(`${os.tmpdir()}/redoubt figures-`);
  context.after(() => fs.rmSync(root, { recursive: true }));
  for (const folder of ["build", "docs", "target/peers"]) fs.mkdirSync(`${root}/${folder}`, { recursive: true });
  for (const file of ["README.md", ...SCENARIOS.map((name) => `configs/lab/${name}.yaml`)]) {
    fs.cpSync(`${__dirname}/../../${file}`, `${root}/${file}`);
  }
  const stub = `#!${process.execPath}\nrequire(${JSON.stringify(`${__dirname}/stub-lab.js`)});\n`;
  for (const file of [...PROGRAMS.map((name) => `build/${name}`), ...PEERS.map((name) => `target/peers/${name}`)]) {
    fs.writeFileSync(`${root}/${file}`, stub, { mode: 0o755 });
  }
  return {
    root,
    /** @type {(file: string) => string} */
    read: (file) => fs.readFileSync(`${root}/${file}`, "utf8"),
    /** @type {(parts: string[], env?: NodeJS.ProcessEnv) => {status: number | null, stderr: string}} */
    run: (parts, env = {}) => spawnSync(process.execPath, [...MAIN, ...parts], { cwd: root, env, encoding: "utf8" }),
  };
}

test("the manual is written only when all is measured, and shows the bad results too", (context) => {
  const { root, read, run } = repository(context);
  const before = read("README.md");
  const failed = run([], { FAIL: "bench vip" });
  assert.equal(failed.status, 1);
  assert.match(failed.stderr, /crashes\/vip: the lab ended with 1: see .*lab\.log/);
  assert.match(read("target/figures/figures.md"), /crashes\/vip has not been measured/);
  assert.deepEqual([fs.readdirSync(`${root}/docs`), read("README.md")], [[], before]);

  assert.equal(run(["crashes"]).status, 0);
  assert.equal(read("target/figures/calls").trim().split("\n").length, plan(root).length);
  const [page, readme] = [read("docs/figures.md"), read("README.md")];
  for (const expected of [
    "| The master is killed. | 60 (900) | 60 (900) | 60 (900) |",
    "| An in-sync replica hangs. | 60 (900), **4 lost** |",
    "| `lost-volume` | 3 s | 1,000 | 2,000† (**?**) | 3,000 |",
    "| `published` | 3 s | 1,000 | 2,000 (**7**) | 3,000 | - | - | - |",
    "did not recover: `blackout` in both modes.",
    "sooner: `hang` in both modes.",
    "| without pipelines | 100 | 200 | 50 | 0.50 |",
    "| `get` | GET | 3.00 | 2.00 | 6.00 | **1.50** |",
    "| some 1 | >15 / 1.0 |",
  ]) {
    assert.ok(page.includes(expected), `${expected} is not in:\n${page}`);
  }
  assert.doesNotMatch(page + read("docs/figures.svg"), /{{|NaN|undefined|not been measured|redoubt figures-/);
  assert.equal(read("docs/figures.svg").match(/does not apply/g)?.length, 2);
  assert.match(readme, /it lost 0 of 1,000 writes, where Redis 8.8 lost 14 of 1,000/);
  assert.match(readme, /\| 60 ms \| 2,000 ms \| 3,000 ms \|/);
  assert.equal(run([]).status, 0);
  assert.deepEqual([read("docs/figures.md"), read("README.md")], [page, readme]);
});

test("an interrupted run goes on with the step that it was in", async (context) => {
  const { root, read, run } = repository(context);
  const main = spawn(process.execPath, [...MAIN, "node"], { cwd: root, env: { HANG: "bench memory" } });
  main.stdout.on("data", (said) => said.includes("hanging") && main.kill());
  assert.deepEqual(await once(main, "close"), [1, null]);
  assert.equal(run(["node"]).status, 0);
  assert.deepEqual(read("target/figures/calls").match(/^bench \w+/gm), ["bench speed", "bench memory", "bench saves"]);
});

test("an unknown part, another build and a missing program are refused", (context) => {
  const { root, run } = repository(context);
  assert.match(run(["speed"]).stderr, /there is no part 'speed': choose from scenarios, crashes/);
  assert.equal(run(["scenarios/kill"]).status, 0);
  fs.appendFileSync(`${root}/build/redoubt-sentinel`, "\n");
  assert.match(run([]).stderr, /has results of another build or machine \(9\.9\.9 on /);
  fs.rmSync(`${root}/build/redoubtctl`);
  assert.match(run([]).stderr, /there is no .*redoubtctl: run 'make lab'/);
});
