// Increments 20 counters over TLS and prints them: tls.js sentinel|cluster PORT CA_FILE CERT_FILE KEY_FILE

const fs = require("fs");
const Redis = require("ioredis");

const [mode, port, ...files] = process.argv.slice(2);
const [ca, cert, key] = files.map((file) => fs.readFileSync(file));
const tls = { ca, cert, key };
const guides = [{ host: "127.0.0.1", port: Number(port) }];
const client =
  mode === "cluster"
    ? new Redis.Cluster(guides, { redisOptions: { tls } })
    : new Redis({ name: "mymaster", sentinels: guides, tls, sentinelTLS: tls, enableTLSForSentinelMode: true });

Promise.all(Array.from({ length: 20 }, (_, number) => client.incr(`n${number}`))).then((counts) => {
  console.log(counts.join(" "));
  client.disconnect();
});
