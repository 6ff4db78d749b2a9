// The dialog that writes one message. Its key and value are text, Base64, or JSON for a schema.

import { post } from "../api.js";
import { href } from "../route.js";
import { session } from "../session.js";
import { openChange, openWith } from "../ui/dialog.js";
import { fill } from "../ui/dom.js";
import {
  check,
  field,
  fields,
  input,
  numberOf,
  pairsOf,
  reveal,
  select,
  textarea,
} from "../ui/form.js";
import { banner } from "../ui/parts.js";
import { schemaChooser, subjectsOfTopic } from "./topic-schemas.js";

/** @param {Api.Topic} topic */
export function produce(topic) {
  return openWith(
    (signal) => subjectsOfTopic(topic.name, signal),
    (subjects) => openProduce(topic, subjects),
  );
}

/** @param {Api.Topic} topic @param {Api.TopicSubjects} subjects */
function openProduce({ name, partitions }, subjects) {
  const key = input({ placeholder: "None" });
  const partition = input({ type: "number", min: 0, max: partitions - 1, placeholder: "By key" });
  const encoding = select([
    ["text", "Text"],
    ["base64", "Base64"],
  ]);
  const value = textarea(7);
  const headers = textarea(2);
  const tombstone = input({ type: "checkbox" });
  const keySchema = schemaChooser("Key", subjects.key, adapt);
  const valueSchema = schemaChooser("Value", subjects.value, adapt, subjects.plain_json);
  const content = [
    unknownSchemas(subjects),
    fields(field("Key", key), field("Partition", partition), field("Key and value are", encoding)),
    keySchema.element,
    valueSchema.element,
    field("Value", value),
    check("Tombstone: no value, which deletes the key from a compacted topic", tombstone),
    field("Headers", headers, "Optional. One name=value on each line."),
  ];

  function adapt() {
    reveal(value, !tombstone.checked);
    keySchema.adapt(key.value !== "");
    valueSchema.adapt(!tombstone.checked);
    key.placeholder = keySchema.isChosen() ? "None, or JSON" : "None";
    value.placeholder = valueSchema.isChosen() ? "JSON" : "";
    nameEncoding(encoding, keySchema.isChosen(), valueSchema.isChosen());
  }

  tombstone.onchange = key.oninput = adapt;
  adapt();
  openChange({
    title: `Produce to ${name}`,
    wide: true,
    content,
    verb: "Produce",
    async apply() {
      const [ofKey, ofValue] = await Promise.all([keySchema.choice(), valueSchema.choice()]);
      const written = await post("messages/produce", {
        topic: name,
        partition: numberOf(partition),
        key: key.value || null,
        value: tombstone.checked ? null : value.value,
        headers: pairsOf(headers).map(([key, value]) => ({ key, value })),
        encoding: encoding.value,
        key_subject: ofKey.subject,
        key_version: ofKey.version,
        key_message: ofKey.message,
        value_subject: ofValue.subject,
        value_version: ofValue.version,
        value_message: ofValue.message,
      });
      return `Wrote offset ${written.offset} of partition ${written.partition}.`;
    },
    next: () => href(["topics", name, "messages"]),
  });
}

/**
 * The choice of text or Base64 holds only for the parts without a schema, and its label names them.
 * @param {HTMLSelectElement} encoding
 * @param {boolean} keyHasSchema
 * @param {boolean} valueHasSchema
 */
function nameEncoding(encoding, keyHasSchema, valueHasSchema) {
  reveal(encoding, !keyHasSchema || !valueHasSchema);
  const text = keyHasSchema ? "The value is" : valueHasSchema ? "The key is" : "Key and value are";
  if (encoding.previousElementSibling) fill(encoding.previousElementSibling, text);
}

/**
 * A warning if the console cannot tell whether the topic has a subject.
 * @param {Api.TopicSubjects} subjects
 */
function unknownSchemas({ problem }) {
  const cause = session.schema_registry
    ? "The console has read-only access to the configured schema registry, so it writes messages without a schema."
    : problem && `The subjects of this topic are unknown: ${problem.replace(/\.$/, "")}.`;
  const effect = "Consumers that expect a schema cannot read a message without one.";
  return cause && banner("warn", `${cause} ${effect}`);
}
