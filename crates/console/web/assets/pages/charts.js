// The charts of the last hour, for the cluster, a broker, a topic or a group.

/** @import { Chart, Unit } from "../ui/chart.js" */
import { ApiError, get } from "../api.js";
import { bytes, count } from "../format.js";
import { lineChart } from "../ui/chart.js";
import { h } from "../ui/dom.js";
import { failure, stack } from "../ui/parts.js";

/** @typedef {{ broker?: string, topic?: string, group?: string }} Subject The cluster has none. */
/** @typedef {Omit<Chart, "now" | "times" | "gapMs">} Content */

const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

/** @satisfies {Record<string, Unit>} */
const UNITS = {
  records: { text: (value) => WHOLE.format(value), ceiling: (value) => round(Math.max(value, 2)) },
  rate: { text: (value) => `${SHORT.format(value)}/s`, ceiling: round },
  bytes: {
    text: (value) => `${bytes(value)}/s`,
    ceiling: (value) => 2 ** Math.ceil(Math.log2(Math.max(value, 2))),
  },
  millis: {
    text: (value) =>
      value < 999.5 ? `${SHORT.format(value)} ms` : `${WHOLE.format(value / 1000)} s`,
    ceiling: round,
  },
  seconds: {
    text: (value) => `${WHOLE.format(value / timeUnit(value)[1])} ${timeUnit(value)[0]}`,
    ceiling: (value) => round(value / timeUnit(value)[1]) * timeUnit(value)[1],
  },
};

/** @param {Subject} subject */
export async function chartsTab(subject) {
  return charts(await get("charts", subject), subject);
}

/** @param {Api.Charts | ApiError} history @param {Subject} subject */
export function charts(history, subject = {}) {
  if (history instanceof ApiError) return h("div", "card", failure(history));
  const { flow, lag, interval_seconds, gap_seconds } = history;
  const times = history.times.map(Number);
  const young = !times.length && `The first data point appears within ${interval_seconds} seconds.`;
  const contents = flow
    ? [...flowCharts(flow, subject), ...(subject.broker ? [] : lagCharts(lag, subject))]
    : [...lagCharts(lag, subject), commitChart(lag)];
  const shared = { now: Number(history.now), times, gapMs: gap_seconds * 1000 };
  const drawn = contents.map((content) =>
    lineChart({ ...content, ...shared, empty: young || content.empty }),
  );
  const said = [...notes(history, subject)].map((note) => h("small", "", note));
  return stack(h("div", "charts", drawn), h("div", "", said));
}

/** @param {Api.FlowLines} flow @param {Subject} subject @returns {Content[]} */
function flowCharts(flow, { topic }) {
  const shared = { partial: flow.partial, empty: flow.limited ? "Not recorded." : "Unknown." };
  const { produce_mean_ms: mean, produce_p99_ms: p99 } = flow;
  const latency = [
    { label: "Mean", values: mean ?? [] },
    { label: "p99", values: p99 ?? [] },
  ];
  /** @param {Api.Values} written @param {Api.Values} read */
  const inAndOut = (written, read) => [
    { label: "In", values: written },
    { label: "Out", values: read },
  ];
  const records = inAndOut(flow.records_in, flow.records_out);
  return [
    { ...shared, title: "Messages", unit: UNITS.rate, lines: records },
    {
      ...shared,
      title: "Bytes",
      unit: UNITS.bytes,
      lines: inAndOut(flow.bytes_in, flow.bytes_out),
    },
    {
      title: topic ? "Produce latency of its brokers" : "Produce latency",
      unit: UNITS.millis,
      lines: latency,
      partial: flow.partial,
      empty: mean
        ? "No write was seen."
        : "This chart requires the Describe permission on the cluster.",
    },
  ];
}

/** @param {Api.LagLines} lag @param {Subject} subject @returns {Content[]} */
function lagCharts(lag, { group }) {
  const isGroup = group !== undefined;
  const shared = { partial: lag.partial, empty: noLag(lag, isGroup) };
  const unread = { label: isGroup ? "Unread" : "Sum of groups", values: lag.records };
  const oldest = { label: "Oldest unread", values: lag.seconds };
  return [
    { ...shared, title: "Lag in messages", unit: UNITS.records, lines: [unread] },
    {
      ...shared,
      title: "Lag in time",
      unit: UNITS.seconds,
      lines: [oldest],
      atLeast: lag.at_least,
    },
  ];
}

/** @param {Api.LagLines} lag @returns {Content} */
function commitChart(lag) {
  const lines = [{ label: "Committed", values: lag.committed }];
  const empty = noLag(lag, true);
  return { title: "Messages consumed", unit: UNITS.rate, lines, partial: lag.partial, empty };
}

/** @param {Api.LagLines} lag @param {boolean} isGroup */
function noLag({ limited, partial }, isGroup) {
  if (limited) return "Not recorded.";
  if (partial.at(-1)) return "Unknown.";
  return isGroup ? "No offsets were seen yet." : "No offsets of a group that you may see.";
}

/**
 * How to read the charts, and what they lack.
 * @param {Api.Charts} history
 * @param {Subject} subject
 */
function* notes({ flow, lag, uncounted_brokers: missing, ...limits }, { broker, topic, group }) {
  yield `The last hour, or the time since this broker started. Each point covers ${limits.interval_seconds} seconds.`;
  if (flow?.produce_p99_ms) {
    const scope = topic ? ", for all topics on the brokers that received these messages" : "";
    yield `Latency is the time of a Produce request in the broker${scope}. Its p99 is an estimate.`;
  }
  if (broker) return;
  if (missing.length && (flow || lag.partial.includes(true))) {
    const names = `${missing.length > 1 ? "Brokers" : "Broker"} ${missing.join(", ")}`;
    yield `${names} did not always report metrics (down, just started, or on an older version). A dashed line shows partial data, and a gap shows missing data.`;
  }
  if (lag.at_least.includes(true)) {
    yield "Where the lag in time is dashed, messages have waited since before the history began.";
  }
  if (flow?.limited) {
    yield `This topic was not always recorded: each point includes only the ${count(limits.max_topics)} busiest topics.`;
  }
  if (lag.limited) {
    const what = group === undefined ? "Some groups were" : "This group was";
    yield `${what} not always recorded: the history has room for ${count(limits.max_groups)} groups, or fewer with many partitions or very long names.`;
  }
}

/**
 * The least of 1, 2, 4, 6 and 8 times a power of ten that is not below the value.
 * @param {number} value
 */
function round(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return ([1, 2, 4, 6, 8].find((factor) => factor * power >= value) ?? 10) * power;
}

/** @param {number} seconds @returns {[name: string, seconds: number]} */
function timeUnit(seconds) {
  if (seconds >= 7200) return ["h", 3600];
  return seconds >= 120 ? ["min", 60] : ["s", 1];
}
