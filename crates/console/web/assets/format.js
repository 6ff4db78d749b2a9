// Numbers, sizes and times as people read them.

import { preference } from "./preferences.js";

/** Stands for a value that is unknown, or that the user may not see. */
export const UNKNOWN = "–";
const GROUPED = new Intl.NumberFormat("en");
const SIZE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
/** @type {[string, number][]} */
const TIME_UNITS = [
  ["day", 86_400_000],
  ["hour", 3_600_000],
  ["minute", 60_000],
  ["second", 1000],
];

/** @param {Api.Long | bigint | number | null} value */
export function count(value) {
  return value === null ? UNKNOWN : GROUPED.format(BigInt(value));
}

/** @param {number} value @param {string} noun */
export function plural(value, noun) {
  return `${GROUPED.format(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {Api.Long | number | null} value */
export function bytes(value) {
  if (value === null) return UNKNOWN;
  const power = Math.floor(Math.log2(Math.max(Number(value), 1)) / 10);
  return `${Number((Number(value) / 1024 ** power).toFixed(1))} ${SIZE_UNITS[power]}`;
}

/**
 * The size of a topic or partition, and that of its tier if it has one.
 * @param {{ bytes: Api.Long | null, tiered_bytes: Api.Long | null }} row
 */
export function sizes({ bytes: local, tiered_bytes: tiered }) {
  return tiered === null ? bytes(local) : `${bytes(local)} local, ${bytes(tiered)} tiered`;
}

/** @param {number} ms */
export function duration(ms) {
  const unit = TIME_UNITS.find(([, length]) => ms >= length);
  return unit ? plural(Number((ms / unit[1]).toFixed(1)), unit[0]) : `${ms} ms`;
}

/** The zone in which times are shown and typed. */
export function zone() {
  return preference("zone") === "UTC" ? "UTC" : "local";
}

/**
 * `2026-01-31 23:59:59.999`. A timestamp that is no date stays a number.
 * @param {Api.Long | null} ms
 */
export function time(ms) {
  if (ms === null || ms === "-1") return UNKNOWN;
  const shift = zone() === "UTC" ? 0 : new Date(Number(ms)).getTimezoneOffset() * 60_000;
  const date = new Date(Number(ms) - shift);
  return Number.isNaN(date.getTime()) ? ms : date.toISOString().replace("T", " ").slice(0, -1);
}

/**
 * The milliseconds of what a `datetime-local` field holds.
 * @param {string} text
 */
export function parseTime(text) {
  return String(Date.parse(zone() === "UTC" ? `${text}Z` : text));
}

/**
 * `ALTER_CONFIGS` and `AlterConfigs` become `Alter configs`.
 * @param {string} name
 */
export function words(name) {
  return (
    name.charAt(0).toUpperCase() +
    name
      .slice(1)
      .replace(/_|(?<=[a-z])(?=[A-Z])/g, " ")
      .toLowerCase()
  );
}
