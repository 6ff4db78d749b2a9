// One topic: its tabs, its partitions, and the changes to the topic as a whole.

import { get, post } from "../api.js";
import { count, plural, sizes, UNKNOWN } from "../format.js";
import { leaderCell, replicaBadge, topicBadge } from "../health.js";
import { href } from "../route.js";
import { refusal } from "../session.js";
import { openChange, typeToConfirm } from "../ui/dialog.js";
import { unless } from "../ui/feedback.js";
import { field, input } from "../ui/form.js";
import { badge, banner, button, heading, link, row, stack, tabs } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";
import { chartsTab } from "./charts.js";
import { configTable } from "./configs.js";
import { emptyButton } from "./empty.js";
import { groupTable } from "./groups.js";
import { messagesTab } from "./messages.js";
import { mirrorBanner } from "./mirror.js";
import { produce } from "./produce.js";
import { subjectLinks, subjectsOfTopic } from "./topic-schemas.js";

/** @param {string} name */
export async function topicPage(name) {
  const topic = await get("topic", { topic: name, limit: 1 });
  const note = `${plural(topic.partitions, "partition")} · replication factor ${topic.replication_factor} · id ${topic.id}`;
  const badges = [
    topicBadge(topic),
    topic.counts_as_internal && badge("Internal"),
    topic.mirror && badge("Mirror"),
  ];
  const actions = [
    unless(
      refusal(topic, "DELETE"),
      button("Delete", () => deleteTopic(topic), "bad"),
    ),
    emptyButton(topic),
    unless(
      refusal(topic, "ALTER"),
      button("Add partitions", () => addPartitions(topic)),
    ),
    unless(
      topic.mirror
        ? "A mirrored topic receives messages only from its source."
        : refusal(topic, "WRITE"),
      button("Produce", () => produce(topic), "primary"),
    ),
  ];
  const [subjects, content] = await Promise.all([subjectsOfTopic(name), topicTabs(topic)]);
  return stack(
    heading(
      { title: name, parent: link("Topics", ["topics"]), badges, note },
      topic.internal ? emptyButton(topic) : actions,
    ),
    subjectLinks(subjects),
    topic.mirror && mirrorBanner(topic.mirror),
    content,
  );
}

/** @param {Api.Topic} topic */
function topicTabs(topic) {
  const { name } = topic;
  return tabs({
    Messages: () => messagesTab(topic),
    Partitions: () => partitionTable(name),
    Consumers: () => groupTable(name),
    Charts: () => chartsTab({ topic: name }),
    Configuration: () => configTable({ kind: "topic", name }, refusal(topic, "ALTER_CONFIGS")),
  });
}

/** @param {string} topic */
function partitionTable(topic) {
  return pagedTable({
    noun: "partitions",
    load: (query, signal) => get("topic", { ...query, topic }, signal),
    columns: [
      {
        title: "Partition",
        cell: ({ partition }) => link(partition, ["topics", topic, "messages"], { partition }),
      },
      { title: "Leader", cell: ({ leader }) => leaderCell(leader) },
      {
        title: "Replicas",
        cell: ({ replicas, isr }) => row(replicas.map((id) => replicaBadge(id, isr))),
      },
      { title: "Leader epoch", style: "number", cell: (partition) => partition.leader_epoch },
      { title: "Start offset", style: "number", cell: ({ start }) => start ?? UNKNOWN },
      { title: "End offset", style: "number", cell: ({ end }) => end ?? UNKNOWN },
      {
        title: "Messages at most",
        style: "number",
        cell: ({ start, end }) => count(start && end && BigInt(end) - BigInt(start)),
      },
      { title: "Size", style: "number", cell: sizes },
    ],
    search: false,
    filters: [{ param: "unhealthy", label: "Only with problems" }],
    empty: "The topic is still being created.",
  });
}

/** @param {Api.Topic} topic */
function addPartitions({ name, partitions }) {
  const total = input({
    type: "number",
    required: true,
    min: partitions + 1,
    value: partitions + 1,
  });
  openChange({
    title: `Add partitions to ${name}`,
    content: [
      field("Total partitions", total, `The topic has ${count(partitions)} now.`),
      banner(
        "warn",
        "Partitions cannot be removed. New messages of a key may go to another partition than the old ones.",
      ),
    ],
    verb: "Add partitions",
    async apply() {
      await post("topics/partitions", { topic: name, partitions: total.valueAsNumber });
      return `${name} has ${plural(total.valueAsNumber, "partition")}.`;
    },
  });
}

/** @param {Api.Topic} topic */
function deleteTopic({ name, partitions }) {
  openChange({
    title: `Delete the topic ${name}?`,
    content: [
      banner(
        "bad",
        `All messages in ${plural(partitions, "partition")} will be deleted. This cannot be undone.`,
      ),
      typeToConfirm(name),
    ],
    verb: "Delete",
    destructive: true,
    apply: () => post("topics/delete", { topic: name }).then(() => `Deleted the topic ${name}.`),
    next: () => href(["topics"]),
  });
}
