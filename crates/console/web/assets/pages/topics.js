// The list of topics, and the creation of one.

/** @import { Column } from "../ui/table.js" */
import { get, post } from "../api.js";
import { count, sizes } from "../format.js";
import { topicBadge } from "../health.js";
import { href } from "../route.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { explainedField } from "../ui/explained.js";
import { unless } from "../ui/feedback.js";
import { field, fields, input, numberOf, pairsOf, textarea } from "../ui/form.js";
import { badge, button, heading, link, sentence, stack } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";
import { inFull, measureOf, parseAmount } from "../units.js";

/** @satisfies {Record<string, Column<Api.TopicRow>>} */
export const TOPIC_COLUMNS = {
  name: {
    title: "Topic",
    sort: "name",
    cell: ({ name, counts_as_internal, mirror_name }) => [
      link(name, ["topics", name]),
      " ",
      counts_as_internal && badge("Internal"),
      mirror_name && badge("Mirror"),
    ],
  },
  health: { title: "Health", cell: topicBadge },
  partitions: {
    title: "Partitions",
    style: "number",
    sort: "partitions",
    cell: (topic) => count(topic.partitions),
  },
  replicas: { title: "Replication", style: "number", cell: (topic) => topic.replication_factor },
  messages: { title: "Messages at most", style: "number", cell: (topic) => count(topic.records) },
  size: { title: "Size", style: "number", sort: "bytes", cell: sizes },
};

export async function topicsPage() {
  return stack(
    heading(
      {
        title: "Topics",
        note: "Counts come from offsets, so they include erased and compacted messages.",
      },
      unless(refusal(), button("Create topic", createTopic, "primary")),
    ),
    await pagedTable({
      noun: "topics",
      load: (query, signal) => get("topics", query, signal),
      columns: Object.values(TOPIC_COLUMNS),
      filters: [
        { param: "unhealthy", label: "Only with problems" },
        { param: "internal", label: "Show internal" },
      ],
      empty: "Topics appear here once they exist and you may describe them.",
    }),
  );
}

function createTopic() {
  const name = input({ required: true });
  const partitions = input({ type: "number", min: 1, placeholder: "Cluster's default" });
  const replicas = input({ type: "number", min: 1, placeholder: "Cluster's default" });
  const configs = textarea(3, "cleanup.policy=compact");
  openChange({
    title: "Create topic",
    content: [
      field("Name", name, "Letters, digits, dots, underscores and dashes."),
      fields(field("Partitions", partitions), field("Replication factor", replicas)),
      explainedField(
        "Settings",
        configs,
        () => explainSettings(configs),
        "Optional. One name=value on each line, for example retention.ms=7 days.",
      ),
    ],
    verb: "Create",
    async apply() {
      const topic = name.value.trim();
      await post("topics/create", {
        topic,
        partitions: numberOf(partitions),
        replication_factor: numberOf(replicas),
        configs: Object.fromEntries(settingsOf(configs).map(({ name, value }) => [name, value])),
      });
      return `Created the topic ${topic}.`;
    },
    next: () => href(["topics", name.value.trim()]),
  });
}

/**
 * The lines of a field of settings, with times and sizes as plain numbers.
 * @param {HTMLTextAreaElement} control
 */
function settingsOf(control) {
  return pairsOf(control).map(([name, text]) => {
    const measure = measureOf(name);
    if (!measure) return { name, value: text, meaning: "" };
    try {
      const amount = parseAmount(measure, text);
      const meaning = amount < 0n ? "" : `${name} is ${inFull(measure, amount)}`;
      return { name, value: String(amount), meaning };
    } catch (error) {
      throw new Error(`${name}: ${sentence(error)}`);
    }
  });
}

/** @param {HTMLTextAreaElement} control */
function explainSettings(control) {
  return settingsOf(control)
    .flatMap(({ meaning }) => meaning || [])
    .join("\n");
}
