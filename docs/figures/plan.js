// What `make figures` measures: its parts, and the lab's command for each of their steps.

const fs = require("node:fs");

/**
 * One command of the lab. The part of its name before the slash is the name of its part.
 * @typedef {{name: string, command: string}} Step
 */

/** The names of the systems in the lab's results, and in the manual. Redoubt comes first. */
const SYSTEMS = { redoubt: "Redoubt", "redis-8.8": "Redis 8.8", "valkey-9.1": "Valkey 9.1" };
const PEERS = Object.keys(SYSTEMS).slice(1);
const MODES = { sentinel: "under Sentinels", cluster: "in a cluster" };
/** The one part whose steps run side by side. They mostly wait, and the others measure finer times or speed. */
const PARALLEL = "scenarios";

// A step runs in target/figures, which has the links `build`, `configs` and `docs`. So commands are alike everywhere.
const ALSO = PEERS.map((peer) => `--also ${peer}=../peers/${peer}`).join(" ");
const SERVERS = `--server redoubt=build/redoubt-node ${ALSO.replaceAll("--also", "--server")}`;

/** @type {(scenario: string, options: string) => string} */
const compare = (scenario, options) => `compare --init --scenario ${scenario}.yaml ${options} ${ALSO}`;

/**
 * All steps, the most important first.
 * @param {string} root the repository
 * @returns {Step[]}
 */
function plan(root) {
  const files = fs.readdirSync(`${root}/configs/lab`).filter((file) => file.endsWith(".yaml"));
  const scenarios = files.map((file) => file.replace(/\.yaml$/, "")).sort();
  return [
    ...scenarios.map((name) => [`scenarios/${name}`, compare(`configs/lab/${name}`, "--netns --rounds 1 --jobs 2")]),
    ["crashes/sentinel", "bench failover --init --rounds 20 --writers 2 --pace-ms 2"],
    ["crashes/cluster", "bench failover --init --rounds 20 --mode cluster --replicas 2"],
    ["crashes/vip", "bench vip --init --rounds 20"],
    ["throughput/sentinel", `bench throughput --rounds 9 --duration-ms 1000 ${ALSO}`],
    ["peers/crash", compare("docs/figures/crash", "--rounds 5 --jobs 6")],
    ["loss/random", compare("configs/lab/random", "--rounds 10 --jobs 6")],
    ["node/speed", `bench speed --rounds 5 --duration-ms 150 ${SERVERS}`],
    ["node/memory", `bench memory ${SERVERS}`],
    ["node/snapshot", `bench saves --keys 1000000 --connections 50 --saves snapshot --rounds 3 ${SERVERS}`],
    ["clients/libraries", "bench clients --rounds 3"],
  ].map(([name, command]) => ({ name, command }));
}

/** @type {(step: Step) => string} */
const partOf = (step) => step.name.split("/")[0];

module.exports = { MODES, PARALLEL, PEERS, SYSTEMS, partOf, plan };
