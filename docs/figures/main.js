// `make figures`: measures what is still missing, and writes the manual's figures once all results are there.
// It runs in the repository's root as: main.js BUILD TARGET JOBS [PART or STEP …]

const fs = require("node:fs");
const { distinct } = require("./format");
const { Store } = require("./measure");
const { readme, writePage } = require("./pages");
const { PARALLEL, partOf, plan } = require("./plan");

/** @typedef {import("./plan").Step} Step */

/** @type {(line: string) => void} */
const say = (line) => console.log(`${(process.uptime() / 60).toFixed(1).padStart(5)} min  ${line}`);

/** @type {(error: unknown) => string} */
const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Runs the steps part by part. A step that fails does not stop the others. Returns the failures.
 * @type {(store: Store, steps: Step[], jobs: number) => Promise<string[]>}
 */
async function measure(store, steps, jobs) {
  const stop = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.once(signal, () => stop.abort());
  /** @type {string[]} */
  const failures = [];
  for (const part of distinct(steps.map(partOf))) {
    const waiting = steps.filter((step) => partOf(step) === part).values();
    const work = async () => {
      for (const step of waiting) {
        if (stop.signal.aborted) return;
        const name = `[${steps.indexOf(step) + 1}/${steps.length}] ${step.name}`;
        /** @type {(line: string) => void} */
        const show = (line) => {
          // Of steps that run side by side, only the outcome of each round is shown.
          if (part !== PARALLEL || /\[\d+\/\d+\]/.test(line)) say(`${name}: ${line}`);
        };
        say(`${name} begins`);
        try {
          await store.measure(step, show, stop.signal);
          say(`${name} is done`);
        } catch (error) {
          if (stop.signal.aborted) return;
          failures.push(`${step.name}: ${messageOf(error)}`);
          say(`${name} has failed`);
        }
      }
    };
    await Promise.all(Array.from({ length: part === PARALLEL ? jobs : 1 }, work));
  }
  return stop.signal.aborted ? [...failures, "interrupted: the same command goes on from here"] : failures;
}

/** @type {(store: Store, steps: Step[]) => void} */
function publish(store, steps) {
  const results = steps.flatMap((step) => store.result(step) ?? []);
  for (const { name, warnings } of results.filter((result) => result.warnings.length)) {
    say(`${name}: ${warnings.join("; ")} (to measure it again, delete ${store.folder}/${name})`);
  }
  writePage(results, store.origin(), store.folder);
  const missing = distinct(steps.filter((step) => !store.result(step)).map(partOf));
  if (missing.length) {
    say(`The results so far are in ${store.folder}/figures.md. The manual waits for: ${missing.join(" ")}`);
    return;
  }
  fs.writeFileSync("README.md", readme(results, fs.readFileSync("README.md", "utf8")));
  writePage(results, store.origin(), "docs");
  say("Wrote docs/figures.md, docs/figures.svg and the figures of README.md.");
}

async function main() {
  const [build, target, jobs, ...asked] = process.argv.slice(2);
  if (!/^[1-9]$/.test(jobs)) throw new Error(`JOBS is '${jobs}': choose 1 to 9 scenarios at once`);
  const steps = plan(".");
  /** @type {(step: Step, name: string) => boolean} */
  const isNamed = (step, name) => name === step.name || name === partOf(step);
  const unknown = asked.find((name) => !steps.some((step) => isNamed(step, name)));
  if (unknown) {
    const parts = distinct(steps.map(partOf)).join(", ");
    throw new Error(`there is no part '${unknown}': choose from ${parts}, or one step such as scenarios/kill`);
  }
  const store = new Store(target);
  store.prepare(".", build);
  const chosen = steps.filter((step) => !asked.length || asked.some((name) => isNamed(step, name)));
  const failures = await measure(store, chosen.filter((step) => !store.result(step)), Number(jobs));
  publish(store, steps);
  if (failures.length) throw new Error(failures.join("\n"));
}

main().catch((error) => {
  console.error(`make figures: ${messageOf(error)}`);
  process.exitCode = 1;
});
