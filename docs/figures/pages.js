// Puts the results into the manual: each `{{name}}` of `figures.md.in`, and the marked places of the README.

const fs = require("node:fs");
const { chart } = require("./chart");
const costs = require("./costs");
const faults = require("./faults");
const { number, sum, table } = require("./format");
const { SYSTEMS, partOf } = require("./plan");

/** @typedef {import("./measure").Result} Result */
/** @typedef {import("./measure").Origin} Origin */

class NotMeasured extends Error {}

/** @type {(results: Result[], name: string) => Result} */
function find(results, name) {
  const result = results.find((one) => one.name === name);
  if (!result) throw new NotMeasured(`(${name} has not been measured yet)`);
  return result;
}

/** @type {(results: Result[]) => import("./faults").Report[]} */
const scenarios = (results) => results.filter((one) => partOf(one) === "scenarios").map((one) => one.data);

/**
 * The page of figures. Where a result is missing it says so, which only a preview may do.
 * @type {(results: Result[], origin: Origin) => string}
 */
function page(results, origin) {
  /** @type {(name: string) => any} */
  const data = (name) => find(results, name).data;
  const reports = scenarios(results);
  /** @type {Record<string, (step: string) => string>} */
  const places = {
    version: () => origin.version,
    machine: () => origin.machine,
    command: (step) => `redoubt-lab ${find(results, step).command.replace(/ --(also|server) .*/, " --$1 …")}`,
    crashes: () => faults.crashes(["sentinel", "cluster", "vip"].map((way) => data(`crashes/${way}`))),
    peerCrashes: (step) => faults.peerCrashes(data(step)),
    outages: () => faults.outages(reports),
    harmed: () => faults.harmed(reports),
    misread: () => faults.misread(reports),
    behind: () => faults.behind(reports),
    idle: (step) => faults.idle(reports, data(step)),
    losses: (step) => faults.losses(data(step)),
    libraries: (step) => faults.libraries(data(step)),
    throughput: (step) => costs.throughput(data(step)),
    speed: (step) => costs.speed(data(step)),
    memory: (step) => costs.memory(data(step)),
    snapshot: (step) => costs.snapshot(data(step)),
  };
  return fs.readFileSync(`${__dirname}/figures.md.in`, "utf8").replace(/{{(\w+) ?(.*?)}}/g, (place, name, step) => {
    try {
      return places[name](step);
    } catch (error) {
      if (error instanceof NotMeasured) return error.message;
      throw new Error(`cannot fill ${place} of docs/figures/figures.md.in (${error}): is the lab of this version?`);
    }
  });
}

/**
 * The README with its figures, which stand between `<!-- NAME -->` and `<!-- /NAME -->`.
 * @type {(results: Result[], text: string) => string}
 */
function readme(results, text) {
  /** @type {import("./faults").Report} */
  const random = find(results, "loss/random").data;
  const bySystem = Object.keys(SYSTEMS).map((system) => random.series.filter((one) => one.system === system));
  const lost = bySystem.map(faults.lost);
  const killed = [
    faults.crash(find(results, "crashes/sentinel").data, "sigkill").middle,
    ...faults.inMode(find(results, "peers/crash").data, "sentinel").slice(1).map(faults.outage),
  ].map((ms) => `${number(ms)} ms`);
  const cutOff = faults.inMode(find(results, "scenarios/zone").data, "sentinel");
  /** @type {(pipeline: number) => string[]} */
  const rates = (pipeline) => costs.rates(find(results, "throughput/sentinel").data, pipeline).slice(0, -1);
  const rows = [
    [
      "[writes lost](docs/figures.md#lost-writes) in random faults, with `appendfsync always` and a 1 s failover timeout",
      ...lost,
    ],
    ["[outage](docs/figures.md#crashes) when the master's process is killed, under Sentinels (Redoubt and the peers in separate benchmarks)", ...killed],
    [
      "[outage](docs/figures.md#outages) when the master's zone is cut off, with five hosts (one measurement)",
      ...cutOff.map((one) => `${number(faults.outage(one))} ms`),
    ],
    ["[requests a second](docs/figures.md#the-cost-of-the-in-sync-set) over TLS, with everything on one machine", ...rates(1)],
    ["the same in pipelines of 16", ...rates(16)],
  ];
  const rounds = sum(bySystem[0].map((one) => one.rounds));
  const names = Object.values(SYSTEMS);
  const places = {
    loss: `${rounds}\nrounds of random faults it lost ${lost[0]} writes, where ${names[1]} lost ${lost[1]}`,
    figures: `\n\n${table(["with the files of `init`", ...names], rows)}\n\n`,
  };
  for (const [name, content] of Object.entries(places)) {
    const place = new RegExp(`(?<=<!-- ${name} -->).*(?=<!-- /${name} -->)`, "s");
    if (!place.test(text)) throw new Error(`README.md lacks <!-- ${name} --> or <!-- /${name} -->: put them back`);
    text = text.replace(place, () => content);
  }
  return text;
}

/**
 * Writes the page and its chart into a folder.
 * @type {(results: Result[], origin: Origin, folder: string) => void}
 */
function writePage(results, origin, folder) {
  fs.writeFileSync(`${folder}/figures.md`, page(results, origin));
  fs.writeFileSync(`${folder}/figures.svg`, chart(scenarios(results)));
}

module.exports = { readme, writePage };
