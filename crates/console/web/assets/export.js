// Messages as JSON lines or CSV. JSON is copied as text, since parsing would round its numbers.

import { cellText, isJson } from "./ui/payload.js";

/**
 * @typedef {object} FileFormat
 * @property {string} label
 * @property {string} type The media type.
 * @property {(columns: string[]) => string} head
 * @property {(message: Api.Message, columns: string[]) => string} line
 */

/** A spreadsheet takes such a cell for a formula, also behind spaces and in full width. */
const FORMULA = /^[\s\0-\x1f]*[=+\-@＝＋－＠]|^[\t\r\n]/;
const NUMBER = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/i;

/** @type {Record<"jsonl" | "csv", FileFormat>} By the ending of the file. */
export const FILE_FORMATS = {
  jsonl: { label: "JSON lines", type: "application/x-ndjson", head: () => "", line: jsonLine },
  csv: { label: "CSV", type: "text/csv", head: csvHead, line: csvLine },
};

/**
 * Whether a message lacks the end of its key, its value or a header.
 * @param {Api.Message} message
 */
export function isCut({ key, value, headers }) {
  return [key, value, ...headers.map((header) => header.value)].some((part) => part?.truncated);
}

/** @param {Api.Message} message @param {string[]} columns */
function jsonLine(message, columns) {
  const { partition, offset, timestamp, key, value, fields } = message;
  const chosen = columns.map((title, index) => member(title, fields[index] ?? "null"));
  const members = [
    member("partition", String(partition)),
    member("offset", offset),
    member("timestamp", timestamp),
    member("key", payloadJson(key)),
    member("value", payloadJson(value)),
    member("headers", headersJson(message)),
    member("key_format", JSON.stringify(key?.format ?? null)),
    member("value_format", JSON.stringify(value?.format ?? null)),
    columns.length > 0 && member("fields", `{${chosen.join(",")}}`),
    isCut(message) && member("truncated", "true"),
  ];
  return `{${members.filter(Boolean).join(",")}}\n`;
}

/** @param {string} name @param {string} json */
function member(name, json) {
  return `${JSON.stringify(name)}:${json}`;
}

/**
 * In valid JSON, a line can break only between tokens.
 * @param {Api.Payload | null} payload
 */
function payloadJson(payload) {
  if (!payload) return "null";
  const { format, text, truncated } = payload;
  const isLiteral = (isJson(format) || format === "integer") && !truncated;
  return isLiteral ? text.replace(/[\r\n]/g, "") : JSON.stringify(text);
}

/**
 * A list, since a name may come several times.
 * @param {Api.Message} message
 */
function headersJson({ headers }) {
  const objects = headers.map(
    ({ key, value }) =>
      `{${member("key", JSON.stringify(key))},${member("value", payloadJson(value))}}`,
  );
  return `[${objects.join(",")}]`;
}

/**
 * Without the byte-order mark, Excel does not read UTF-8.
 * @param {string[]} columns
 */
function csvHead(columns) {
  return `\ufeff${csvRow(["time", "partition", "offset", "key", ...columns, "value", "headers"])}`;
}

/** @param {Api.Message} message */
function csvLine(message) {
  const { partition, offset, timestamp, key, value, fields } = message;
  const date = new Date(Number(timestamp));
  return csvRow([
    timestamp === "-1" || Number.isNaN(date.getTime()) ? timestamp : date.toISOString(),
    String(partition),
    offset,
    payloadText(key),
    ...fields.map((json) => (json === null || json === "null" ? null : cellText(json))),
    payloadText(value),
    headersJson(message),
  ]);
}

/** @param {Api.Payload | null} payload */
function payloadText(payload) {
  return payload && payload.text + (payload.truncated ? "…" : "");
}

/** @param {(string | null)[]} cells */
function csvRow(cells) {
  return `${cells.map(csvCell).join(",")}\r\n`;
}

/**
 * Null is nothing, and any text is in quotes. An apostrophe keeps a formula from running.
 * @param {string | null} text
 */
function csvCell(text) {
  if (text === null || NUMBER.test(text)) return text ?? "";
  return `"${FORMULA.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`;
}
