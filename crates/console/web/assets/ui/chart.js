// A chart of lines over time. The lines are SVG that stretches, and all text is HTML that does not.

import { time, UNKNOWN } from "../format.js";
import { all, fill, h } from "./dom.js";

const SVG = "http://www.w3.org/2000/svg";
/** The width and the height of the SVG's coordinates. */
const SIZE = 1000;
const MINUTE_MS = 60_000;
/** A young history is drawn over this time at least. */
const MIN_SPAN_MS = 5 * MINUTE_MS;
const MAX_TIME_LABELS = 4;
/** How many points each key moves the cursor. */
const KEY_STEPS = new Map([
  ["ArrowLeft", -1],
  ["ArrowDown", -1],
  ["ArrowRight", 1],
  ["ArrowUp", 1],
  ["PageDown", -30],
  ["PageUp", 30],
  ["Home", -Infinity],
  ["End", Infinity],
]);

/**
 * @typedef {object} Unit
 * @property {(value: number) => string} text A value with its unit.
 * @property {(value: number) => number} ceiling The next round value, whose half is round too.
 */

/**
 * @typedef {object} Line
 * @property {string} label
 * @property {(number | null)[]} values One for each time. Null is a gap.
 */

/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {Unit} unit
 * @property {number} now
 * @property {number[]} times In ms, ascending.
 * @property {number} gapMs Points that are further apart are not joined.
 * @property {Line[]} lines
 * @property {boolean[]} partial Where something is missing from the values.
 * @property {boolean[]} [atLeast] Where the values are lower bounds.
 * @property {string} empty What to say if there is no value at all.
 */

/** The time that the user points at. All charts show it, and it outlasts a refresh. */
let pointedAt = NaN;
addEventListener("hashchange", () => point(NaN));

/** @param {Chart} chart */
export function lineChart(chart) {
  const { title, unit, now, times, lines } = chart;
  const values = lines.flatMap((line) => line.values).filter((value) => value !== null);
  const top = unit.ceiling(Math.max(...values, 0) || 1);
  const start = Math.min(times[0] ?? now, now - MIN_SPAN_MS);
  /** @param {number} at */
  const across = (at) => (at - start) / (now - start);
  const plot = h("div", "plot", drawing(chart, across, top));
  const legend = h("div", "row legend");
  if (values.length) follow(chart, plot, legend, start);
  else plot.append(h("p", "muted", chart.empty));
  const levels = [top, top / 2, 0].map((value) => h("span", "", unit.text(value)));
  const clocks = roundTimes(start, now).map((at) =>
    placed(h("span", "", clock(at, 5)), across(at)),
  );
  return h(
    "section",
    { class: "card chart", "aria-label": title },
    h("h2", "", title),
    legend,
    h("div", { class: "levels", "aria-hidden": "true" }, values.length > 0 && levels),
    plot,
    h("div", { class: "clocks", "aria-hidden": "true" }, clocks),
  );
}

/**
 * Makes the legend show the values under the pointer or the keyboard's cursor, or else the newest.
 * @param {Chart} chart
 * @param {HTMLElement} plot
 * @param {HTMLElement} legend
 * @param {number} start The time at the left edge.
 */
function follow(chart, plot, legend, start) {
  const { title, now, times, gapMs } = chart;
  const cursor = plot.appendChild(h("span", "cursor"));
  /** @param {number} at */
  const nearest = (at) => {
    const distances = times.map((other) => Math.abs(other - at));
    return distances.indexOf(Math.min(...distances));
  };
  const current = () => nearest(pointedAt || now);
  const show = () => {
    const wanted = pointedAt || now;
    const found = times[current()] ?? now;
    const isGap = Math.abs(found - wanted) > gapMs;
    const at = isGap ? wanted : found;
    const parts = readout(chart, isGap ? -1 : current(), at);
    fill(legend, parts);
    placed(cursor, (at - start) / (now - start)).hidden = !pointedAt;
    plot.ariaValueNow = String(current());
    plot.ariaValueText = parts.map((part) => part.textContent).join(", ");
  };
  Object.assign(plot, { role: "slider", tabIndex: 0, ariaLabel: `${title} over time` });
  Object.assign(plot, { ariaValueMin: "0", ariaValueMax: String(times.length - 1) });
  plot.addEventListener("point", show);
  plot.onpointermove = plot.onpointerdown = ({ clientX }) => {
    const { left, width } = plot.getBoundingClientRect();
    const share = Math.min(Math.max((clientX - left) / width, 0), 1);
    point(Math.round(start + share * (now - start)));
  };
  plot.onfocus = () => point(pointedAt || (times.at(-1) ?? now));
  plot.onblur = plot.onpointerleave = () => setTimeout(release);
  plot.onkeydown = (event) => {
    const step = KEY_STEPS.get(event.key);
    if (step === undefined || event.altKey || event.metaKey) return;
    event.preventDefault();
    event.stopPropagation();
    point(times[Math.min(Math.max(current() + step, 0), times.length - 1)] ?? now);
  };
  show();
}

