// The subjects of a topic: the links to them, and the choice of a schema for a new message.

import { ApiError, get, latestOnly, tryGet } from "../api.js";
import { session } from "../session.js";
import { fill, h } from "../ui/dom.js";
import { field, fields, input, reveal, select, setChoices } from "../ui/form.js";
import { banner, link, muted, row, sentence } from "../ui/parts.js";
import { schemaText } from "../ui/payload.js";

/** The values of the list of schemas that name no subject. The name of a subject has no tab. */
const NO_SCHEMA = "";
const OTHER_SUBJECT = "\t";

/**
 * @param {string} topic
 * @param {AbortSignal} [signal]
 * @returns {Promise<Api.TopicSubjects>}
 */
export async function subjectsOfTopic(topic, signal) {
  const found = await tryGet("subjects/of-topic", { topic }, signal);
  return found instanceof ApiError ? { key: [], value: [], problem: found.message } : found;
}

/** @param {Api.TopicSubjects} subjects */
export function subjectLinks({ key, value, plain_json: isPlain }) {
  const links = [...key, ...value].map((subject) => link(subject, ["schemas", subject]));
  return (
    links.length > 0 && row(muted("Schemas"), links, isPlain && muted("Values are plain JSON."))
  );
}

/**
 * The fields that choose the schema of a key or a value. The first of `subjects` is preselected.
 * @param {"Key" | "Value"} part
 * @param {string[]} subjects
 * @param {() => void} changed
 * @param {boolean} [isPlain] Whether consumers expect JSON without a schema id.
 */
export function schemaChooser(part, subjects, changed, isPlain) {
  const list = select([...subjects, [NO_SCHEMA, "None"], [OTHER_SUBJECT, "Another subject"]]);
  const other = input({ required: true });
  const subject = () => (list.value === OTHER_SUBJECT ? other.value : list.value);
  const versions = versionChooser(part, subject);
  const warning = banner(
    "warn",
    `This topic has the subject ${subjects[0]}. Consumers that expect its schema cannot read a ${part.toLowerCase()} without one.`,
  );
  const element = h(
    "div",
    { class: "stack close", hidden: session.schema_registry },
    fields(field(`${part} schema`, list), field(`${part} subject`, other), versions.fields),
    versions.text,
    h("div", { role: "status", class: "optional" }),
  );
  list.onchange = other.onchange = () => {
    versions.load();
    changed();
  };
  versions.load();
  return {
    element,
    isChosen: () => list.value !== NO_SCHEMA,
    /** @param {boolean} isSent Whether the message has this part. A null part needs no schema. */
    adapt(isSent) {
      reveal(other, list.value === OTHER_SUBJECT);
      const warns = isSent && !isPlain && subjects.length > 0 && list.value === NO_SCHEMA;
      if (element.lastElementChild) fill(element.lastElementChild, warns && warning);
    },
    choice: async () => ({ subject: subject() || undefined, ...(await versions.choice()) }),
  };
}

/**
 * The lists of a subject's versions and Protobuf messages, and the text of the chosen version.
 * @param {"Key" | "Value"} part
 * @param {() => string} subject
 */
function versionChooser(part, subject) {
  const version = select([]);
  const message = select([]);
  const text = h("div", "optional");
  const nextSignal = latestOnly();
  let loaded = Promise.resolve();

  /** @param {AbortSignal} signal */
  async function loadVersions(signal) {
    reveal(version, false);
    if (!subject()) return;
    const { versions } = await get("subject", { subject: subject() }, signal);
    if (!versions.length) throw new Error(`All versions of ${subject()} are deleted.`);
    setChoices(version, versions.map(String).reverse());
    reveal(version, true);
    await loadSchema(signal);
  }

  /** @param {AbortSignal} signal */
  async function loadSchema(signal) {
    const query = { subject: subject(), version: version.value };
    const schema = await get("schema", query, signal);
    const summary = h("summary", "", `Show the ${part.toLowerCase()} schema`);
    fill(
      text,
      h("details", "", summary, h("div", { class: "scroll", tabindex: 0 }, schemaText(schema))),
    );
    if (schema.type !== "PROTOBUF") return;
    const { items } = await get("schemas/messages", query, signal);
    setChoices(message, items, message.value);
    reveal(message, items.length > 0);
  }

  /** @param {(signal: AbortSignal) => Promise<void>} load */
  function start(load) {
    const signal = nextSignal();
    fill(text);
    reveal(message, false);
    loaded = load(signal).catch((error) => {
      if (!signal.aborted) fill(text, banner("bad", sentence(error)));
    });
  }

  version.onchange = () => start(loadSchema);
  return {
    fields: [field(`${part} version`, version), field(`${part} message`, message)],
    text,
    load: () => start(loadVersions),
    async choice() {
      await loaded;
      return {
        version: version.disabled ? undefined : Number(version.value),
        message: message.disabled ? undefined : message.value,
      };
    },
  };
}
