// What surrounds each page: the side bar and the top bar.

import { post } from "./api.js";
import { zone } from "./format.js";
import { openShortcuts } from "./keyboard.js";
import { openPalette, PALETTE_KEY } from "./palette.js";
import { prefer, switchTheme } from "./preferences.js";
import { href, path, reload } from "./route.js";
import { SECTIONS } from "./sections.js";
import { READ_ONLY, session } from "./session.js";
import { all, fill, h } from "./ui/dom.js";
import { copyButton, toast } from "./ui/feedback.js";
import { icon } from "./ui/icons.js";
import { button, iconButton, link, logo, sentence } from "./ui/parts.js";

/** Holds the page. */
export const main = h("main", { tabindex: -1 });
/** Says when the page was read. */
export const updated = h("small");

export function frame() {
  const links = SECTIONS.map((section) =>
    link([icon(section.icon), section.title], [section.path]),
  );
  const skip = button("Skip to the content", () => main.focus(), "skip");
  const brand = h("a", { class: "brand", href: href([]) }, logo(), "Millrace");
  const side = h("div", "", skip, brand, h("nav", { "aria-label": "Sections" }, links), account());
  return h("div", "frame", h("aside", "side", side), topBar(), main);
}

/** Marks the section of the URL in the side bar. */
export function markSection() {
  for (const [index, element] of all(".side nav a").entries()) {
    element.ariaCurrent = SECTIONS[index]?.path === path()[0] ? "page" : null;
    if (element.ariaCurrent) element.scrollIntoView({ block: "nearest" });
  }
}

function topBar() {
  const jump = [icon("search"), h("span", "grow", "Jump to…"), h("kbd", "", PALETTE_KEY)];
  return h(
    "header",
    "top",
    button(jump, openPalette, "jump"),
    updated,
    iconButton("refresh", "Refresh", reload),
    zoneButton(),
    copyButton("link", "Copy a link to this view", () => location.href),
    iconButton("theme", "Switch the theme", switchTheme),
    iconButton("keyboard", "Keyboard shortcuts", openShortcuts),
  );
}

function zoneButton() {
  const label = () => (zone() === "UTC" ? "UTC" : "Local time");
  const switchZone = () => {
    prefer("zone", zone() === "UTC" ? "local" : "UTC");
    fill(element, label());
    reload();
  };
  const element = button(label(), switchZone, "quiet");
  element.title = "Switch between local time and UTC";
  return element;
}

function account() {
  const hasLogin = session.mechanisms.length > 0;
  const name = session.user ?? "Anonymous";
  const mode = session.allow_changes
    ? h("small", "", location.host)
    : h("small", { title: READ_ONLY }, "Read-only console");
  const logOut = () =>
    post("logout", {}).then(
      () => location.reload(),
      (error) => toast(sentence(error)),
    );
  return h(
    "div",
    "row account",
    h("div", "grow", h("strong", "", name), mode),
    hasLogin && iconButton("leave", "Log out", logOut),
  );
}
