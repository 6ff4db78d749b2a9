// Keys and values of messages. JSON is indented token by token, since parsing would round its numbers.

/** @import { Leaf } from "./dom.js" */
import { h } from "./dom.js";
import { muted } from "./parts.js";

export const FORMAT_NAMES = {
  text: "Text",
  json: "JSON",
  avro: "Avro",
  protobuf: "Protobuf",
  hex: "Hex",
};
const TOKEN = /"(?:[^"\\]|\\.)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Longer JSON is shown as it is: an element for each token would stall the browser. */
const MAX_STYLED_CHARS = 40_000;
const MAX_INDENT = 24;
const PREVIEW_CHARS = 240;
const CHARS_BEFORE_MATCH = 32;

/**
 * One line, which begins near the first match.
 * @param {Api.Payload | null} payload
 */
export function preview(payload, wanted = "") {
  if (!payload?.text) return muted(payload ? "empty" : "null");
  const { text } = payload;
  const at = wanted
    ? text.search(new RegExp(wanted.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "i"))
    : -1;
  if (at < 0) return h("code", "", text.slice(0, PREVIEW_CHARS));
  const [start, end] = [Math.max(at - CHARS_BEFORE_MATCH, 0), at + wanted.length];
  const match = h("mark", "", text.slice(at, end));
  return h(
    "code",
    "",
    start > 0 && "…",
    text.slice(start, at),
    match,
    text.slice(end, end + PREVIEW_CHARS),
  );
}

/** @param {Api.Payload} payload */
export function whole({ format, text }) {
  const plain = format === "text" || format === "hex" || text.length > MAX_STYLED_CHARS;
  return h("pre", "", plain ? text : indented(text));
}

/** @param {string} json @returns {Leaf[]} */
function indented(json) {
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
    if (!token.startsWith('"')) return h("span", "json-literal", token);
    return h("span", tokens[index + 1] === ":" ? "json-name" : "json-string", token);
  });
}
