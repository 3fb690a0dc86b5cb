// The loop that the drivers for Node.js share. Each of `variants` connects, and returns a function that writes.

const { setTimeout: pause } = require("node:timers/promises");

module.exports = async (library, variants) => {
  const [variant, key, ...ports] = process.argv.slice(2);
  if (!variant) return console.log(require(`${library}/package.json`).version);
  const write = await variants[variant](ports.map((port) => ({ host: "127.0.0.1", port: Number(port) })));
  // A client that has given up holds no socket, and Node.js would end.
  setInterval(() => {}, 1000);
  for (let number = 1; ; number++) {
    try {
      await write(key, String(number));
      console.log(`ok ${number} ${Date.now() / 1000}`);
    } catch (error) {
      console.log(`error ${error}`);
    }
    await pause(10);
  }
};
