// Runs the lab, and keeps the result of each step in a folder of its own, so that an interrupted run can go on.
//
// A step is done when its folder has `done.json` with today's command. A step that is done never runs again, whatever
// it has found. `origin.json` names the build and the machine, and results of another origin are never added.

const { execFileSync, spawn } = require("node:child_process");
const { createHash } = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const readline = require("node:readline");
const { PEERS } = require("./plan");

/** @typedef {import("./plan").Step} Step */
/** @typedef {{version: string, machine: string, checksum: string}} Origin */
/** @typedef {Step & {seconds: number, warnings: string[], data: any}} Result */

const PROGRAMS = ["redoubt-node", "redoubt-sentinel", "redoubt-vip-hook", "redoubtctl", "redoubt-lab"];
const STEP_LIMIT_MS = 20 * 60_000;

/** @type {(file: string) => any} */
function readJson(file) {
  try {
    return JSON.parse(fs.readFileSync(file, "utf8"));
  } catch (error) {
    throw new Error(`cannot read ${file} (${error}): delete its folder to measure it again`);
  }
}

/** @type {(file: string, value: unknown) => void} */
function writeJson(file, value) {
  fs.writeFileSync(`${file}.new`, JSON.stringify(value), { flush: true });
  fs.renameSync(`${file}.new`, file);
}

/** @type {(target: string, place: string) => void} */
function link(target, place) {
  fs.mkdirSync(path.dirname(place), { recursive: true });
  if (fs.lstatSync(place, { throwIfNoEntry: false })) fs.unlinkSync(place);
  fs.symlinkSync(target, place);
}

/** The folder with the results of one build on one machine. */
class Store {
  /** @param {string} target cargo's folder, which also has the peers and the client libraries */
  constructor(target) {
    this.target = path.resolve(target);
    this.folder = `${this.target}/figures`;
  }

  /** @returns {Origin} */
  origin() {
    return readJson(`${this.folder}/origin.json`);
  }

  /**
   * Checks that the programs exist and fit the results so far, and makes the links that the commands name.
   * @param {string} root
   * @param {string} build
   */
  prepare(root, build) {
    const own = PROGRAMS.map((name) => path.resolve(build, name));
    const hash = createHash("sha256");
    for (const program of [...own, ...PEERS.map((peer) => `${this.target}/peers/${peer}`)]) {
      const fix = own.includes(program) ? "run 'make lab', or say BUILD=folder" : "run tests/peers";
      if (!fs.existsSync(program)) throw new Error(`there is no ${program}: ${fix}`);
      hash.update(fs.readFileSync(program));
    }
    const version = execFileSync(own[0], ["--version"], { encoding: "utf8" });
    const origin = {
      version: version.replace(/^redoubt-node | \(speaks .*?\)/g, "").trim(),
      machine: `${os.cpus()[0].model.trim()} with ${os.availableParallelism()} cores`,
      checksum: hash.digest("hex"),
    };
    const former = fs.existsSync(`${this.folder}/origin.json`) ? this.origin() : origin;
    if (former.checksum !== origin.checksum || former.machine !== origin.machine) {
      throw new Error(
        `${this.folder} has results of another build or machine (${former.version} on ${former.machine}): ` +
          "name that build with BUILD=folder, or delete the results to begin anew",
      );
    }
    link(path.resolve(build), `${this.folder}/build`);
    for (const name of ["configs", "docs"]) link(path.resolve(root, name), `${this.folder}/${name}`);
    writeJson(`${this.folder}/origin.json`, origin);
  }

  /**
   * @param {Step} step
   * @returns {Result | undefined}
   */
  result(step) {
    const file = `${this.folder}/${step.name}/done.json`;
    const result = fs.existsSync(file) ? readJson(file) : undefined;
    return result?.command === step.command ? result : undefined;
  }

  /**
   * Runs a step, and passes each line of the lab's output to `say`. Throws if the lab could not measure all of it.
   * @param {Step} step
   * @param {(line: string) => void} say
   * @param {AbortSignal} signal
   */
  async measure(step, say, signal) {
    const folder = `${this.folder}/${step.name}`;
    // The logs of an attempt that failed may be the only trace of a rare fault.
    if (fs.existsSync(folder)) fs.renameSync(folder, `${folder}.before-${Date.now()}`);
    fs.mkdirSync(folder, { recursive: true });
    const words = step.command.split(" ");
    const isComparison = words[0] === "compare";
    const raw = isComparison ? `${folder}/run/report.json` : `${folder}/raw.json`;
    const output = isComparison ? ["--out", `${folder}/run`] : ["--json", raw];
    const started = Date.now();
    const lab = spawn(`${this.folder}/build/redoubt-lab`, [...words, ...output], {
      cwd: this.folder,
      env: {
        REDOUBT_TEST_PYTHON: `${this.target}/venv/bin/python`,
        REDOUBT_TEST_NODE_MODULES: `${this.target}/npm/node_modules`,
        ...process.env,
        REDOUBT_NODE_BIN: undefined,
        REDOUBT_SENTINEL_BIN: undefined,
      },
      stdio: ["ignore", "pipe", "pipe"],
      timeout: STEP_LIMIT_MS,
      signal,
    });
    /** @type {string[]} */
    const warnings = [];
    for (const input of [lab.stdout, lab.stderr]) {
      readline.createInterface({ input }).on("line", (line) => {
        fs.appendFileSync(`${folder}/lab.log`, `${line}\n`);
        if (/^(Warning: |leaving out )/.test(line)) warnings.push(line);
        say(line);
      });
    }
    const [status, killedBy] = await once(lab, "close");
    if (status !== 0) throw new Error(`the lab ended with ${killedBy ?? status}: see ${folder}/lab.log`);
    const leftOut = warnings.find((line) => line.startsWith("leaving out "));
    if (leftOut) throw new Error(`${leftOut}: see ${folder}/lab.log`);
    writeJson(`${folder}/done.json`, { ...step, seconds: (Date.now() - started) / 1000, warnings, data: readJson(raw) });
  }
}

module.exports = { PROGRAMS, Store };
