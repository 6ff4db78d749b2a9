// The dialog that registers a version of a subject, after it has shown the compatibility verdict.

import { latestOnly, post } from "../api.js";
import { href } from "../route.js";
import { openChange } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { field, fields, input, numberOf, select, textarea } from "../ui/form.js";
import { banner, button, iconButton, row, sentence } from "../ui/parts.js";
import { SCHEMA_FORMATS, schemaSource } from "../ui/payload.js";

/**
 * @param {string} [subject] Without a subject, the user types the name of one.
 * @param {Api.Schema} [latest] The version that the new one starts from.
 */
export function registerSchema(subject, latest) {
  const name = input({ required: true });
  const type = select(Object.entries(SCHEMA_FORMATS), latest?.type);
  const text = Object.assign(textarea(12), { required: true });
  text.value = latest ? schemaSource(latest) : "";
  const references = referenceEditor(latest?.references ?? []);
  const draft = () => ({
    subject: subject ?? name.value.trim(),
    type: type.value,
    text: text.value,
    references: references.values(),
  });
  const checker = compatibilityChecker(draft);
  const hint = "Serializers use TOPIC-value for the values of a topic, and TOPIC-key for its keys.";
  let target = "";
  const dialog = openChange({
    title: subject ? `New version of ${subject}` : "Register a schema",
    wide: true,
    content: [
      !subject && field("Subject", name, hint),
      field("Format", type),
      field("Schema", text),
      references.element,
      checker.element,
    ],
    verb: "Register",
    async apply() {
      const schema = draft();
      if (!checker.hasPassed()) {
        throw new Error("Check the compatibility first. Only a compatible schema can be saved.");
      }
      const { version, id } = await post("schemas/register", schema);
      target = href(["schemas", schema.subject], { version });
      return `The schema is version ${version} of ${schema.subject}, and has the id ${id}.`;
    },
    next: () => target,
  });
  dialog.addEventListener("input", checker.forget);
  if (subject) text.focus();
}

/**
 * The button that asks for the verdict, and the verdict. A verdict holds only for the input that it is about.
 * @param {() => Api.NewSchema} draft
 */
function compatibilityChecker(draft) {
  const shown = h("div", { role: "status", class: "stack close optional" });
  const nextSignal = latestOnly();
  let passed = "";

  function forget() {
    passed = "";
    fill(shown);
    shown.ariaBusy = null;
    return nextSignal();
  }

  async function check() {
    if (!shown.closest("form")?.reportValidity()) return;
    const signal = forget();
    const schema = draft();
    shown.ariaBusy = "true";
    try {
      const verdict = await post("schemas/check", schema);
      signal.throwIfAborted();
      if (verdict.compatible || verdict.same_version) passed = JSON.stringify(schema);
      fill(shown, verdictBanner(verdict), verdict.warning && banner("warn", verdict.warning));
    } catch (error) {
      if (signal.aborted) return;
      fill(shown, banner("bad", sentence(error)));
    }
    shown.ariaBusy = null;
    shown.closest("form")?.querySelector("[role=alert]")?.setAttribute("hidden", "");
    shown.closest("form")?.lastElementChild?.scrollIntoView({ block: "nearest" });
  }

  return {
    element: h("div", "stack close", row(button("Check compatibility", check)), shown),
    forget,
    hasPassed: () => passed === JSON.stringify(draft()),
  };
}

/** @param {Api.Compatibility} verdict */
function verdictBanner({ compatible, reasons, level, latest_version, same_version }) {
  if (same_version) {
    return banner("info", `This schema is version ${same_version} already. Nothing would change.`);
  }
  if (!compatible) {
    const title = h("p", "", h("strong", "", `Not compatible at the level ${level}.`));
    const lines = reasons.map((reason) => h("p", "", reason));
    return banner("bad", title, lines);
  }
  if (!latest_version) {
    return banner("good", "The schema is valid. The subject has no version to compare it with.");
  }
  if (level === "NONE") {
    return banner("warn", "The schema is valid. The level is NONE, so it was not compared.");
  }
  const title = h("strong", "", `Compatible at the level ${level}. `);
  return banner("good", title, `The schema can follow version ${latest_version}.`);
}

/** @param {Api.Schema["references"]} initial */
function referenceEditor(initial) {
  /** @type {Set<() => Api.NewSchema["references"][number]>} */
  const readers = new Set();
  const rows = h("div", "stack optional");
  const changed = () => rows.dispatchEvent(new Event("input", { bubbles: true }));

  /** @param {Api.Schema["references"][number]} [reference] */
  function add(reference) {
    const name = input({ required: true, value: reference?.name, placeholder: "As imported" });
    const subject = input({ required: true, value: reference?.subject });
    const version = input({ type: "number", min: 1, value: reference?.version });
    version.placeholder = "Latest";
    const read = () => ({ name: name.value, subject: subject.value, version: numberOf(version) });
    const line = fields(
      field("Reference name", name),
      field("Reference subject", subject),
      field("Reference version", version),
      iconButton("trash", "Remove the reference", () => {
        readers.delete(read);
        line.remove();
        more.focus();
        changed();
      }),
    );
    readers.add(read);
    rows.append(line);
    return name;
  }

  const more = button("Add a reference", () => {
    add().focus();
    changed();
  });
  for (const reference of initial) add(reference);
  return {
    element: h("div", "stack close", rows, row(more)),
    values: () => [...readers].map((read) => read()),
  };
}
