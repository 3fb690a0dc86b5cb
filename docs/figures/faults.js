// The tables about faults, from the JSON of `compare`, `bench failover`, `bench vip` and `bench clients`.

const { distinct, median, number, sum, table } = require("./format");
const { MODES, SYSTEMS } = require("./plan");

/**
 * One system in one mode, in a `report.json`.
 * @typedef {object} Series
 * @property {string} system
 * @property {string} mode
 * @property {string} deployment
 * @property {number} rounds
 * @property {number} rounds_not_recovered
 * @property {number} rounds_unchecked
 * @property {number} writes_lost_in_all_rounds
 * @property {Record<string, {median: number, values: number[]}>} figures
 */
/** @typedef {{scenario: {name: string, down_after_ms: number}, warning: string | null, series: Series[]}} Report */
/** @typedef {{rounds: {fault: string, outage_ms: number, lost: number}[]}[]} Crashes */

const NAMES = Object.values(SYSTEMS);
/** A single round's outage varies by about this much. */
const NOISE_MS = 500;
const CRASHES = {
  sigkill: "The master is killed.",
  "replica-sigkill": "An in-sync replica is killed.",
  "replica-sigstop": "An in-sync replica hangs.",
};

/**
 * A mode's series in the order of the systems, or none if the scenario does not have that mode.
 * @type {(report: Report, mode: string) => Series[]}
 */
const inMode = (report, mode) =>
  Object.keys(SYSTEMS).flatMap((system) => report.series.filter((one) => one.system === system && one.mode === mode));

/** @type {(series: Series) => number} */
const outage = (series) => series.figures.outage_ms.median;

/** @type {(series: Series) => string} */
function outageCell(series) {
  const lost = series.rounds_unchecked ? "?" : number(series.writes_lost_in_all_rounds);
  return number(outage(series)) + (series.rounds_not_recovered ? "†" : "") + (lost === "0" ? "" : ` (**${lost}**)`);
}

/** @type {(reports: Report[]) => string} */
function outages(reports) {
  const rows = reports.map((report) => [
    `\`${report.scenario.name}\`${report.warning ? "‡" : ""}`,
    `${report.scenario.down_after_ms / 1000} s`,
    ...Object.keys(MODES).flatMap((mode) => {
      const series = inMode(report, mode);
      return series.length ? series.map(outageCell) : NAMES.map(() => "-");
    }),
  ]);
  const heads = ["Sentinels", "cluster"].flatMap((mode) => [`${mode}: ${NAMES[0]}`, ...NAMES.slice(1)]);
  return table(["scenario", "failover timeout", ...heads], rows);
}

/**
 * Lists the scenarios and modes that meet a condition.
 * @type {(reports: Report[], meets: (series: Series[]) => boolean) => string}
 */
function cases(reports, meets) {
  const found = reports.flatMap((report) => {
    const modes = Object.entries(MODES).filter(([mode]) => inMode(report, mode).length && meets(inMode(report, mode)));
    return modes.length ? [`\`${report.scenario.name}\` ${modes.length > 1 ? "in both modes" : modes[0][1]}`] : [];
  });
  return found.join(", ") || "none";
}

/** @type {(series: Series) => boolean} */
const isUnharmed = (series) => !series.writes_lost_in_all_rounds && !series.rounds_unchecked && !series.rounds_not_recovered;

/** @type {(reports: Report[]) => string} */
const harmed = (reports) => cases(reports, ([own]) => !isUnharmed(own));

/** @type {(reports: Report[]) => string} */
const misread = (reports) => cases(reports, ([own]) => own.figures.stale_reads?.median > 0);

/** @type {(reports: Report[]) => string} */
const behind = (reports) =>
  cases(reports, ([own, ...peers]) => peers.some((peer) => isUnharmed(peer) && outage(peer) + NOISE_MS < outage(own)));

/**
 * The cost at idle, over all scenarios that have the hosts and the timeout of `usual`.
 * @type {(reports: Report[], usual: Report) => string}
 */
