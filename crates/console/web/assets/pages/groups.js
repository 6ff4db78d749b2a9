// The groups, and one group with its lag, members and configuration.

/** @import { Column } from "../ui/table.js" */
import { get, post } from "../api.js";
import { count, UNKNOWN, words } from "../format.js";
import { href } from "../route.js";
import { refusal } from "../session.js";
import { openChange, typeToConfirm } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import {
  badge,
  banner,
  button,
  figures,
  heading,
  link,
  meter,
  muted,
  row,
  stack,
  tabs,
} from "../ui/parts.js";
import { pagedTable, pageOf } from "../ui/table.js";
import { chartsTab } from "./charts.js";
import { configTable } from "./configs.js";
import { deadLetters } from "./letters.js";
import { resetOffsets } from "./reset.js";

const REBALANCING = ["PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
/** @type {[string, string][]} */
const STATES = ["", "Stable", "Empty", "NotReady", ...REBALANCING].map((state) => [
  state,
  words(state) || "Any state",
]);
const QUEUE_CHARTS =
  "A queue's chart starts when this tab is first opened. The lag counts from the oldest unfinished message, so it includes later messages that are already finished.";
/** Kafka allows a group whose name is empty. */
export const NO_NAME = "(no name)";

/** @satisfies {Record<string, Column<Api.GroupRow>>} */
export const GROUP_COLUMNS = {
  name: {
    title: "Group",
    sort: "name",
    cell: ({ group }) => link(group.trim() || NO_NAME, ["groups", group]),
  },
  state: { title: "State", cell: stateBadge },
  type: { title: "Protocol", cell: ({ type }) => words(type) },
  topics: { title: "Topics", style: "short", cell: ({ topics }) => topics.join(", ") || UNKNOWN },
  members: { title: "Members", style: "number", cell: ({ members }) => count(members) },
  lag: { title: "Lag", style: "number", sort: "lag", cell: ({ lag }) => lagText(lag) },
};

export async function groupsPage() {
  return stack(heading({ title: "Groups" }), await groupTable());
}

/** @param {string} [topic] Only the groups that have committed offsets of this topic. */
export function groupTable(topic) {
  return pagedTable({
    noun: "groups",
    load: (query, signal) => get("groups", { ...query, topic }, signal),
    columns: Object.values(GROUP_COLUMNS),
    filters: [{ param: "state", label: "State", choices: STATES }],
    empty: "Groups appear here once their consumers commit offsets and you may describe them.",
  });
}

/** @param {string} name */
export async function groupPage(name) {
  const group = await get("group", { group: name, limit: 1 });
  const active = group.member_count ? "The group has members. Stop its consumers first." : "";
  return stack(
    heading(
      {
        title: name.trim() || NO_NAME,
        parent: link("Groups", ["groups"]),
        badges: stateBadge(group),
      },
      unless(
        refusal(group, "DELETE") || active,
        button("Delete", () => deleteGroup(group), "bad"),
      ),
      unless(
        refusal(group, "READ") || active,
        button("Reset offsets", () => resetOffsets(group), "primary"),
      ),
    ),
    figures(
      ["Total lag", count(group.lag)],
      ["Members", count(group.member_count)],
      ["Protocol", words(group.type)],
      ["Assignor", group.assignor || UNKNOWN],
      ["Coordinator", link(`Broker ${group.coordinator}`, ["brokers", group.coordinator])],
    ),
    whyBehind(group),
    isQueue(group) && (await deadLetters(name)),
    await tabs({
      Offsets: () => offsetTable(group),
      Members: () => memberTable(group),
      Charts: async () => [
        await chartsTab({ group: name }),
        isQueue(group) && h("small", "", QUEUE_CHARTS),
      ],
      Configuration: () => configTable({ kind: "group", name }, refusal()),
    }),
  );
}

/**
 * Members of a share group share partitions, and acknowledge each record by itself.
 * @param {Api.GroupHead} group
 */
function isQueue({ type }) {
  return type === "share";
}

/** @param {Api.Group} head */
function offsetTable(head) {
  const { group } = head;
  /** @type {Column<Api.Commit>} */
  const consumer = {
    title: "Consumer",
    style: "short",
    cell: (commit) => commit.client_id ?? muted("Not assigned"),
  };
  return pagedTable({
    noun: "offsets",
    load: (query, signal) => get("group", { ...query, group }, signal),
    columns: [
      {
        title: "Topic",
        style: "wrap",
        sort: "name",
        cell: ({ topic }) => link(topic, ["topics", topic]),
      },
      { title: "Partition", style: "number", cell: ({ partition }) => partition },
      ...(isQueue(head) ? [] : [consumer]),
      { title: isQueue(head) ? "Start offset" : "Committed", style: "number", cell: nextMessages },
      { title: "End offset", style: "number", cell: ({ end }) => end ?? UNKNOWN },
      { title: "Lag", style: "number", sort: "lag", cell: lagBar },
    ],
    empty: "The group has committed no offsets in topics that you may describe.",
  });
}

/**
 * What the state of a group says about its lag.
 * @param {Api.Group} group
 */
function whyBehind(group) {
  const { state, lag } = group;
  if (state === "NotReady")
    return banner(
      "warn",
      "The application has no tasks. A topic of its topology is missing, or has the wrong number of partitions; its log says which.",
    );
  if (!Number(lag)) return null;
  if (REBALANCING.includes(state))
    return banner(
      "warn",
      "The group is rebalancing. Partitions that change their consumer are not read meanwhile.",
    );
  return (
    state === "Empty" &&
    banner(
      "info",
      isQueue(group)
        ? "Messages are waiting, and the queue has no workers. Start one."
        : "Messages are waiting, and the group has no members. Its consumers have stopped, or they assign partitions themselves.",
    )
  );
}

/**
 * The largest lag of the page fills its bar.
 * @param {Api.Commit} commit
 * @param {Api.Commit[]} page
 */
function lagBar({ lag }, page) {
  const largest = Math.max(...page.map((other) => Number(other.lag)));
  return row(lagText(lag), meter(Number(lag) / largest));
}

/** @param {Api.Commit} commit */
function nextMessages({ topic, partition, committed }) {
  if (committed === null) return UNKNOWN;
  const next = link(committed, ["topics", topic, "messages"], {
    partition,
    order: "oldest",
    offset: committed,
  });
  next.title = "Show the messages that the group reads next";
  return next;
}

/** @param {Api.Group} group */
async function memberTable({ members, member_count }) {
  return [
    members.length < member_count &&
      banner("info", `Only the first ${count(members.length)} members are listed.`),
    await pagedTable({
      noun: "members",
      load: (query) => pageOf(members, query, (member) => Object.values(member).join(" ")),
      columns: [
        {
          title: "Client",
          style: "wrap",
          cell: (member) => [member.client_id, h("small", "", member.id)],
        },
        { title: "Host", cell: ({ host }) => host.replace(/^\//, "") },
        { title: "Static instance", cell: ({ instance }) => instance || UNKNOWN },
        { title: "Partitions", style: "number", cell: ({ partitions }) => count(partitions) },
      ],
      empty: "No consumer of this group is running.",
    }),
  ];
}

/** @param {Api.Long | null} lag */
function lagText(lag) {
  return Number(lag) ? h("strong", "", count(lag)) : muted(count(lag));
}

/** @param {Api.GroupHead} group */
function stateBadge({ state }) {
  if (state === "Stable") return badge(state, "good");
  return badge(words(state), [...REBALANCING, "NotReady"].includes(state) ? "warn" : "");
}

/** @param {Api.GroupHead} head */
function deleteGroup(head) {
  const { group } = head;
  openChange({
    title: `Delete the group ${group}?`,
    content: [
      banner(
        "bad",
        isQueue(head)
          ? "The queue forgets which records are finished. Workers then begin where share.auto.offset.reset says."
          : "The committed offsets will be deleted. Consumers then begin where auto.offset.reset says.",
      ),
      typeToConfirm(group),
    ],
    verb: "Delete",
    destructive: true,
    apply: () => post("groups/delete", { group }).then(() => `Deleted the group ${group}.`),
    next: () => href(["groups"]),
  });
}
