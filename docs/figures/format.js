// Medians, numbers and tables, as the manual shows them.

/** @type {(values: number[]) => number} */
const sum = (values) => values.reduce((total, value) => total + value, 0);

/** @type {(values: number[]) => number} */
function median(values) {
  const sorted = [...values].sort((one, other) => one - other);
  const middle = (sorted.length - 1) / 2;
  return (sorted[Math.floor(middle)] + sorted[Math.ceil(middle)]) / 2;
}

/**
 * Throws for a figure that the results lack, so that none is published as "NaN" or as 0.
 * @type {(value: number, digits?: number) => string}
 */
function number(value, digits = 0) {
  if (!Number.isFinite(value)) throw new Error("the lab's results lack a figure");
  return value.toLocaleString("en-US", { minimumFractionDigits: digits, maximumFractionDigits: digits });
}

/**
 * A table in Markdown, whose first `texts` columns are flush left.
 * @type {(head: string[], rows: string[][], texts?: number) => string}
 */
function table(head, rows, texts = 1) {
  const [first, ...rest] = [head, ...rows].map((cells) => `| ${cells.join(" | ")} |`);
  return [first, `|${"---|".repeat(texts)}${"--:|".repeat(head.length - texts)}`, ...rest].join("\n");
}

/** @type {<T>(values: T[]) => T[]} */
const distinct = (values) => [...new Set(values)];

module.exports = { distinct, median, number, sum, table };
