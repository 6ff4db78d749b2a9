// Shortcuts, and the dialog that lists them.

import { openPalette, PALETTE_KEY } from "./palette.js";
import { prefer, preference, switchTheme } from "./preferences.js";
import { go, href, reload } from "./route.js";
import { SECTIONS } from "./sections.js";
import { openDialog } from "./ui/dialog.js";
import { all, h } from "./ui/dom.js";
import { check, input } from "./ui/form.js";

/** @type {[key: string, meaning: string, action: () => void][]} */
const SHORTCUTS = [
  ["/", "Filter or search", focusSearch],
  ["j", "Next row", () => moveRow(1)],
  ["k", "Previous row", () => moveRow(-1)],
  ["]", "Next page", () => all("main [name=next]")[0]?.click()],
  ["[", "Previous page", () => all("main [name=previous]")[0]?.click()],
  ["r", "Refresh", reload],
  ["d", "Dark or light", switchTheme],
  ["?", "This list", openShortcuts],
];

let afterG = false;

/** @param {KeyboardEvent} event */
export function onKey(event) {
  const action = document.querySelector("dialog[open]") ? undefined : actionOf(event);
  if (!action) return;
  event.preventDefault();
  action();
}

/** @param {KeyboardEvent} event @returns {(() => void) | undefined} */
function actionOf({ key, target, ctrlKey, metaKey, altKey }) {
  const section = afterG && SECTIONS.find((section) => section.key === key);
  afterG = false;
  if (key === "k" && (ctrlKey || metaKey)) return openPalette;
  // Some layouts need Alt or AltGr for brackets.
  if (metaKey || (altKey ? !"[]".includes(key) : ctrlKey) || !(target instanceof HTMLElement))
    return;
  if (target.matches("input:not([type=checkbox]), select, textarea")) {
    if (key === "ArrowDown" && target.matches("[type=search]")) return () => moveRow(1);
    return key === "Escape" ? () => target.blur() : undefined;
  }
  if (target.matches("tr")) {
    if (key === "Enter") return () => all("a, button", target)[0]?.click();
    if (key === "ArrowDown" || key === "ArrowUp") return () => moveRow(key === "ArrowUp" ? -1 : 1);
  }
  if (preference("keys") === "off") return;
  if (section) return () => go(href([section.path]));
  if (/^[1-9]$/.test(key)) return () => all(".tabs a")[Number(key) - 1]?.click();
  afterG = key === "g";
  return SHORTCUTS.find(([known]) => known === key)?.[2];
}

function focusSearch() {
  const [search] = all("main [type=search]");
  if (search) search.focus();
  else openPalette();
}

/** @param {number} step */
function moveRow(step) {
  const rows = all("main tbody tr");
  const current = rows.findIndex((row) => row.contains(document.activeElement));
  rows[Math.max(current + step, 0)]?.focus();
}

export function openShortcuts() {
  /** @param {string} meaning @param {string[]} keys */
  const line = (meaning, ...keys) =>
    h(
      "div",
      "row",
      h("span", "grow", meaning),
      keys.map((key) => h("kbd", "", key)),
    );
  const enabled = input({ type: "checkbox", checked: preference("keys") !== "off" });
  enabled.onchange = () => prefer("keys", enabled.checked ? "on" : "off");
  const list = h(
    "div",
    "shortcuts",
    line("Jump to a topic, group or page", PALETTE_KEY),
    SECTIONS.map(({ title, key }) => line(title, "g", key)),
    line("A tab of the page", "1–4"),
    line("Close, or leave a field", "Esc"),
    line("Open the row", "Enter"),
    line("Send a form", "Ctrl Enter"),
    SHORTCUTS.map(([key, meaning]) => line(meaning, key)),
  );
  openDialog("Keyboard shortcuts", [list, check("Use single-key shortcuts", enabled)], "wide");
}
