// Starts the console, draws the page that the URL names, and keeps it fresh.

import { beginPage, codeOf } from "./api.js";
import { time } from "./format.js";
import { frame, main, markSection, updated } from "./frame.js";
import { alarm, forgetHealth, health, loadHealth } from "./health.js";
import { onKey } from "./keyboard.js";
import { loginPage } from "./pages/login.js";
import { path } from "./route.js";
import { SECTIONS } from "./sections.js";
import { loadSession, session } from "./session.js";
import { all, fill, h, refill } from "./ui/dom.js";
import { toasts } from "./ui/feedback.js";
import { banner, failure, heading, noSuchPage, sentence, skeleton, stack } from "./ui/parts.js";

const REFRESH_MS = 10_000;
/** After these errors a refresh leaves the old data on the page, under a warning. */
const PASSING_ERRORS = ["unavailable", "timeout", "busy"];

const stale = h("div", { role: "alert", class: "out-of-date" });
/** The section and name of the page in `main`. */
let shown = "";

async function start() {
  beginPage();
  try {
    await loadSession();
  } catch (error) {
    return fill(document.body, h("main", "login", failure(error, start)));
  }
  if (!session.logged_in) return askForLogin("");
  shown = "";
  forgetHealth();
  fill(document.body, frame(), toasts);
  await navigate();
}

/**
 * The URL stays, so that a shared link opens after the login.
 * @param {string} notice
 */
function askForLogin(notice) {
  beginPage();
  session.logged_in = false;
  document.title = "Log in · Millrace";
  fill(document.body, loginPage(notice, start));
  all("input:enabled")[0]?.focus();
}

async function navigate() {
  if (!session.logged_in) return;
  for (const dialog of all("dialog")) dialog.remove();
  const place = JSON.stringify(path().slice(0, 2));
  if (place !== shown) {
    shown = place;
    markSection();
    fill(main, skeleton());
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
  await draw(false, Boolean(path()[0]));
}

/**
 * @param {boolean} unasked Whether the timer asks, not the user.
 * @param {boolean} mayReuseHealth Whether a recent verdict on the cluster's health will do.
 */
async function draw(unasked, mayReuseHealth = false) {
  const [signal, url] = [beginPage(), location.hash];
  const [first, name] = path();
  const section = SECTIONS.find((section) => section.path === first);
  const title = section ? name || section.title : "Unknown page";
  document.title = `${title} · Millrace`;
  if (!unasked) main.ariaBusy = "true";
  try {
    await loadHealth(mayReuseHealth);
    signal.throwIfAborted();
    const page =
      (await (name === undefined ? section?.page() : section?.detail?.(name))) ?? noSuchPage();
    if (signal.aborted || (unasked && (url !== location.hash || isUserBusy()))) return;
    // The overview shows all findings itself.
    if (first) page.prepend(alarm() ?? "");
    refill(main, page);
    fill(updated, `Updated ${time(String(Date.now())).slice(11, 19)}`);
  } catch (error) {
    if (signal.aborted) return;
    if (unasked && PASSING_ERRORS.includes(codeOf(error))) {
      fill(stale, banner("warn", h("strong", "", "This page is out of date. "), sentence(error)));
      main.firstElementChild?.prepend(stale);
    } else {
      fill(
        main,
        stack(
          health.status === "critical" && alarm(),
          heading({ title }),
          h("div", "card", failure(error)),
        ),
      );
    }
  }
  main.ariaBusy = null;
}

/** A refresh must not take away what the user types, selects or is about to confirm. */
function isUserBusy() {
  const busy =
    "dialog, [aria-busy], [data-no-refresh], select:focus, input:focus:not([type=checkbox])";
  return Boolean(document.querySelector(busy) || getSelection()?.toString());
}

async function keepFresh() {
  if (session.logged_in && !document.hidden && !isUserBusy()) await draw(true);
  setTimeout(keepFresh, REFRESH_MS);
}

addEventListener("hashchange", navigate);
addEventListener("reload", () => session.logged_in && draw(false));
addEventListener("keydown", (event) => session.logged_in && onKey(event));
addEventListener(
  "session-end",
  () => session.logged_in && askForLogin("Your session has expired. Log in to continue."),
);
setTimeout(keepFresh, REFRESH_MS);
start();
