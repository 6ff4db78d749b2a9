// Short answers to what the user did: toasts, buttons that say why they are off, copies.

/** @import { Icon } from "./icons.js" */
import { fill, h } from "./dom.js";
import { icon } from "./icons.js";
import { iconButton } from "./parts.js";

const TOAST_MS = 5000;
const COPIED_MS = 1500;

/** Screen readers announce what is added to this element. */
export const toasts = h("div", { class: "toasts", role: "status" });

/** @param {string} text */
export function toast(text) {
  const element = h("p", "", text);
  fill(toasts, element);
  setTimeout(() => element.remove(), TOAST_MS);
}

/**
 * Turns a button off if there is a reason. It still takes the focus, and a click gives the reason.
 * @param {string} reason
 * @param {HTMLButtonElement} button
 */
export function unless(reason, button) {
  if (!reason) return button;
  return Object.assign(button, {
    ariaDisabled: "true",
    title: reason,
    onclick: () => toast(reason),
  });
}

/** @param {Icon} name @param {string} label @param {() => string} text */
export function copyButton(name, label, text) {
  const button = iconButton(name, label, async () => {
    fill(button, icon((await copy(text())) ? "good" : "bad"));
    setTimeout(() => fill(button, icon(name)), COPIED_MS);
  });
  return button;
}

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Without HTTPS, browsers offer only the older way.
    document.oncopy = (event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    const copied = document.execCommand("copy");
    document.oncopy = null;
    return copied;
  }
}

/**
 * Saves data as a JSON file.
 * @param {string} name
 * @param {unknown} data
 */
export function download(name, data) {
  saveFile(name, new Blob([JSON.stringify(data, null, 2)], { type: "application/json" }));
}

/** @param {string} name @param {Blob} content */
export function saveFile(name, content) {
  const url = URL.createObjectURL(content);
  h("a", { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}
