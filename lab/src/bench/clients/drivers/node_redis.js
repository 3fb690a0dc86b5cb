// The application of `bench clients` with node-redis. ../mod.rs says what a driver does.

const { createCluster, createSentinel } = require("redis");

async function writer(client) {
  await client.on("error", () => {}).connect();
  return (key, value) => client.rPush(key, value);
}

require("./application.js")("redis", {
  "sentinel-installed": (addresses) => writer(createSentinel({ name: "mymaster", sentinelRootNodes: addresses })),
  "cluster-installed": (addresses) => writer(createCluster({ rootNodes: addresses.map((socket) => ({ socket })) })),
  "sentinel-recommended": (addresses) => {
    const client = createSentinel({
      name: "mymaster",
      sentinelRootNodes: addresses,
      sentinelClientOptions: { socket: { connectTimeout: 500 } },
      nodeClientOptions: { socket: { connectTimeout: 500 } },
    });
    return writer(client);
  },
  "cluster-recommended": (addresses) => {
    const client = createCluster({
      rootNodes: addresses.map((socket) => ({ socket })),
      topologyRefreshOnReconnectionAttemptStrategy: 1,
      commandOptions: { timeout: 500 },
      defaults: {
        pingInterval: 250,
        socket: { connectTimeout: 500, socketTimeout: 500, reconnectStrategy: (attempt) => Math.min(10 * attempt, 100) },
      },
    });
    return writer(client);
  },
});
