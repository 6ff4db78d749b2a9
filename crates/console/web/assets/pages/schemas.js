// The subjects of the cluster's schema registry, their versions, and what differs between two.

import { get } from "../api.js";
import { count, UNKNOWN } from "../format.js";
import { go, here, params } from "../route.js";
import { session } from "../session.js";
import { difference } from "../ui/difference.js";
import { h } from "../ui/dom.js";
import { copyButton } from "../ui/feedback.js";
import { select } from "../ui/form.js";
import { badge, card, figures, heading, link, orFailure, stack } from "../ui/parts.js";
import { indentedText, whole } from "../ui/payload.js";
import { pagedTable, table } from "../ui/table.js";

const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };

export async function schemasPage() {
  const note =
    session.schema_registry &&
    "This is the cluster's own registry. Messages are decoded by another, which the settings name.";
  return stack(
    heading({ title: "Schemas", note }),
    await pagedTable({
      noun: "subjects",
      load: (query, signal) => get("subjects", query, signal),
      columns: [
        { title: "Subject", cell: ({ subject }) => link(subject, ["schemas", subject]) },
        { title: "Format", cell: ({ type }) => (type ? badge(FORMATS[type]) : UNKNOWN) },
        { title: "Latest version", style: "number", cell: ({ version }) => version ?? UNKNOWN },
        { title: "Id", style: "number", cell: ({ id }) => id ?? UNKNOWN },
      ],
      empty:
        "A subject appears when a serializer or `millrace schemas register` adds a schema, if you may describe its topic.",
    }),
  );
}

/** @param {string} subject */
export async function subjectPage(subject) {
  const { versions, compatibility } = await get("subject", { subject });
  const schema = await get("schema", { subject, version: params().version ?? versions.at(-1) });
  const { version, type, text } = schema;
  const others = versions.filter((other) => other !== version);
  const against = params().against ?? others.filter((other) => other < version).at(-1) ?? others[0];
  return stack(
    heading(
      {
        title: subject,
        parent: link("Schemas", ["schemas"]),
        badges: badge(FORMATS[type]),
        note: `GUID ${schema.guid}`,
      },
      chooser("Version", "version", versions, version),
    ),
    figures(
      ["Version", version],
      ["Id", schema.id],
      ["Versions", count(versions.length)],
      ["Compatibility", compatibility ?? UNKNOWN],
    ),
    against !== undefined && (await orFailure(() => changes(subject, schema, against, others))),
    schema.references.length > 0 && card("References", references(subject, schema)),
    card(
      "Schema",
      h("div", "padded", whole({ format: type === "PROTOBUF" ? "text" : "json", text })),
      copyButton("copy", "Copy the schema", () => text),
    ),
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
function comparable({ type, text, references }) {
  const lines = references.map(
    ({ name, subject, version }) => `// ${name} is version ${version} of ${subject}`,
  );
  return [...lines, type === "PROTOBUF" ? text.trimEnd() : indentedText(text)].join("\n");
}

/** @param {string} label @param {string} param @param {number[]} versions @param {number} chosen */
function chooser(label, param, versions, chosen) {
  const list = select(
    [...versions].reverse().map((version) => [String(version), `Version ${version}`]),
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
