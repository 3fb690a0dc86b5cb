// The application of `bench clients` with ioredis. ../mod.rs says what a driver does.

const Redis = require("ioredis");

function writer(client) {
  client.on("error", () => {});
  return (key, value) => client.rpush(key, value);
}

require("./application.js")("ioredis", {
  init: () => writer(require(`${process.cwd()}/ioredis.js`).connect()),
  proxy: ([address], { login }) => {
    const client = new Redis({ ...address, ...login }).on("error", (error) => console.log(`error ${error}`));
    return async (key) => {
      const count = await client.incr(key);
      const replies = await client.multi().incr(`${key}:a`).incr(`${key}:b`).exec();
      return [count, ...replies.map(([, value]) => value)];
    };
  },
  "sentinel-installed": (addresses, { login, tls }) => {
    const client = new Redis({
      name: "mymaster",
      sentinels: addresses,
      ...login,
      sentinelUsername: login.username,
      sentinelPassword: login.password,
      tls,
      sentinelTLS: tls,
      enableTLSForSentinelMode: Boolean(tls),
    });
    return writer(client);
  },
  "cluster-installed": (addresses, { login, tls }) =>
    writer(new Redis.Cluster(addresses, { redisOptions: { ...login, tls } })),
  "vip-installed": ([address], { login, tls }) => writer(new Redis({ ...address, ...login, tls })),
  "vip-recommended": ([address], { login, tls, timeout }) => {
    const retryStrategy = (attempt) => Math.min(10 * attempt, 100);
    return writer(new Redis({ ...address, ...login, tls, connectTimeout: 1000, socketTimeout: timeout, retryStrategy }));
  },
  "sentinel-recommended": (addresses, { timeout }) => {
    const client = new Redis({
      name: "mymaster",
      sentinels: addresses,
      connectTimeout: timeout,
      socketTimeout: timeout,
      sentinelCommandTimeout: timeout,
      retryStrategy: (attempt) => Math.min(10 * attempt, 100),
      reconnectOnError: (error) => error.message.startsWith("READONLY"),
    });
    return writer(client);
  },
  "cluster-recommended": (addresses, { timeout }) => {
    const client = new Redis.Cluster(addresses, {
      slotsRefreshTimeout: timeout,
      redisOptions: { connectTimeout: timeout, socketTimeout: timeout },
    });
    return writer(client);
  },
});
