// Times and sizes as people type them: `7 days`, `1h 30min`, `1.5 GiB`. BigInt keeps them exact.

import { bytes, count, duration } from "./format.js";

/**
 * @typedef {object} Measure
 * @property {string} base The unit of a bare number.
 * @property {[names: RegExp, size: bigint][]} units
 * @property {[names: RegExp, advice: string][]} unclear Units that people mean in different ways.
 * @property {string} examples
 * @property {(value: string) => string} short A value in a unit that fits it.
 * @property {RegExp} [suffix] May follow the whole text.
 */

export const MAX_INT = 2n ** 31n - 1n;
export const MAX_LONG = 2n ** 63n - 1n;
const MAX_TEXT_LENGTH = 100;
const TERM = /(\d+)(?:\.(\d+))?\s*([a-z]+)\s*/giy;

/** @type {Measure} */
const TIME = {
  base: "ms",
  units: [
    [/^(ms|millis|milliseconds?)$/i, 1n],
    [/^(s|secs?|seconds?)$/i, 1000n],
    [/^(mins?|minutes?)$/i, 60_000n],
    [/^(h|hrs?|hours?)$/i, 3_600_000n],
    [/^(d|days?)$/i, 86_400_000n],
    [/^(w|weeks?)$/i, 604_800_000n],
  ],
  unclear: [
    [/^m$/i, "can mean minutes or months; write min, or a number of days"],
    [/^(mo|months?|y|yrs?|years?)$/i, "has no fixed length; write a number of days"],
  ],
  examples: "7 days, 36h or 1h 30min",
  short: (value) => duration(Number(value)),
};

/** @type {Measure} */
const SIZE = {
  base: "bytes",
  units: [
    [/^(b|bytes?)$/i, 1n],
    ...[..."kmgtp"].flatMap((letter, index) => {
      const power = BigInt(index + 1);
      /** @type {Measure["units"]} */
      const both = [
        [new RegExp(`^${letter}b$`, "i"), 1000n ** power],
        [new RegExp(`^${letter}ib$`, "i"), 1024n ** power],
      ];
      return both;
    }),
  ],
  unclear: [
    [/^[kmgtp]$/i, "can count by 1000 or by 1024; write a unit such as MB or MiB"],
    [/^[KMGTP]i?b$/, "can mean bits; write a capital B for bytes"],
  ],
  examples: "1.5 GiB or 500 MB",
  short: bytes,
};

/** @type {Measure} */
const RATE = {
  ...SIZE,
  base: "bytes/s",
  examples: "10 MiB/s or 500 kB/s",
  short: (value) => `${bytes(value)}/s`,
  suffix: /\s*\/\s*s$/i,
};

/**
 * What a setting or a quota measures, by Kafka's habits of naming.
 * @param {string} name
 */
export function measureOf(name) {
  if (/\.ms$/.test(name)) return TIME;
  if (/(\.bytes|\.buffer\.size)$/.test(name)) return SIZE;
  return /(\.bytes\.per\.second|\.throttled\.rate|_byte_rate)$/.test(name) ? RATE : undefined;
}

/**
 * The number of base units in a text, to the nearest one. Throws a sentence if the text is unclear.
 * @param {Measure} measure
 * @param {string} typed
 */
export function parseAmount(measure, typed, max = MAX_LONG) {
  const text = typed.trim().replace(measure.suffix ?? /$/, "");
  if (text.length > MAX_TEXT_LENGTH) throw new Error("This is too long for a number.");
  const amount = /^-?\d+$/.test(text) ? BigInt(text) : sumOfTerms(measure, text);
  if (amount > max)
    throw new Error(`This is more than the limit of ${count(max)} ${measure.base}.`);
  return amount;
}

/**
 * `604,800,000 ms (7 days)`.
 * @param {Measure} measure
 * @param {bigint} amount
 */
export function inFull(measure, amount) {
  const exact = `${count(amount)} ${measure.base}`;
  if (amount < 1024n && (measure !== TIME || amount < 1000n)) return exact;
  const short = measure.short(String(amount));
  return `${exact} (${isExact(measure, short, amount) ? "" : "about "}${short})`;
}

/**
 * A text for a field that `parseAmount` reads back as the same number: with a unit if that is exact.
 * @param {Measure} measure
 * @param {string} value
 */
export function forEditing(measure, value) {
  if (!/^\d+$/.test(value)) return value;
  const short = measure.short(value).replaceAll(",", "");
  return isExact(measure, short, BigInt(value)) ? short : value;
}

/** @param {Measure} measure @param {string} short @param {bigint} amount */
function isExact(measure, short, amount) {
  try {
    return sumOfTerms(measure, short.replace(/,|\/s$/g, "")) === amount;
  } catch {
    return false;
  }
}

/** @param {Measure} measure @param {string} text */
function sumOfTerms(measure, text) {
  if (text.includes(","))
    throw new Error("A comma is ambiguous. Use a point for decimals, and no thousands separator.");
  const terms = [...text.matchAll(TERM)];
  if (!text || terms.map(([term]) => term).join("") !== text)
    throw new Error(
      `Write a whole number of ${measure.base}, or a value with a unit, such as ${measure.examples}.`,
    );
  let sum = 0n;
  for (const [term, whole = "", fraction = "", name = ""] of terms) {
    const scale = 10n ** BigInt(fraction.length);
    const size = unitSize(measure, name);
    const scaled = BigInt(whole + fraction) * size;
    if (scaled % scale !== 0n && (size === 1n || scaled < scale))
      throw new Error(`“${term.trim()}” is not a whole number of ${measure.base}.`);
    sum += (scaled + scale / 2n) / scale;
  }
  return sum;
}

/** @param {Measure} measure @param {string} name */
function unitSize({ units, unclear, examples }, name) {
  const doubt = unclear.find(([names]) => names.test(name));
  if (doubt) throw new Error(`“${name}” ${doubt[1]}.`);
  const unit = units.find(([names]) => names.test(name));
  if (!unit) throw new Error(`“${name}” is not a valid unit here. Examples: ${examples}.`);
  return unit[1];
}
