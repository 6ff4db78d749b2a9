// Small parts that pages share.

/** @import { Child } from "./dom.js" */
/** @import { Icon } from "./icons.js" */
import { ApiError, codeOf, pageSignal } from "../api.js";
import { href, path, reload } from "../route.js";
import { h } from "./dom.js";
import { icon } from "./icons.js";

/** @typedef {"good" | "warn" | "bad" | "info"} Tone */

/** @param {Child} text @param {Parameters<typeof href>} target */
export function link(text, ...target) {
  return h("a", { href: href(...target) }, text);
}

/** @param {Child} label @param {() => unknown} action */
export function button(label, action, style = "") {
  const element = h("button", { type: "button", class: style }, label);
  element.onclick = () => action();
  return element;
}

/** @param {Icon} name @param {string} label @param {() => unknown} action */
export function iconButton(name, label, action) {
  return Object.assign(button(icon(name), action, "quiet"), { ariaLabel: label, title: label });
}

/** @param {Child} text @param {Tone | ""} tone */
export function badge(text, tone = "") {
  return h("span", `badge ${tone}`, text);
}

/** @param {Child} text */
export function muted(text) {
  return h("span", "muted", text);
}

/** @param {Child[]} children */
export function row(...children) {
  return h("div", "row", ...children);
}

/** @param {Child[]} children */
export function stack(...children) {
  return h("div", "stack", ...children);
}

/**
 * A bar beside a number.
 * @param {number} share From 0 to 1.
 * @param {Tone} tone
 */
export function meter(share, tone = "info") {
  const bar = h("span");
  bar.style.width = `${Math.min(share || 0, 1) * 100}%`;
  return h("span", `meter ${tone}`, bar);
}

/** @param {Tone} tone @param {Child[]} children */
export function banner(tone, ...children) {
  return h("div", `banner ${tone}`, icon(tone), h("div", "grow", ...children));
}

/** @param {string} title @param {Child} content @param {Child} [more] Stands beside the title. */
export function card(title, content, more) {
  return h("section", "card", h("div", "row toolbar", h("h2", "", title), more), content);
}

/**
 * @param {{ title: string, parent?: Child, badges?: Child, note?: Child }} text
 * @param {Child[]} actions
 */
export function heading({ title, parent, badges, note }, ...actions) {
  const text = h(
    "div",
    "",
    parent,
    row(h("h1", "", title), badges),
    note && h("p", "muted wrap", note),
  );
  return h("div", "row heading", text, row(...actions));
}

/** @param {[label: string, value: Child, tone?: Tone | false][]} entries */
export function figures(...entries) {
  return h(
    "dl",
    "card figures",
    entries.map(([label, value, tone]) =>
      h("div", tone || "", h("dt", "", label), h("dd", "", value)),
    ),
  );
}

/** @param {[label: string, value: Child][]} entries */
export function facts(entries) {
  return h(
    "dl",
    "facts",
    entries.flatMap(([label, value]) => [h("dt", "", label), h("dd", "", value)]),
  );
}

/**
 * Links to the tabs of a resource, and the content of the tab that the URL names, or of the first.
 * @param {Record<string, () => Child | Promise<Child>>} contents By label.
 */
export async function tabs(contents) {
  const [section = "", name = "", wanted] = path();
  const labels = Object.keys(contents);
  const current = labels.find((label) => !wanted || label.toLowerCase() === wanted);
  const links = labels.map((label) => {
    const target = href([section, name, label.toLowerCase()]);
    return h("a", { href: target, "aria-current": label === current && "page" }, label);
  });
  const content = await orFailure(contents[current ?? ""] ?? noSuchPage);
  return stack(h("nav", { class: "tabs", "aria-label": "Tabs" }, links), content);
}

/** @returns {never} */
export function noSuchPage() {
  throw new ApiError("not_found", "The console has no such page. Check the link.");
}

/**
 * Stands where data would.
 * @param {Icon} name
 * @param {string} title
 * @param {string} text
 * @param {Child} [action]
 */
export function state(name, title, text, action) {
  return h("div", "state", icon(name), h("h2", "", title), h("p", "", withCode(text)), action);
}

/**
 * Shows what stands between backticks as code.
 * @param {string} text
 */
export function withCode(text) {
  return text.split(/`(.*?)`/).map((part, index) => (index % 2 ? h("code", "", part) : part));
}

/**
 * The text of an error. Kafka's name for it moves to the end.
 * @param {unknown} error
 */
export function sentence(error) {
  const text = error instanceof Error ? error.message : String(error);
  if (/^[A-Z_]+$/.test(text)) return `The cluster answered ${text}.`;
  return text
    .replace(/^([A-Z_]+): (.*?)\.?$/s, "$2 ($1).")
    .replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());
}

/**
 * What is shown for data that could not be read.
 * @param {unknown} error
 * @param {() => unknown} retry
 */
export function failure(error, retry = reload) {
  if (!(error instanceof ApiError)) console.error(error);
  const text = sentence(error);
  switch (codeOf(error)) {
    case "denied":
    case "guard":
      return state("lock", "Access denied", text);
    case "not_found":
      return state("search", "Not found", text);
    case "invalid":
      return state("warn", "This request is not valid", text);
    case "no_authorizer":
      return state("shield", "ACLs are not in use", text);
    default:
      return state("warn", "This could not be loaded", text, button("Try again", retry));
  }
}

/**
 * Keeps the failure of one part from taking the whole page.
 * @param {() => Child | Promise<Child>} build
 */
export async function orFailure(build) {
  const signal = pageSignal();
  try {
    return await build();
  } catch (error) {
    signal.throwIfAborted();
    return h("div", "card", failure(error));
  }
}

export function skeleton() {
  return h(
    "div",
    { class: "stack skeleton", role: "status", "aria-label": "Loading" },
    h("div"),
    h("div"),
    h("div"),
  );
}

export function logo() {
  return h("img", { src: "assets/logo.svg", alt: "", width: 28, height: 28 });
}
