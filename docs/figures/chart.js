// The chart of outage and loss: a row for each scenario, and in each mode a panel for each of the two.

const { inMode, outage } = require("./faults");
const { number } = require("./format");
const { MODES, SYSTEMS } = require("./plan");

/** @typedef {import("./faults").Report} Report */
/** @typedef {import("./faults").Series} Series */
/** @typedef {{title: string, width: number, value: (series: Series) => number, mark: (series: Series) => string}} Panel */

/** These stay distinct for colour-blind readers. */
const COLOURS = ["#0072b2", "#d55e00", "#999999"];
const [LEFT, TOP, ROW, BAR, GAP] = [160, 92, 27, 7, 34];
/** @type {Panel[]} */
const PANELS = [
  {
    title: "outage, seconds",
    width: 210,
    value: (series) => outage(series) / 1000,
    mark: (series) => (series.rounds_not_recovered ? "†" : ""),
  },
  {
    title: "writes lost",
    width: 100,
    value: (series) => series.writes_lost_in_all_rounds,
    mark: (series) => (series.rounds_unchecked ? "?" : ""),
  },
];

/** @type {(x: number, y: number, words: string, attributes?: string) => string} */
const text = (x, y, words, attributes = "") =>
  `<text x="${x}" y="${y}" ${attributes}>${words.replaceAll("&", "&amp;").replaceAll("<", "&lt;")}</text>`;

/** @type {(x: number, y: number, width: number | string, height: number | string, fill: string) => string} */
const box = (x, y, width, height, fill) => `<rect x="${x}" y="${y}" width="${width}" height="${height}" fill="${fill}"/>`;

/**
 * The end of an axis: a round number with a round half. Nine in ten of the bars fit, so that a few long ones do not
 * make the others unreadable.
 * @type {(values: number[]) => number}
 */
function axisEnd(values) {
  const sorted = values.filter((value) => value > 0).sort((one, other) => one - other);
  const most = Math.max(sorted[Math.floor(0.9 * sorted.length)] ?? 0, 1);
  const step = 2 * 10 ** Math.floor(Math.log10(most));
  return Math.ceil(most / step) * step;
}

/** @type {(reports: Report[], mode: string, panel: Panel, left: number) => string[]} */
function draw(reports, mode, { title, width, value, mark }, left) {
  const end = axisEnd(reports.flatMap((report) => report.series.map(value)));
  const axis = [0, 0.5, 1].flatMap((share) => [
    box(left + share * width, TOP, 1, reports.length * ROW, "#d0d7de"),
    text(left + share * width, TOP - 5, number(share * end), 'text-anchor="middle" font-size="10"'),
  ]);
  const bars = reports.flatMap((report, row) => {
    const all = inMode(report, mode);
    if (!all.length) return [text(left + 4, TOP + row * ROW + 17, "does not apply", 'font-size="10" fill="#656d76"')];
    return all.flatMap((series, index) => {
      const y = TOP + row * ROW + 2 + index * (BAR + 1);
      // A single lost write still shows.
      const length = value(series) && Math.max(2, Math.round(Math.min(1, value(series) / end) * width));
      const label = (value(series) > end ? `▸${number(value(series))}` : "") + mark(series);
      return [
        ...(length ? [box(left, y, length, BAR, COLOURS[index])] : []),
        ...(label ? [text(left + length + 1, y + BAR, label, 'font-size="8"')] : []),
      ];
    });
  });
  return [text(left, TOP - 22, title), ...axis, ...bars];
}

/** @type {(reports: Report[]) => string} */
function chart(reports) {
  const parts = [box(0, 0, "100%", "100%", "#ffffff")];
  Object.values(SYSTEMS).forEach((name, index) => {
    parts.push(box(LEFT + index * 110, 12, 18, 10, COLOURS[index]), text(LEFT + index * 110 + 24, 21, name));
  });
  parts.push(text(LEFT + 350, 21, "† did not recover · ? unknown · ▸ beyond the axis"));
  reports.forEach((report, row) => {
    if (row % 2 === 0) parts.push(box(0, TOP + row * ROW, "100%", ROW, "#f6f8fa"));
    parts.push(text(LEFT - 8, TOP + row * ROW + 17, report.scenario.name, 'text-anchor="end"'));
  });
  let left = LEFT;
  for (const [mode, label] of Object.entries(MODES)) {
    parts.push(text(left, TOP - 40, label, 'font-weight="bold" font-size="14"'));
    for (const panel of PANELS) {
      parts.push(...draw(reports, mode, panel, left));
      left += panel.width + GAP;
    }
  }
  const size = `viewBox="0 0 ${left} ${TOP + reports.length * ROW + 8}" width="${left}"`;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" ${size} font-family="sans-serif" font-size="12" fill="#1f2328">`,
    "<title>Outage and lost writes for each fault</title>",
    ...parts,
    "</svg>\n",
  ].join("\n");
}

module.exports = { chart };
