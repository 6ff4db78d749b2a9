// The list of topics, and the creation of one.

/** @import { Column } from "../ui/table.js" */
import { get, post } from "../api.js";
import { bytes, count } from "../format.js";
import { topicBadge } from "../health.js";
import { href } from "../route.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { unless } from "../ui/feedback.js";
import { field, fields, input, numberOf, pairsOf, textarea } from "../ui/form.js";
import { badge, button, heading, link, stack } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";

/** @satisfies {Record<string, Column<Api.TopicRow>>} */
export const TOPIC_COLUMNS = {
  name: {
    title: "Topic",
    sort: "name",
    cell: ({ name, internal }) => [
      link(name, ["topics", name]),
      " ",
      internal && badge("Internal"),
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
  messages: { title: "Messages", style: "number", cell: (topic) => count(topic.records) },
  size: { title: "Size", style: "number", sort: "bytes", cell: (topic) => bytes(topic.bytes) },
};

export async function topicsPage() {
  return stack(
    heading({ title: "Topics" }, unless(refusal(), button("Create topic", createTopic, "primary"))),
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
      field("Settings", configs, "Optional. One name=value on each line."),
    ],
    verb: "Create",
    async apply() {
      const topic = name.value.trim();
      await post("topics/create", {
        topic,
        partitions: numberOf(partitions),
        replication_factor: numberOf(replicas),
        configs: Object.fromEntries(pairsOf(configs)),
      });
      return `Created the topic ${topic}.`;
    },
    next: () => href(["topics", name.value.trim()]),
  });
}
