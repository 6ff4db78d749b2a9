// What this browser remembers: the theme, the time zone, the use of shortcuts, the way to log in.

/** @typedef {"theme" | "zone" | "keys" | "mechanism"} Preference */

/** @type {Map<Preference, string>} For a browser that forbids storage. */
const unsaved = new Map();

/** @param {Preference} name */
export function preference(name) {
  try {
    return unsaved.get(name) ?? localStorage.getItem(`millrace.${name}`);
  } catch {
    return null;
  }
}

/** @param {Preference} name @param {string} value */
export function prefer(name, value) {
  try {
    localStorage.setItem(`millrace.${name}`, value);
  } catch {
    unsaved.set(name, value);
  }
}

/**
 * Switches between light and dark. Back at the system's theme, the page follows the system again.
 */
export function switchTheme() {
  const { dataset } = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (dataset.theme || system) === "dark" ? "light" : "dark";
  dataset.theme = next === system ? "" : next;
  prefer("theme", dataset.theme);
}
