// Applies the chosen theme before the first paint. A module would run too late for that.

try {
  document.documentElement.dataset.theme = localStorage.getItem("millrace.theme") ?? "";
} catch {
  // The browser forbids storage, so the theme of the system applies.
}
