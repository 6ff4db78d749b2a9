// Fields with labels, and forms that show why the broker refused them.

/** @import { Attributes, Child } from "./dom.js" */
import { time } from "../format.js";
import { fill, h } from "./dom.js";
import { banner, sentence } from "./parts.js";

/** @typedef {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} Control */

let fieldsMade = 0;

/** @param {string} label @param {Control} control */
export function field(label, control, hint = "") {
  control.id = `field-${++fieldsMade}`;
  const note = hint && h("small", { id: `${control.id}-hint` }, hint);
  if (note) control.setAttribute("aria-describedby", note.id);
  return h("div", "field", h("label", { for: control.id }, label), control, note);
}

/**
 * Fields side by side.
 * @param {Child[]} children
 */
export function fields(...children) {
  return h("div", "fields", ...children);
}

/**
 * Shows or hides the field of a control. A hidden control is not validated.
 * @param {Control} control
 * @param {boolean} shown
 */
export function reveal(control, shown) {
  control.disabled = !shown;
  control.parentElement?.toggleAttribute("hidden", !shown);
}

/** @param {Attributes} attributes */
export function input(attributes = {}) {
  return h("input", {
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    ...attributes,
  });
}

/** @param {Api.Long} ms The default is the last full hour. */
export function timeInput(ms = String(new Date().setMinutes(0, 0, 0))) {
  const value = time(ms).replace(" ", "T");
  return input({ type: "datetime-local", step: 1, required: true, max: "9999-12-31T23:59", value });
}

/**
 * A field of type number would round 64 bits.
 * @param {string} [value]
 */
export function offsetInput(value) {
  return input({
    required: true,
    inputmode: "numeric",
    pattern: "\\d{1,19}",
    title: "Digits only",
    value,
  });
}

/** @param {number} rows */
export function textarea(rows, placeholder = "") {
  return h("textarea", { rows, placeholder, spellcheck: "false" });
}

/** @typedef {(string | [value: string, label: string])[]} Choices */

/** @param {Choices} choices @param {string | null} [chosen] */
export function select(choices, chosen) {
  const list = h("select");
  setChoices(list, choices, chosen);
  return list;
}

/** @param {HTMLSelectElement} list @param {Choices} choices @param {string | null} [chosen] */
export function setChoices(list, choices, chosen) {
  const pairs = choices.map((choice) => (typeof choice === "string" ? [choice, choice] : choice));
  fill(
    list,
    pairs.map(([value, label]) => h("option", { value, selected: value === chosen }, label)),
  );
}

/** @param {string} label @param {HTMLInputElement} box */
export function check(label, box) {
  return h("label", "check", box, label);
}

/** @param {HTMLInputElement} control */
export function numberOf(control) {
  return control.value && !control.disabled ? control.valueAsNumber : undefined;
}

/**
 * Reads lines of `name=value`.
 * @param {HTMLTextAreaElement} control
 * @returns {[string, string][]}
 */
export function pairsOf(control) {
  const lines = control.value.split("\n").filter((line) => line.trim());
  return lines.map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`The line "${line}" is not of the form name=value.`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
}

/**
 * A form that is sent once at a time. If `submit` throws, the input stays and the reason shows.
 * @param {Child[]} content
 * @param {Child} buttons
 * @param {() => Promise<unknown>} submit
 */
export function form(content, buttons, submit) {
  const problem = h("div", { role: "alert", hidden: true });
  const element = h("form", "stack", ...content, problem, buttons);
  element.onsubmit = async (event) => {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    problem.hidden = true;
    try {
      await submit();
    } catch (error) {
      problem.hidden = false;
      fill(problem, banner("bad", sentence(error)));
      problem.scrollIntoView({ block: "nearest" });
    }
    element.ariaBusy = null;
  };
  element.onkeydown = (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) element.requestSubmit();
  };
  return element;
}
