// The view lives in the URL's fragment, `#/topics/orders/messages?key=7`, so each view has a link.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

/** The decoded parts of the path. */
export function path() {
  const parts = location.hash.replace(/^#\/?|\?.*/g, "").split("/");
  try {
    return parts.map(decodeURIComponent);
  } catch {
    // A link that was cut within an escape leads to "not found".
    return parts;
  }
}

/** @returns {Record<string, string>} */
export function params() {
  return Object.fromEntries(new URLSearchParams(location.hash.replace(/^[^?]*/, "")));
}

/**
 * Leaves out what is missing or false.
 * @param {Query} query
 */
export function queryString(query) {
  const given = Object.entries(query).filter(([, value]) => (value ?? false) !== false);
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return text && `?${text}`;
}

/** @param {(string | number)[]} parts @param {Query} query */
export function href(parts, query = {}) {
  const filled = Object.fromEntries(Object.entries(query).filter(([, value]) => value !== ""));
  return `#/${parts.map(encodeURIComponent).join("/")}${queryString(filled)}`;
}

/**
 * The present view with some parameters changed.
 * @param {Query} changes
 */
export function here(changes) {
  return href(path(), { ...params(), ...changes });
}

/**
 * Notes a change of the view in the URL, and does not draw the page again.
 * @param {Query} changes
 */
export function setParams(changes) {
  history.replaceState(null, "", here(changes));
}

/** Draws the page again, with new data. */
export function reload() {
  dispatchEvent(new Event("reload"));
}

/** @param {string} target What `href` returned. */
export function go(target) {
  if (target === location.hash) reload();
  else location.hash = target;
}
