// Stands in for the programs in test.js. It writes invented results in the lab's formats, and notes each call.
// It fails if its arguments contain $FAIL, and hangs if they contain $HANG.

const fs = require("node:fs");
const path = require("node:path");
const { MODES, SYSTEMS } = require("./plan");

const words = process.argv.slice(2);
const line = words.join(" ");
const systems = Object.keys(SYSTEMS);

/** @type {(value: number) => object} */
const spread = (value) => ({ median: value, values: [value] });

/** @type {(name: string) => object} */
function report(name) {
  const series = (name === "published" ? ["sentinel"] : Object.keys(MODES)).flatMap((mode) =>
    systems.map((system, index) => {
      const isBroken = Number(name === "lost-volume" && index === 1);
      return {
        system,
        mode,
        deployment: mode,
        rounds: 1,
        rounds_not_recovered: isBroken,
        rounds_unchecked: isBroken,
        writes_lost_in_all_rounds: name === "blackout" || index === 1 ? 7 : 0,
        figures: {
          outage_ms: spread(["hang", "blackout"].includes(name) && index === 0 ? 9000 : 1000 * (index + 1)),
          writes_acknowledged: spread(500),
          cpu_percent: spread(1),
        },
      };
    }),
  );
  return { scenario: { name, down_after_ms: 3000 }, warning: null, series };
}

const crashes = ["sigkill", "replica-sigkill", "replica-sigstop"].map((fault) => ({
  rounds: [900, 10, 20, 100].map((outage_ms) => ({ fault, outage_ms, lost: Number(fault === "replica-sigstop") })),
}));
const noticed = { per_second: 1, worst_ms: 1 };
/** @type {Record<string, object[]>} */
const BENCHMARKS = {
  failover: crashes,
  vip: crashes,
  throughput: [1, 16].flatMap((pipeline) =>
    systems.map((system, index) => ({ system, pipeline, per_second: [100, 200, 50][index] })),
  ),
  speed: systems.map((server, index) => ({ server, request: "get", cpu_us: [3, 2, 6][index] })),
  memory: systems.map((server) => ({ server, data: "string", used_per_key: 1, resident_per_key: 2 })),
  saves: systems.map((server) => ({ server, save_ms: 1, extra_mib: 1, idle: noticed, saving: noticed })),
  clients: [null, 1000].map((outage_ms) => (
    { mode: "Sentinel", library: "some", version: "1", fault: "sigkill", rounds: [{ outage_ms }] }
  )),
};

if (line === "--version") {
  console.log("redoubt-node 9.9.9 (speaks Redis 7.2.4)");
} else if (process.env.FAIL && line.includes(process.env.FAIL)) {
  process.exitCode = 1;
} else if (process.env.HANG && line.includes(process.env.HANG)) {
  console.log("hanging");
  setInterval(() => {}, 1000);
} else {
  const output = words[words.length - 1];
  fs.appendFileSync("calls", `${line}\n`);
  if (words[0] === "compare") {
    fs.mkdirSync(output);
    fs.writeFileSync(`${output}/report.json`, JSON.stringify(report(path.basename(words[3], ".yaml"))));
  } else {
    fs.writeFileSync(output, JSON.stringify(BENCHMARKS[words[1]]));
  }
}
