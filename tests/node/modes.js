// BullMQ and a session store, on one server or on a cluster: modes.js WHICH PORT TAGS MODE.
// TAGS is `tags` or `plain`, and MODE is `cluster` or `single`. The first error ends it.

const { once } = require("node:events");
const Redis = require("ioredis");

const [which, port, tags, mode] = process.argv.slice(2);
const address = { host: "127.0.0.1", port: Number(port) };
const prefixed = (word) => (tags === "tags" ? `{${word}}` : word);
const COUNT = 60;

function fail(error) {
  console.log(error.message);
  process.exit(1);
}

const applications = {
  async bullmq() {
    const { Queue, Worker } = require("bullmq");
    const settings = { maxRetriesPerRequest: null };
    const connection =
      mode === "cluster" ? new Redis.Cluster([address], { redisOptions: settings }) : new Redis({ ...address, ...settings });
    const options = { connection, prefix: prefixed("bull") };
    const queue = new Queue("squares", options).on("error", fail);
    const worker = new Worker("squares", async ({ data: { n } }) => n * n, options).on("error", fail);
    const { promise: done, resolve } = Promise.withResolvers();
    let completed = 0;
    worker.on("completed", () => ++completed === COUNT && resolve());
    for (let n = 0; n < COUNT; n++) await queue.add("square", { n }, { delay: n % 10 ? 0 : 20 });
    await done;
  },

  async sessions() {
    // This package can only be imported, and an import does not look in NODE_PATH by itself.
    const { RedisStore } = await import(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
    const { createClient, createCluster } = require("redis");
    const client =
      mode === "cluster" ? createCluster({ rootNodes: [{ socket: address }] }) : createClient({ socket: address });
    const store = new RedisStore({ client: await client.on("error", fail).connect(), prefix: `${prefixed("sess")}:` });
    const server = require("express")()
      .use(require("express-session")({ store, secret: "test", resave: false, saveUninitialized: false }))
      .get("/visit", ({ session }, answer) => answer.json((session.visits = (session.visits ?? 0) + 1)))
      .get("/look", ({ session }, answer) => answer.json(session.visits))
      .get("/leave", ({ session }, answer) => session.destroy((error) => (error ? fail(error) : answer.json(0))))
      .listen(0, "127.0.0.1");
    await once(server, "listening");
    for (let visitor = 0; visitor < COUNT; visitor++) {
      const headers = {};
      for (const [path, visits] of [["visit", 1], ["visit", 2], ["look", 2], ["leave", 0]]) {
        const answer = await fetch(`http://127.0.0.1:${server.address().port}/${path}`, { headers });
        headers.cookie ??= answer.headers.get("set-cookie").split(";")[0];
        const said = await answer.text();
        if (said !== String(visits)) throw new Error(said);
      }
    }
  },
};

applications[which]().then(() => process.exit(0), fail);
