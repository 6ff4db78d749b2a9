// The subjects of the cluster's schema registry, their versions, and what differs between two.

import { ApiError, get, tryGet } from "../api.js";
import { count, UNKNOWN } from "../format.js";
import { go, here, params } from "../route.js";
import { refusal, session } from "../session.js";
import { openWith } from "../ui/dialog.js";
import { difference } from "../ui/difference.js";
import { h } from "../ui/dom.js";
import { copyButton, unless } from "../ui/feedback.js";
import { select } from "../ui/form.js";
import {
  badge,
  banner,
  button,
  card,
  figures,
  heading,
  link,
  orFailure,
  row,
  stack,
} from "../ui/parts.js";
import { SCHEMA_FORMATS, schemaSource, schemaText } from "../ui/payload.js";
import { pagedTable, table } from "../ui/table.js";
import { registerSchema } from "./register.js";
import { deletePermanently, deleteSoftly, setDefaultLevel, setLevel } from "./subject-changes.js";

export async function schemasPage() {
  const [{ level }, cluster, subjects] = await Promise.all([
    get("subjects/default-level"),
    tryGet("cluster"),
    subjectTable(),
  ]);
  const note = [
    `The default compatibility is ${level}.`,
    session.schema_registry &&
      " This is the cluster's built-in registry. The console decodes messages with another registry, which is set in its configuration.",
  ];
  return stack(
    heading(
      { title: "Schemas", note },
      unless(
        refusal(cluster instanceof ApiError ? undefined : cluster, "ALTER_CONFIGS"),
        button("Set default compatibility", () => setDefaultLevel(level)),
      ),
      unless(refusal(), button("Register a schema", registerSchema, "primary")),
    ),
    subjects,
  );
}

function subjectTable() {
  return pagedTable({
    noun: "subjects",
    load: (query, signal) => get("subjects", query, signal),
    columns: [
      { title: "Subject", cell: ({ subject }) => link(subject, ["schemas", subject]) },
      { title: "Format", cell: ({ type }) => (type ? badge(SCHEMA_FORMATS[type]) : UNKNOWN) },
      { title: "Latest version", style: "number", cell: ({ version }) => version ?? UNKNOWN },
      { title: "Id", style: "number", cell: ({ id }) => id ?? UNKNOWN },
    ],
    filters: [{ param: "deleted", label: "Only deleted" }],
    empty:
      "A subject appears when you, a serializer or `millrace schemas register` add a schema, if you may describe its topic.",
  });
}

/** @param {string} subject */
export async function subjectPage(subject) {
  const details = await get("subject", { subject });
  const { versions, all_versions, own_level, default_level, topic } = details;
  const wanted = params().version ?? versions.at(-1) ?? all_versions.at(-1);
  const schema = await get("schema", { subject, version: wanted });
  const { version, type, text } = schema;
  const isDeleted = !versions.includes(version);
  const others = versions.filter((other) => other !== version);
  const against = params().against ?? others.filter((other) => other < version).at(-1) ?? others[0];
  return stack(
    heading(
      {
        title: subject,
        parent: link("Schemas", ["schemas"]),
        badges: [badge(SCHEMA_FORMATS[type]), !versions.length && badge("Deleted", "warn")],
        note: [
          topic && "Topic ",
          topic && link(topic, ["topics", topic]),
          topic && " · ",
          `GUID ${schema.guid}`,
        ],
      },
      subjectActions(subject, details),
    ),
    row(
      chooser("Version", "version", all_versions, version, versions),
      versionDeletion(subject, details, version),
    ),
    isDeleted &&
      banner(
        "warn",
        `Version ${version} is soft-deleted. Consumers can still read the records with its id.`,
      ),
    figures(
      ["Version", version],
      ["Id", schema.id],
      ["Versions", count(versions.length)],
      [own_level ? "Compatibility" : "Default compatibility", own_level ?? default_level],
    ),
    against !== undefined && (await orFailure(() => changes(subject, schema, against, others))),
    schema.references.length > 0 && card("References", references(subject, schema)),
    card(
      "Schema",
      h("div", "padded", schemaText(schema)),
      copyButton("copy", "Copy the schema", () => text),
    ),
  );
}

/** @param {string} subject @param {Api.Subject} details */
function subjectActions(subject, details) {
  const deletion = details.versions.length
    ? button("Delete subject", () => deleteSoftly(subject, undefined), "bad")
    : button(
        "Delete subject permanently",
        () => deletePermanently(subject, undefined, true),
        "bad",
      );
  return [
    unless(refusal(details, "DELETE"), deletion),
    unless(
      refusal(details, "ALTER_CONFIGS"),
      button("Set compatibility", () => setLevel(subject, details)),
    ),
    unless(
      refusal(details, "WRITE"),
      button("New version", () => newVersion(subject, details), "primary"),
    ),
  ];
}

/** @param {string} subject @param {Api.Subject} details @param {number} version */
function versionDeletion(subject, details, version) {
  const { versions, all_versions } = details;
  const deletion = versions.includes(version)
    ? button("Delete version", () => deleteSoftly(subject, version), "bad")
    : button(
        "Delete version permanently",
        () => deletePermanently(subject, version, all_versions.length === 1),
        "bad",
      );
  return unless(refusal(details, "DELETE"), deletion);
}

/**
 * A new version starts from the latest one, whichever version the page shows.
 * @param {string} subject
 * @param {Api.Subject} details
 */
function newVersion(subject, { versions, all_versions }) {
  const version = versions.at(-1) ?? all_versions.at(-1);
  return openWith(
    (signal) => get("schema", { subject, version }, signal),
    (latest) => registerSchema(subject, latest),
  );
}

/**
 * @param {string} subject
 * @param {Api.Schema} schema
 * @param {string | number} against
 * @param {number[]} others
 */
async function changes(subject, schema, against, others) {
  const other = await get("schema", { subject, version: against });
  const [older, newer] = other.version < schema.version ? [other, schema] : [schema, other];
  return card(
    `Changes from version ${older.version} to ${newer.version}`,
    h("div", "padded", difference(comparable(older), comparable(newer))),
    chooser("Compare with", "against", others, other.version),
  );
}

/**
 * Two versions may differ only in their references, so these are lines too.
 * @param {Api.Schema} schema
 */
function comparable(schema) {
  const lines = schema.references.map(
    ({ name, subject, version }) => `// ${name} is version ${version} of ${subject}`,
  );
  return [...lines, schemaSource(schema).trimEnd()].join("\n");
}

/**
 * @param {string} label
 * @param {string} param
 * @param {number[]} versions
 * @param {number} chosen
 * @param {number[]} live The other versions are marked as deleted.
 */
function chooser(label, param, versions, chosen, live = versions) {
  const liveSet = new Set(live);
  const list = select(
    [...versions]
      .reverse()
      .map((version) => [
        String(version),
        `Version ${version}${liveSet.has(version) ? "" : " (deleted)"}`,
      ]),
    String(chosen),
  );
  list.ariaLabel = label;
  list.onchange = () => go(here({ against: null, [param]: list.value }));
  return list;
}

/** @param {string} parent @param {Api.Schema} schema */
function references(parent, schema) {
  // A reference that names no context is in that of its parent.
  const context = parent.match(/^:\.[^:]*:/)?.[0] ?? "";
  return table("References", schema.references, [
    {
      title: "Subject",
      cell: ({ subject, version }) =>
        link(subject, ["schemas", subject.startsWith(":.") ? subject : context + subject], {
          version,
        }),
    },
    { title: "Name", cell: ({ name }) => name },
    { title: "Version", style: "number", cell: ({ version }) => version },
  ]);
}
