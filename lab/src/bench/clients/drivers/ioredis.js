// The application of `bench clients` with ioredis. ../mod.rs says what a driver does.

const Redis = require("ioredis");

function writer(client) {
  client.on("error", () => {});
  return (key, value) => client.rpush(key, value);
}

require("./application.js")("ioredis", {
  "sentinel-installed": (addresses) => writer(new Redis({ name: "mymaster", sentinels: addresses })),
  "cluster-installed": (addresses) => writer(new Redis.Cluster(addresses)),
  "sentinel-recommended": (addresses) => {
    const client = new Redis({
      name: "mymaster",
      sentinels: addresses,
      connectTimeout: 500,
      socketTimeout: 500,
      sentinelCommandTimeout: 500,
      retryStrategy: (attempt) => Math.min(10 * attempt, 100),
      reconnectOnError: (error) => error.message.startsWith("READONLY"),
    });
    return writer(client);
  },
  "cluster-recommended": (addresses) => {
    const client = new Redis.Cluster(addresses, {
      slotsRefreshTimeout: 500,
      redisOptions: { connectTimeout: 500, socketTimeout: 500 },
    });
    return writer(client);
  },
});
