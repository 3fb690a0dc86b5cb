// The loop that the drivers for Node.js share. Each of `variants` connects, and returns a function that writes.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");

module.exports = async (library, variants) => {
  const [variant, key, timeout, ...seeds] = process.argv.slice(2);
  if (!variant) return console.log(require(`${library}/package.json`).version);
  const addresses = seeds.map((seed) => seed.split(":")).map(([host, port]) => ({ host, port: Number(port) }));
  const given = { timeout: Number(timeout), login: {}, tls: undefined };
  if (fs.existsSync("password")) {
    given.login = { username: "application", password: fs.readFileSync("password", "utf8").trim() };
    given.tls = { ca: fs.readFileSync("ca.crt") };
  }
  const write = await variants[variant.endsWith("init") ? "init" : variant](addresses, given);
  // A client that has given up holds no socket, and Node.js would end.
  setInterval(() => {}, 1000);
  for (let number = 1; ; number++) {
    try {
      const counts = await write(key, String(number));
      if (variant === "proxy") assert.deepEqual(counts, [number, number, number]);
      console.log(`ok ${number} ${Date.now() / 1000}`);
    } catch (error) {
      console.log(`error ${error}`);
    }
    await pause(10);
  }
};
