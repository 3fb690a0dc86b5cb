// The tables about speed and memory, from the JSON of `bench throughput`, `speed`, `memory` and `saves`.
//
// Ratios are taken within each round, as the lab takes them, so that a machine's slow moments drop out.

const { distinct, median, number, sum, table } = require("./format");
const { SYSTEMS } = require("./plan");

/** @typedef {{system: string, pipeline: number, per_second: number}[]} Throughput */
/** @typedef {{per_second: number, worst_ms: number}} Noticed */

const KEYS = Object.keys(SYSTEMS);
const NAMES = Object.values(SYSTEMS);
/**
 * What each row of `bench speed` does.
 * @type {Record<string, string>}
 */
const WORK = {
  get: "GET",
  "set-ex": "SET with an expiry",
  "set-ex-16": "SET with an expiry, pipelined",
  "skewed-16": "three GETs for each SET, on keys with a Zipf distribution",
  "evict-16": "SET that evicts other keys",
  "get-32k": "GET of 32 KiB",
  "set-32k": "SET of 32 KiB",
  "get-256k": "GET of 256 KiB",
  "set-256k": "SET of 256 KiB with an expiry",
  "mixed-sizes": "pipelines of four GETs and two SETs, with values of 100 to 8,000 bytes",
  "hset-16": "HSET on 20,000 hashes of ten fields",
  "hgetall-16": "HGETALL on 20,000 hashes of ten fields",
  "sadd-16": "SADD and SREM on 20,000 sets",
  "zadd-16": "ZADD on 20,000 sorted sets",
  "lpush-16": "LPUSH and RPOP on 20,000 lists",
  "xadd-16": "XADD to 1,000 capped streams",
  transaction: "three writes between MULTI and EXEC, counted as five requests",
  script: "a rate limiter's EVAL",
  "job-queue": "10 clients send LPUSH while 40 wait in BRPOP",
  publish: "PUBLISH to 20 subscribers",
  "publish-16": "PUBLISH to 20 subscribers, pipelined",
  replica: "SET with a replica",
  "replica-16": "SET with a replica, pipelined",
  "aof-16": "SET with an append-only file",
  "tls-get": "GET over TLS",
  "tls-set-16": "SET with an expiry over TLS",
};

/**
 * Each system's requests a second, and then Redoubt's ratio to the better peer.
 * @type {(samples: Throughput, pipeline: number) => string[]}
 */
function rates(samples, pipeline) {
  // This benchmark calls our system `redoubt-node`.
  const [own, ...peers] = KEYS.map((system) =>
    samples.filter((one) => one.system.startsWith(system) && one.pipeline === pipeline).map((one) => one.per_second),
  );
  const ratio = median(own.map((rate, round) => rate / Math.max(...peers.map((peer) => peer[round]))));
  return [...[own, ...peers].map((rounds) => number(median(rounds))), number(ratio, 2)];
}

/** @type {(samples: Throughput) => string} */
function throughput(samples) {
  const rows = [["without pipelines", ...rates(samples, 1)], ["pipelines of 16", ...rates(samples, 16)]];
  return table(["requests a second", ...NAMES, "ratio"], rows);
}

/** @type {(samples: {server: string, request: string, cpu_us: number}[]) => string} */
function speed(samples) {
  const rows = distinct(samples.map((one) => one.request)).map((row) => {
    if (!WORK[row]) throw new Error(`docs/figures/costs.js does not describe the row ${row}: add it to WORK`);
    const [own, ...peers] = KEYS.map((server) =>
      samples.filter((one) => one.server === server && one.request === row).map((one) => one.cpu_us),
    );
    const ratio = Math.max(...peers.map((peer) => median(own.map((cost, round) => cost / peer[round]))));
    const medians = [own, ...peers].map((rounds) => number(median(rounds), 2));
    const shown = number(ratio, 2);
    return { ratio, cells: [`\`${row}\``, WORK[row], ...medians, Number(shown) > 1 ? `**${shown}**` : shown] };
  });
  const mean = Math.exp(sum(rows.map((row) => Math.log(row.ratio))) / rows.length);
  const last = ["geometric mean", "", ...NAMES.map(() => ""), number(mean, 2)];
  return table(["row", "work", ...NAMES, "ratio"], [...rows.map((row) => row.cells), last], 2);
}

/** @type {<T extends {server: string}>(costs: T[]) => T[]} */
const byServer = (costs) => KEYS.flatMap((server) => costs.filter((one) => one.server === server));

/** @type {(costs: {server: string, data: string, used_per_key: number, resident_per_key: number}[]) => string} */
function memory(costs) {
  const rows = distinct(costs.map((one) => one.data)).map((data) => {
    const servers = byServer(costs.filter((one) => one.data === data));
    return [data, ...servers.map((one) => `${number(one.used_per_key)} (${number(one.resident_per_key)})`)];
  });
  return table(["bytes for each", ...NAMES], rows);
}

/** @type {(costs: {server: string, save_ms: number, extra_mib: number, idle: Noticed, saving: Noticed}[]) => string} */
function snapshot(costs) {
  const rows = byServer(costs).map(({ save_ms, idle, saving, extra_mib }, index) => [
    NAMES[index],
    `${number(save_ms / 1000, 1)} s`,
    `${number((100 * saving.per_second) / idle.per_second)}%`,
    `${number(saving.worst_ms)} ms`,
    `${number(extra_mib, 1)} MiB`,
  ]);
  return table(["server", "duration", "throughput meanwhile", "slowest request", "extra memory"], rows);
}

module.exports = { memory, rates, snapshot, speed, throughput };
