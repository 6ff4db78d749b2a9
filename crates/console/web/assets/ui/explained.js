// A field that says, while the user types, what its text comes to or why it is refused.

/** @import { Control } from "./form.js" */
import { fill, h } from "./dom.js";
import { field } from "./form.js";
import { sentence } from "./parts.js";

/**
 * @param {string} label
 * @param {Control} control
 * @param {(text: string) => string} explain If it throws, the field holds its form back.
 */
export function explainedField(label, control, explain, hint = "") {
  const labelled = field(label, control, hint);
  const meaning = h("small", { id: `${control.id}-meaning`, "aria-live": "polite" });
  control.after(meaning);
  const described = [meaning.id, control.getAttribute("aria-describedby")];
  control.setAttribute("aria-describedby", described.join(" ").trim());
  const update = () => {
    try {
      fill(meaning, explain(control.value));
      control.setCustomValidity("");
    } catch (error) {
      fill(meaning, sentence(error));
      control.setCustomValidity(sentence(error));
    }
    meaning.className = control.validity.customError ? "meaning bad" : "meaning";
  };
  control.oninput = update;
  update();
  return labelled;
}
