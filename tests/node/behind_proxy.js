// ioredis and node-redis with their default settings, for proxy/libraries.rs: behind_proxy.js PORT

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { createClient } = require("redis");

let isOver = false;

/** Shares one connection among commands, as an application's requests do. */
async function count(name, client, valuesOf) {
  const [n, a, b] = ["n", "a", "b"].map((key) => `${name}:${key}`);
  for (const event of ["error", "reconnecting"]) client.on(event, (why) => assert.fail(`${name}: ${event} ${why}`));
  let [rounds, longest] = [0, 0];
  while (!isOver) {
    const began = performance.now();
    const replies = await Promise.all([client.get(n), client.incr(n), client.multi().incr(a).incr(b).exec()]);
    assert.equal(Number(replies[0]), rounds++);
    assert.deepEqual([replies[1], ...valuesOf(replies[2])], [rounds, rounds, rounds]);
    longest = Math.max(longest, performance.now() - began);
    await sleep(2);
  }
  console.log(`${name}: ${rounds} rounds, the longest of ${(longest / 1000).toFixed(2)} s`);
}

/** ioredis sends a script's text once on each connection, and from then on only its hash. */
async function countByScript(client) {
  client.defineCommand("count", { numberOfKeys: 1, lua: "return redis.call('INCR', KEYS[1])" });
  for (let round = 1; !isOver; round++) {
    const replies = await client.multi().incr("script:a").count("script:b").exec();
    assert.deepEqual(replies.flat(), [null, round, null, round]);
    await sleep(10);
  }
}

async function main() {
  const port = Number(process.argv[2]);
  const [ioredis, nodeRedis] = [new Redis(port), await createClient({ socket: { port } }).connect()];
  process.stdin.on("end", () => (isOver = true)).resume();
  console.log("ready");
  await Promise.all([
    count("ioredis", ioredis, (replies) => replies.map(([, value]) => value)),
    countByScript(ioredis),
    count("node-redis", nodeRedis, (replies) => replies),
  ]);
  ioredis.disconnect();
  nodeRedis.destroy();
}

main();
