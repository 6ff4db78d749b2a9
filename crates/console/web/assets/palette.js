// The palette: type a part of a name, and jump to that topic, group, subject, broker or section.

/** @import { Icon } from "./ui/icons.js" */
import { ApiError, latestOnly, tryGet } from "./api.js";
import { go, href } from "./route.js";
import { SECTIONS } from "./sections.js";
import { openDialog } from "./ui/dialog.js";
import { fill, h } from "./ui/dom.js";
import { input } from "./ui/form.js";
import { icon } from "./ui/icons.js";
import { TYPING_PAUSE_MS } from "./ui/table.js";

export const PALETTE_KEY = navigator.userAgent.includes("Mac") ? "⌘ K" : "Ctrl K";
const CHOICES_OF_A_KIND = 25;

/** @typedef {ReturnType<typeof choice>} Choice */

export function openPalette() {
  const label = "Topic, group, subject, broker or page";
  const text = input({
    role: "combobox",
    placeholder: label,
    "aria-label": label,
    "aria-controls": "choices",
    "aria-expanded": "true",
  });
  const list = h("div", {
    id: "choices",
    class: "choices",
    role: "listbox",
    "aria-label": "Matches",
  });
  const hint = h("small", { role: "status" });
  const dialog = openDialog("Jump to", [text, list, hint]);
  const nextSignal = latestOnly();
  let choices = sections();
  let selected = 0;
  let searched = Promise.resolve();

  /** @param {Choice} [choice] */
  function jump(choice) {
    if (!choice || !dialog.open) return;
    dialog.close();
    go(choice.target);
  }

  /** @param {number} index */
  function show(index) {
    selected = index;
    const options = choices.map((choice, at) => option(choice, at, selected, jump));
    fill(list, options);
    fill(
      hint,
      options.length ? "↑ ↓ to choose, Enter to open" : "Nothing that you may see has this name.",
    );
    text.setAttribute("aria-activedescendant", options[selected]?.id ?? "");
    options[selected]?.scrollIntoView({ block: "nearest" });
  }

  /** @param {AbortSignal} signal */
  async function search(signal) {
    await new Promise((resolve) => setTimeout(resolve, TYPING_PAUSE_MS));
    try {
      choices = await find(text.value.trim().toLowerCase(), signal);
      show(0);
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  text.oninput = () => (searched = search(nextSignal()));
  text.onkeydown = (event) => {
    // Enter may come before the matches of what was typed.
    if (event.key === "Enter") searched.then(() => jump(choices[selected]));
    else if (event.key === "ArrowDown") show(Math.min(selected + 1, choices.length - 1));
    else if (event.key === "ArrowUp") show(Math.max(selected - 1, 0));
    else return;
    event.preventDefault();
  };
  show(0);
}

/**
 * @param {string} kind
 * @param {Icon} symbol
 * @param {string} name
 * @param {(string | number)[]} path
 */
function choice(kind, symbol, name, path) {
  return { kind, symbol, name, target: href(path) };
}

/**
 * @param {Choice} choice
 * @param {number} index
 * @param {number} selected
 * @param {(choice: Choice) => void} jump
 */
function option(choice, index, selected, jump) {
  const element = h("div", { id: `choice-${index}`, role: "option" });
  fill(element, icon(choice.symbol), h("span", "grow", choice.name), h("small", "", choice.kind));
  element.ariaSelected = String(index === selected);
  element.onclick = () => jump(choice);
  return element;
}

function sections() {
  return SECTIONS.map((section) => choice("Page", section.icon, section.title, [section.path]));
}

/**
 * Early matches and short names come first.
 * @param {string} q In lower case.
 * @param {AbortSignal} signal
 */
async function find(q, signal) {
  if (!q) return sections();
  const query = { q, limit: CHOICES_OF_A_KIND };
  const [topics, groups, subjects, cluster] = await Promise.all([
    tryGet("topics", query, signal),
    tryGet("groups", query, signal),
    tryGet("subjects/names", query, signal),
    tryGet("cluster", {}, signal),
  ]);
  const choices = sections();
  if (!(topics instanceof ApiError)) {
    choices.push(
      ...topics.items.map(({ name }) => choice("Topic", "topic", name, ["topics", name])),
    );
  }
  if (!(groups instanceof ApiError)) {
    choices.push(
      ...groups.items.map(({ group }) => choice("Group", "group", group, ["groups", group])),
    );
  }
  if (!(subjects instanceof ApiError)) {
    choices.push(
      ...subjects.items.map((name) => choice("Subject", "schema", name, ["schemas", name])),
    );
  }
  if (!(cluster instanceof ApiError)) {
    choices.push(
      ...cluster.brokers.map(({ id, host }) =>
        choice("Broker", "broker", `Broker ${id} · ${host}`, ["brokers", id]),
      ),
    );
  }
  /** @param {Choice} choice */
  const place = ({ name }) => name.toLowerCase().indexOf(q);
  return choices
    .filter((choice) => place(choice) >= 0)
    .sort((a, b) => place(a) - place(b) || a.name.length - b.name.length);
}
