// The application of `bench clients` with node-redis. ../mod.rs says what a driver does.

const { createClient, createCluster, createSentinel } = require("redis");

async function writer(client) {
  await client.on("error", () => {}).connect();
  return (key, value) => client.rPush(key, value);
}

const access = ({ login, tls }) => (tls ? { ...login, socket: { tls: true, ...tls } } : {});

require("./application.js")("redis", {
  init: () => writer(require(`${process.cwd()}/node_redis.js`).create()),
  proxy: async ([socket], { login }) => {
    const client = createClient({ ...login, socket }).on("error", (error) => console.log(`error ${error}`));
    await client.connect();
    return async (key) => [await client.incr(key), ...(await client.multi().incr(`${key}:a`).incr(`${key}:b`).exec())];
  },
  "sentinel-installed": (addresses, given) => {
    const options = { sentinelClientOptions: access(given), nodeClientOptions: access(given) };
    return writer(createSentinel({ name: "mymaster", sentinelRootNodes: addresses, ...options }));
  },
  "cluster-installed": (addresses, given) =>
    writer(createCluster({ rootNodes: addresses.map((socket) => ({ socket })), defaults: access(given) })),
  "vip-installed": ([address], { login, tls }) => writer(createClient({ ...login, socket: { ...address, tls: true, ...tls } })),
  "vip-recommended": ([address], { login, tls, timeout }) => {
    const reconnectStrategy = (attempt) => Math.min(10 * attempt, 100);
    const socket = { ...address, tls: true, ...tls, connectTimeout: 1000, socketTimeout: timeout, reconnectStrategy };
    return writer(createClient({ ...login, pingInterval: 500, socket }));
  },
  "sentinel-recommended": (addresses, { timeout }) => {
    const client = createSentinel({
      name: "mymaster",
      sentinelRootNodes: addresses,
      sentinelClientOptions: { socket: { connectTimeout: timeout } },
      nodeClientOptions: { socket: { connectTimeout: timeout } },
    });
    return writer(client);
  },
  "cluster-recommended": (addresses, { timeout }) => {
    const client = createCluster({
      rootNodes: addresses.map((socket) => ({ socket })),
      topologyRefreshOnReconnectionAttemptStrategy: 1,
      commandOptions: { timeout },
      defaults: {
        pingInterval: 250,
        socket: {
          connectTimeout: timeout,
          socketTimeout: timeout,
          reconnectStrategy: (attempt) => Math.min(10 * attempt, 100),
        },
      },
    });
    return writer(client);
  },
});