function idle(reports, usual) {
  const alike = reports.filter((report) => report.scenario.down_after_ms === usual.scenario.down_after_ms);
  const all = alike.flatMap((report) => report.series);
  const rows = Object.entries(MODES).map(([mode, label]) => [
    label,
    ...inMode(usual, mode).map(({ system, deployment }) => {
      const series = all.filter((one) => one.system === system && one.deployment === deployment);
      return number(median(series.flatMap((one) => one.figures.cpu_percent?.values ?? [])), 1);
    }),
  ]);
  return table(["percent of a core", ...NAMES], rows);
}

/**
 * The writes that some series have lost together. Unreadable keys may hide further losses.
 * @type {(series: Series[]) => string}
 */
function lost(series) {
  const count = number(sum(series.map((one) => one.writes_lost_in_all_rounds)));
  const acknowledged = number(sum(series.flatMap((one) => one.figures.writes_acknowledged.values)));
  return `${series.some((one) => one.rounds_unchecked) ? "at least " : ""}${count} of ${acknowledged}`;
}

/** @type {(report: Report) => string} */
function losses(report) {
  const rows = Object.entries(MODES).map(([mode, label]) => [label, ...inMode(report, mode).map((one) => lost([one]))]);
  return table(["acknowledged writes lost", ...NAMES], rows);
}

/** @type {(times: number[], missing: number) => string} */
const crashCell = (times, missing) =>
  `${number(median(times))} (${number(Math.max(...times))})${missing ? `, **${number(missing)} lost**` : ""}`;

/** @type {(crashes: Crashes, fault: string) => {middle: number, cell: string}} */
function crash(crashes, fault) {
  const rounds = crashes.flatMap((row) => row.rounds).filter((round) => round.fault === fault);
  const times = rounds.map((round) => round.outage_ms);
  return { middle: median(times), cell: crashCell(times, sum(rounds.map((round) => round.lost))) };
}

/** @type {(columns: Crashes[]) => string} */
function crashes(columns) {
  const rows = Object.entries(CRASHES).map(([fault, label]) => [label, ...columns.map((one) => crash(one, fault).cell)]);
  return table(["fault", ...Object.values(MODES), "at the virtual IP"], rows);
}

/** @type {(report: Report) => string} */
function peerCrashes(report) {
  const columns = Object.keys(MODES).map((mode) =>
    inMode(report, mode).map((one) => crashCell(one.figures.outage_ms.values, one.writes_lost_in_all_rounds)),
  );
  const rows = NAMES.map((name, index) => [name, ...columns.map((cells) => cells[index])]);
  return table(["server", ...Object.values(MODES)], rows.slice(1));
}

/** @typedef {{outage_ms: number | null, lost: number, doubled: number}} Noticed */
/** @typedef {Record<"mode" | "library" | "version" | "fault" | "settings", string> & {rounds: Noticed[]}} Library */

/** @type {(all: Library[]) => string} */
function libraries(all) {
  /** @type {(one: Library) => string} */
  const title = (one) => `${one.library} ${one.version}`;
  /** @type {(one: Library) => string} */
  const seconds = (one) => {
    const middle = median(one.rounds.map((round) => round.outage_ms ?? Infinity));
    return middle === Infinity ? ">15" : number(middle / 1000, 1);
  };
  const rows = distinct(all.map(title)).map((library) => [
    library,
    ...Object.keys(MODES).flatMap((mode) =>
      ["sigkill", "sigstop"].map((fault) => {
        const both = all.filter((one) => title(one) === library && one.mode.toLowerCase() === mode && one.fault === fault);
        return both.map(seconds).join(" / ") || "no cluster client";
      }),
    ),
  ]);
  const heads = ["Sentinels", "cluster"].flatMap((mode) => [`${mode}, master killed`, `${mode}, master hangs`]);
  return table(["library", ...heads], rows);
}

module.exports = {
  behind, crash, crashes, harmed, idle, inMode, libraries, losses, lost, misread, outage, outages, peerCrashes,
};
