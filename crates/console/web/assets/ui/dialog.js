// Modal dialogs. The browser keeps the focus inside, closes on Escape and gives the focus back.

/** @import { Child } from "./dom.js" */
import { go, path, reload } from "../route.js";
import { session } from "../session.js";
import { all, h, visible } from "./dom.js";
import { toast } from "./feedback.js";
import { field, form, input } from "./form.js";
import { button, iconButton, row, sentence, stack } from "./parts.js";

/** @param {string} title @param {Child} content @param {"" | "wide" | "drawer"} style */
export function openDialog(title, content, style = "") {
  const dialog = h("dialog", { class: style, "aria-label": title });
  const close = iconButton("close", "Close", () => dialog.close());
  dialog.append(stack(row(h("h2", "grow", title), close), content));
  // A stray click beside a form must not discard what was typed.
  if (!dialog.querySelector("form")) dialog.setAttribute("closedby", "any");
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  all(":is(input, select, textarea):enabled", dialog)[0]?.focus();
  return dialog;
}

/**
 * @typedef {object} Change
 * @property {string} title
 * @property {Child[]} content
 * @property {string} verb The label of the button.
 * @property {string} [dismiss] The label of the other button, where "Cancel" would mislead.
 * @property {() => Promise<string>} apply Makes the change, and returns the text of the toast.
 * @property {() => string} [next] Where to go afterwards. Without it the page is drawn again.
 * @property {boolean} [destructive]
 * @property {boolean} [wide]
 */

/**
 * Asks before a change.
 * @param {Change} change
 */
export function openChange({ title, content, verb, dismiss, apply, next, destructive, wide }) {
  const cancel = button(dismiss ?? "Cancel", () => dialog.close());
  const buttons = h(
    "div",
    "row buttons",
    cancel,
    h("button", destructive ? "primary bad" : "primary", verb),
  );
  const submit = async () => {
    try {
      toast(await apply());
    } catch (error) {
      if (!dialog.isConnected) toast(sentence(error));
      throw error;
    }
    if (next && dialog.isConnected) go(next());
    else reload();
    dialog.close();
  };
  const dialog = openDialog(title, form(content, buttons, submit), wide ? "wide" : "");
  return dialog;
}

/**
 * Opens a dialog that needs fresh data, unless the user has left the page or opened a dialog meanwhile.
 * @template Data
 * @param {(signal: AbortSignal) => Promise<Data>} load A refresh of the page does not abort its signal.
 * @param {(data: Data) => void} open
 */
export async function openWith(load, open) {
  const place = () => JSON.stringify([session.logged_in, path()]);
  const before = place();
  try {
    const data = await load(new AbortController().signal);
    if (place() === before && !all("dialog").length) open(data);
  } catch (error) {
    toast(sentence(error));
  }
}

/**
 * A field that holds its form back until the user has typed a name.
 * @param {string} name
 */
export function typeToConfirm(name) {
  const control = input();
  const validate = () => {
    const matches = [name, visible(name)].some((text) => squeeze(text) === squeeze(control.value));
    control.setCustomValidity(matches ? "" : "Type the name as it is shown.");
  };
  control.oninput = validate;
  validate();
  return field(`Type “${name}” to confirm`, control);
}

/**
 * White space as a page shows it.
 * @param {string} text
 */
function squeeze(text) {
  return text.replace(/\s+/g, " ").trim();
}
