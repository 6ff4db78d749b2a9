// Keys and values of messages. JSON is indented token by token, since parsing would round its numbers.

/** @import { Leaf } from "./dom.js" */
import { h } from "./dom.js";
import { muted } from "./parts.js";

const FORMAT_NAMES = {
  text: "Text",
  json: "JSON",
  avro: "Avro",
  protobuf: "Protobuf",
  hex: "Hex",
  integer: "Integer",
  uuid: "UUID",
  internal: "Internal",
};
export const SCHEMA_FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const TOKEN = /"(?:[^"\\]|\\.)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Longer JSON is shown as it is: an element for each token would stall the browser. */
const MAX_STYLED_CHARS = 40_000;
const MAX_INDENT = 24;
const PREVIEW_CHARS = 240;
const CHARS_BEFORE_MATCH = 32;

/** @param {Api.Payload["format"]} format */
export function isJson(format) {
  return ["json", "avro", "protobuf", "internal"].includes(format);
}

/**
 * The name of the format; with a question mark if the format is a guess.
 * @param {Api.Payload} payload
 */
export function formatName({ format, guessed_from }) {
  return FORMAT_NAMES[format] + (guessed_from ? "?" : "");
}

/**
 * Says what a guess was made from, or nothing if the format is no guess.
 * @param {Api.Payload} payload
 */
export function guessNote({ format, guessed_from }) {
  const meaning = format === "uuid" ? "a UUID" : "an integer";
  return guessed_from && `The bytes ${guessed_from} look like ${meaning}, which is a guess.`;
}

/**
 * A string without its quotes, and any other JSON as it is written.
 * @param {string} json
 * @returns {string}
 */
export function cellText(json) {
  return json.startsWith('"') ? JSON.parse(json) : json;
}

/**
 * One line, which begins near the first match if that is not in sight.
 * @param {Api.Payload | null} payload
 * @param {string[]} wanted
 */
export function preview(payload, wanted) {
  if (!payload?.text) return muted(payload ? "empty" : "null");
  const { text } = payload;
  const escaped = wanted.filter(Boolean).map((word) => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"));
  if (!escaped.length) return h("code", "", text.slice(0, PREVIEW_CHARS));
  const pattern = new RegExp(`(${escaped.join("|")})`, "i");
  const start = Math.max(text.search(pattern) - CHARS_BEFORE_MATCH, 0);
  const length = PREVIEW_CHARS + Math.max(...wanted.map((word) => word.length));
  const parts = text.slice(start, start + length).split(pattern);
  return h(
    "code",
    "",
    start > 0 && "…",
    parts.map((part, index) => (index % 2 ? h("mark", "", part) : part)),
  );
}

/** @param {Pick<Api.Payload, "format" | "text">} payload */
export function whole({ format, text }) {
  const plain = !isJson(format) || text.length > MAX_STYLED_CHARS;
  return h("pre", "", plain ? text : indented(text));
}

/** @param {Api.Schema} schema */
export function schemaText({ type, text }) {
  return whole({ format: type === "PROTOBUF" ? "text" : "json", text });
}

/**
 * A schema as indented text, to edit or to compare.
 * @param {Api.Schema} schema
 */
export function schemaSource({ type, text }) {
  return type === "PROTOBUF" ? text : indented(text, (_, token) => token).join("");
}

/**
 * @param {string} json
 * @param {(style: string, token: string) => Leaf} styled
 * @returns {Leaf[]}
 */
function indented(json, styled = (style, token) => h("span", style, token)) {
  let depth = 0;
  /** @param {number} step */
  const newline = (step) => {
    depth = Math.max(depth + step, 0);
    return `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  };
  return [...(json.match(TOKEN) ?? [])].map((token, index, tokens) => {
    if (token === "{" || token === "[") return token + newline(1);
    if (token === "}" || token === "]") return newline(-1) + token;
    if (token === ",") return token + newline(0);
    if (token === ":") return ": ";
    if (!token.startsWith('"')) return styled("json-literal", token);
    return styled(tokens[index + 1] === ":" ? "json-name" : "json-string", token);
  });
}
