// Writes until standard input ends: failovers.js NAME SENTINEL_PORT..., or failovers.js --cluster PORT...
//
// One client object for the whole time; what it acknowledged is read back through it at the end.

const { setTimeout: pause } = require("node:timers/promises");
const Redis = require("ioredis");

const [name, ...ports] = process.argv.slice(2);
const addresses = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const throughSentinels = {
  name,
  sentinels: addresses,
  // A master that hangs closes no connection. (The option failoverDetector would do too, but ioredis 5
  // ends its client when +switch-master arrives while it is asking the Sentinels.)
  socketTimeout: 500,
  maxRetriesPerRequest: null,
  sentinelRetryStrategy: () => 20,
  retryStrategy: () => 20,
  reconnectOnError: (error) => error.message.startsWith("READONLY"),
};
const master = name === "--cluster" ? new Redis.Cluster(addresses) : new Redis(throughSentinels);
// Each lost connection is reported here too; what counts is what becomes of the commands.
master.on("error", () => {});

// In a cluster, these keys lie in slot 0.
const PREFIX = "{3560}write";

let stop = false;
process.stdin.on("end", () => (stop = true)).resume();

async function main() {
  const acknowledged = [];
  let errors = 0;
  for (let number = 1; !stop; number++) {
    // A number is never used twice: what failed may have been executed all the same.
    try {
      await master.set(`${PREFIX}:${number}`, number);
      await master.set("progress", number);
      acknowledged.push(number);
      await pause(1);
    } catch {
      errors++;
      await pause(10);
    }
  }
  let missing = 0;
  for (let start = 0; start < acknowledged.length; start += 500) {
    const batch = acknowledged.slice(start, start + 500);
    const found = await master.mget(batch.map((n) => `${PREFIX}:${n}`));
    missing += batch.filter((n, at) => found[at] !== String(n)).length;
  }
  console.log(`acknowledged=${acknowledged.length} missing=${missing} errors=${errors}`);
  process.exit(0);
}

main();
