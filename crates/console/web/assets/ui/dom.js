// Builds elements. A string always becomes a text node, so users' text is never parsed as markup.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | Leaf[]} Child */
/** @typedef {Record<string, string | number | boolean | undefined>} Attributes */

/** Control characters, and those that reverse or hide text and so let one name pose as another. */
const INVISIBLE = /[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u200b\u202a-\u202e\u2066-\u2069\ufeff]/g;

/**
 * Spells out invisible characters as `\uXXXX`.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(
    INVISIBLE,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes | string} attributes A string is the class. False leaves an attribute out.
 * @param {Child[]} children
 */
export function h(tag, attributes = "", ...children) {
  const element = document.createElement(tag);
  const all = typeof attributes === "string" ? { class: attributes || false } : attributes;
  for (const [name, value] of Object.entries(all)) {
    if (value === false || value === undefined) continue;
    element.setAttribute(name, value === true ? "" : String(value));
  }
  fill(element, ...children);
  return element;
}

/**
 * Replaces the children.
 * @param {Element} element
 * @param {Child[]} children
 */
export function fill(element, ...children) {
  const shown = children.flat().filter((child) => child || child === 0);
  element.replaceChildren(
    ...shown.map((child) => (child instanceof Node ? child : visible(String(child)))),
  );
}

/** @param {string} selector @param {ParentNode} parent */
export function all(selector, parent = document) {
  return [...parent.querySelectorAll(selector)].filter((found) => found instanceof HTMLElement);
}

/**
 * Like `fill`, but the focus and the scroll positions of tables move to the new elements.
 * @param {Element} element
 * @param {Child[]} children
 */
export function refill(element, ...children) {
  const focused = document.activeElement;
  const peers = () => (focused ? all(focused.tagName, element) : []);
  const place = peers().findIndex((peer) => peer === focused);
  const scrolled = all(".scroll", element).map((box) => box.scrollLeft);
  fill(element, ...children);
  all(".scroll", element).forEach((box, index) => (box.scrollLeft = scrolled[index] ?? 0));
  if (place < 0) return;
  const twins = peers().filter((peer) => peer.isEqualNode(focused));
  const successor = twins.length === 1 ? twins[0] : peers()[place];
  successor?.focus({ preventScroll: true });
  if (successor instanceof HTMLInputElement && successor.selectionStart !== null) {
    successor.selectionStart = successor.value.length;
  }
}
