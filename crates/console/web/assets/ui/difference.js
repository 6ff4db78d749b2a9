// Shows which lines two texts do not share.

import { plural } from "../format.js";
import { h } from "./dom.js";

/** The pairs of lines that are compared. Beyond it, all between the common ends counts as changed. */
const MAX_PAIRS = 4_000_000;
/** The unchanged lines that are shown before and after a change. */
const CONTEXT_LINES = 4;

/** @typedef {"span" | "del" | "ins"} Kind */
/** @typedef {{ kind: Kind, lines: string[] }} Run */

/** @param {string} before @param {string} after */
export function difference(before, after) {
  const all = runs(before.split(/\r?\n/), after.split(/\r?\n/));
  if (all.every(({ kind }) => kind === "span")) return h("p", "muted", "The texts are the same.");
  return h("pre", "difference", all.flatMap(shown));
}

/** @param {Run} run */
function shown({ kind, lines }) {
  const sign = { span: "  ", del: "− ", ins: "+ " }[kind];
  /** @param {string[]} some */
  const block = (some) => h(kind, "", some.map((line) => sign + line).join("\n"));
  const hidden = lines.length - 2 * CONTEXT_LINES;
  if (kind !== "span" || hidden < CONTEXT_LINES) return [block(lines)];
  const gap = h("span", "muted", `  … ${plural(hidden, "unchanged line")}`);
  return [block(lines.slice(0, CONTEXT_LINES)), gap, block(lines.slice(-CONTEXT_LINES))];
}

/** @param {string[]} before @param {string[]} after */
function runs(before, after) {
  // The comma that a new neighbour brings is no change of a line.
  /** @param {string} line */
  const bare = (line) => line.replace(/,$/, "");
  const old = before.map(bare);
  const next = after.map(bare);
  const shorter = Math.min(old.length, next.length);
  let head = 0;
  while (head < shorter && old[head] === next[head]) head++;
  let tail = 0;
  while (head + tail < shorter && old.at(-1 - tail) === next.at(-1 - tail)) tail++;
  const middle = edits(old.slice(head, old.length - tail), next.slice(head, next.length - tail));
  /** @type {Run[]} */
  const result = [];
  let row = 0;
  let column = 0;
  for (const kind of [...times(head, "span"), ...middle, ...times(tail, "span")]) {
    if (result.at(-1)?.kind !== kind) result.push({ kind, lines: [] });
    result.at(-1)?.lines.push((kind === "del" ? before[row] : after[column]) ?? "");
    if (kind !== "ins") row++;
    if (kind !== "del") column++;
  }
  return result;
}

/** @param {number} count @param {Kind} kind @returns {Kind[]} */
function times(count, kind) {
  return Array(count).fill(kind);
}

/**
 * The steps that keep a longest common subsequence.
 * @param {string[]} old
 * @param {string[]} next
 */
function edits(old, next) {
  const width = next.length + 1;
  if (old.length * width > MAX_PAIRS)
    return [...times(old.length, "del"), ...times(next.length, "ins")];
  const lengths = new Uint16Array((old.length + 1) * width);
  /** @param {number} row @param {number} column */
  const common = (row, column) => lengths[row * width + column] ?? 0;
  for (let row = old.length - 1; row >= 0; row--) {
    for (let column = next.length - 1; column >= 0; column--) {
      lengths[row * width + column] =
        old[row] === next[column]
          ? common(row + 1, column + 1) + 1
          : Math.max(common(row + 1, column), common(row, column + 1));
    }
  }
  /** @type {Kind[]} */
  const steps = [];
  let row = 0;
  let column = 0;
  while (row < old.length && column < next.length) {
    const change = common(row + 1, column) >= common(row, column + 1) ? "del" : "ins";
    const kind = old[row] === next[column] ? "span" : change;
    steps.push(kind);
    if (kind !== "ins") row++;
    if (kind !== "del") column++;
  }
  return [...steps, ...times(old.length - row, "del"), ...times(next.length - column, "ins")];
}
