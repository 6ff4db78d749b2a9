// The dialogs that set a compatibility level, and that delete a version or a subject.

import { post } from "../api.js";
import { href } from "../route.js";
import { openChange, typeToConfirm } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { field, select } from "../ui/form.js";
import { banner } from "../ui/parts.js";

/** @type {Record<string, string>} */
const LEVELS = {
  BACKWARD: "A new version must read the records of the latest one. Upgrade consumers first.",
  BACKWARD_TRANSITIVE: "A new version must read the records of all earlier ones.",
  FORWARD: "The latest version must read the records of a new one. Upgrade producers first.",
  FORWARD_TRANSITIVE: "All earlier versions must read the records of a new one.",
  FULL: "A new version and the latest one must read each other's records.",
  FULL_TRANSITIVE: "A new version and all earlier ones must read each other's records.",
  NONE: "New versions are not compared, so a change can break consumers.",
};

/** @param {string} subject @param {Api.Subject} levels */
export function setLevel(subject, { own_level, default_level }) {
  const level = select([["", `Default (${default_level})`], ...Object.keys(LEVELS)], own_level);
  const reset =
    "The subject follows the default. Its other registry settings, such as normalize, are removed too.";
  openChange({
    title: `Compatibility of ${subject}`,
    content: [levelField(level, reset)],
    verb: "Save",
    async apply() {
      await post("subjects/set-level", { subject, level: level.value || null });
      return `The level of ${subject} is ${level.value || `the default, ${default_level}`}.`;
    },
  });
}

/** @param {string | null} current */
export function setDefaultLevel(current) {
  const level = select(Object.keys(LEVELS), current);
  openChange({
    title: "Default compatibility",
    content: [
      levelField(level),
      banner("info", "The default applies to all subjects that have no level of their own."),
    ],
    verb: "Save",
    async apply() {
      await post("subjects/set-default-level", { level: level.value });
      return `The default level is ${level.value}.`;
    },
  });
}

/** @param {HTMLSelectElement} level @param {string} meaningOfDefault */
function levelField(level, meaningOfDefault = "") {
  const meaning = h("small", { role: "status" });
  const explain = () => fill(meaning, LEVELS[level.value] ?? meaningOfDefault);
  const element = field("Level", level);
  element.append(meaning);
  level.onchange = explain;
  explain();
  return element;
}

/**
 * Hides a version, or without one the whole subject. The page then shows it as deleted.
 * @param {string} subject
 * @param {number | undefined} version
 */
export function deleteSoftly(subject, version) {
  const what = describe(subject, version);
  openChange({
    title: `Delete ${what}?`,
    content: [
      banner(
        "warn",
        "This is a soft deletion: consumers can still read existing records by their schema id. ",
        "Deleted versions no longer count in compatibility checks.",
      ),
    ],
    verb: "Delete",
    destructive: true,
    apply: () => sendDeletion(subject, version, "soft").then(() => `Deleted ${what}.`),
    next: () => href(["schemas", subject], { version }),
  });
}

/**
 * Removes a soft-deleted version, or without one the whole subject.
 * @param {string} subject
 * @param {number | undefined} version
 * @param {boolean} isLast Whether nothing of the subject remains.
 */
export function deletePermanently(subject, version, isLast) {
  const what = describe(subject, version);
  openChange({
    title: `Delete ${what} permanently?`,
    content: [
      banner(
        "bad",
        `Consumers will be unable to read the records that were written with ${what}, `,
        "unless another subject has the same schema. This cannot be undone.",
      ),
      typeToConfirm(subject),
    ],
    verb: "Delete permanently",
    destructive: true,
    apply: () =>
      sendDeletion(subject, version, "permanent").then(() => `Deleted ${what} permanently.`),
    next: () => href(isLast ? ["schemas"] : ["schemas", subject]),
  });
}

/** @param {string} subject @param {number | undefined} version */
function describe(subject, version) {
  return version === undefined ? `the subject ${subject}` : `version ${version} of ${subject}`;
}

/** @param {string} subject @param {number | undefined} version @param {Api.Deletion} deletion */
function sendDeletion(subject, version, deletion) {
  return version === undefined
    ? post("subjects/delete", { subject, deletion })
    : post("schemas/delete", { subject, version, deletion });
}
