// An application of the soak, through the file that `init` writes for a library: soak.js ioredis|node_redis.
// tests/python/soak.py checks its writes.

const library = process.argv[2];
const file = require(`${process.cwd()}/${library}.js`);
const complain = (error) => console.log(new Date(), String(error));

async function main() {
  // This timer keeps Node.js running while a client has no socket.
  setInterval(() => {}, 1000);
  const client = (file.connect ?? file.create)().on("error", complain);
  if (file.create) await client.connect();
  for (let n = 0; ; n++) {
    const write = (client.setbit ?? client.setBit).call(client, `{${"abc"[n % 3]}}${library}`, n, 1);
    await write.then(() => console.log("ok", n), complain);
    await new Promise((resume) => setTimeout(resume, 50));
  }
}

main();
