// Packages from npm at their everyday work: applications.js WHICH PORT. Prints what came of it.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const Redis = require("ioredis");

const connection = { host: "127.0.0.1", port: Number(process.argv[3]) };
const range = (count) => [...Array(count).keys()];

const applications = {
  // Plain, delayed and prioritised jobs, and some that fail once, for two workers.
  async bullmq() {
    const { Queue, QueueEvents, Worker } = require("bullmq");
    const JOBS = 10000;
    const queue = new Queue("squares", { connection, streams: { events: { maxLen: 10 * JOBS } } });
    const events = new QueueEvents("squares", { connection, lastEventId: "0" });
    const results = [];
    const { promise: done, resolve } = Promise.withResolvers();
    events.on("completed", ({ returnvalue }) => results.push(returnvalue) === JOBS && resolve());
    const square = async ({ data: { n }, attemptsMade }) => {
      if (n % 100 === 2 && attemptsMade === 0) throw new Error("once");
      return n * n;
    };
    const workers = range(2).map(() => new Worker("squares", square, { connection, concurrency: 50 }));
    const options = [{ delay: 50 }, { priority: 3 }, { attempts: 2 }];
    await queue.addBulk(range(JOBS).map((n) => ({ name: "square", data: { n }, opts: options[n % 100] })));
    await done;
    assert.deepEqual(results.sort((a, b) => a - b), range(JOBS).map((n) => n * n));
    const { completed, ...others } = await queue.getJobCounts();
    assert(Object.values(others).every((count) => count === 0), JSON.stringify(others));
    await Promise.all([...workers, events, queue].map((part) => part.close()));
    return `${completed} jobs`;
  },

  async sessions() {
    // This package can only be imported, and an import does not look in NODE_PATH by itself.
    const { RedisStore } = await import(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
    const client = await require("redis").createClient({ socket: connection }).connect();
    const store = new RedisStore({ client, ttl: 600 });
    const server = require("express")()
      .use(require("express-session")({ store, secret: "test", resave: false, saveUninitialized: false }))
      .get("/visit", ({ session }, answer) => answer.json((session.visits = (session.visits ?? 0) + 1)))
      .get("/leave", ({ session }, answer) => session.destroy(() => answer.json(0)))
      .listen(0, "127.0.0.1");
    await once(server, "listening");
    const get = async (browser, path) => {
      const answer = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: browser });
      browser.cookie ??= answer.headers.get("set-cookie").split(";")[0];
      return answer.json();
    };
    const [ann, bob, visits] = [{}, {}, []];
    for (const browser of [ann, ann, bob, ann]) visits.push(await get(browser, "/visit"));
    await get(ann, "/leave");
    const [left, ...more] = await store.ids();
    assert.deepEqual(more, []);
    assert((await client.ttl(`sess:${left}`)) > 0);
    return `visits ${visits}`;
  },

  // Four processes' worth of requests share one limit.
  async limiter() {
    const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
    const limiters = range(4).map(
      () => new RateLimiterRedis({ storeClient: new Redis(connection), points: 100, duration: 600 }),
    );
    const outcomes = await Promise.allSettled(range(400).map((n) => limiters[n % 4].consume("ann")));
    const refused = outcomes.filter(({ reason }) => reason instanceof RateLimiterRes && reason.msBeforeNext > 0);
    assert.equal((await limiters[0].consume("bob")).remainingPoints, 99);
    return `${outcomes.filter(({ value }) => value).length} passed, ${refused.length} refused`;
  },
};

applications[process.argv[2]]().then((result) => process.stdout.write(`${result}\n`, () => process.exit()));