/** @param {number} at */
function point(at) {
  pointedAt = at;
  for (const plot of all(".plot")) plot.dispatchEvent(new Event("point"));
}

function release() {
  if (!document.querySelector(".plot:hover, .plot:focus")) point(NaN);
}

/** @param {Chart} chart @param {number} index @param {number} at */
function readout({ unit, lines, partial, atLeast }, index, at) {
  const parts = lines.map(({ label, values }, number) => {
    const value = values[index] ?? null;
    const text = value === null ? UNKNOWN : (atLeast?.[index] ? "≥ " : "") + unit.text(value);
    return h("span", `key series-${number}`, `${label} `, h("strong", "", text));
  });
  const hasValue = lines.some(({ values }) => (values[index] ?? null) !== null);
  if (hasValue && partial[index]) parts.push(h("span", "badge warn", "Partial"));
  return [...parts, h("time", "muted", clock(at, 8))];
}

/** @param {Chart} chart @param {(at: number) => number} across @param {number} top */
function drawing({ times, gapMs, lines, partial, atLeast }, across, top) {
  const svg = document.createElementNS(SVG, "svg");
  svg.setAttribute("viewBox", `0 0 ${SIZE} ${SIZE}`);
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("aria-hidden", "true");
  /** @param {string} style @param {string} steps */
  const draw = (style, steps) => {
    if (!steps) return;
    const path = svg.appendChild(document.createElementNS(SVG, "path"));
    path.setAttribute("class", style);
    path.setAttribute("d", steps);
  };
  draw("grid", [0, SIZE / 2, SIZE].map((height) => `M0 ${height}H${SIZE}`).join(""));
  // The first line is drawn last, so that it stays visible where two lines are equal.
  for (const [number, { values }] of [...lines.entries()].reverse()) {
    const points = times.map((at, index) => {
      const value = values[index] ?? null;
      if (value === null) return null;
      const place = [across(at), 1 - value / top].map((share) => (share * SIZE).toFixed(1));
      return { at, place: place.join(" "), isSure: !partial[index] && !atLeast?.[index] };
    });
    for (const [style, steps] of Object.entries(strokes(points, gapMs))) {
      draw(`series-${number} ${style}`, steps);
    }
  }
  return svg;
}

/**
 * The paths of one line. Nothing is drawn across a gap, and a point between two gaps is a dot.
 * @param {({ at: number, place: string, isSure: boolean } | null)[]} points
 * @param {number} gapMs
 */
function strokes(points, gapMs) {
  const paths = { solid: "", dashed: "", dots: "" };
  for (const [index, point] of points.entries()) {
    if (!point) continue;
    const [before, after] = [points[index - 1], points[index + 1]].map((other) =>
      other && Math.abs(other.at - point.at) <= gapMs ? other : null,
    );
    if (before) {
      const style = before.isSure && point.isSure ? "solid" : "dashed";
      const goesOn = paths[style].endsWith(`L${before.place}`);
      paths[style] += `${goesOn ? "" : `M${before.place}`}L${point.place}`;
    } else if (!after) {
      paths.dots += `M${point.place}h0`;
    }
  }
  return paths;
}

/** @param {number} start @param {number} end */
function roundTimes(start, end) {
  const minutes = [1, 2, 5, 10].find((step) => end - start <= step * MINUTE_MS * MAX_TIME_LABELS);
  const step = (minutes ?? 15) * MINUTE_MS;
  const first = Math.ceil(start / step) * step;
  const length = Math.floor((end - first) / step) + 1;
  return Array.from({ length }, (_, index) => first + index * step);
}

/** @param {HTMLElement} element @param {number} share Of the plot's width. */
function placed(element, share) {
  element.style.left = `${share * 100}%`;
  return element;
}

/** @param {number} at @param {number} length 5 without the seconds, 8 with them. */
function clock(at, length) {
  return time(String(at)).slice(11, 11 + length);
}
