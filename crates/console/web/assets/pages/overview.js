// The first page: what is wrong, worst first, and the cluster at a glance.

import { ApiError, get, tryGet } from "../api.js";
import { count, plural } from "../format.js";
import { brokerState, health, isMetadataCurrent, verdict } from "../health.js";
import { may } from "../session.js";
import { h } from "../ui/dom.js";
import { card, failure, figures, heading, link, stack, state } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { BROKER_COLUMNS, withDisks } from "./brokers.js";
import { charts } from "./charts.js";
import { GROUP_COLUMNS } from "./groups.js";
import { TOPIC_COLUMNS } from "./topics.js";

const TOP_ROWS = 5;

export async function overviewPage() {
  const [cluster, history] = await Promise.all([get("cluster"), tryGet("charts")]);
  const byLag = { sort: "lag", descending: true };
  const seesCluster = may(cluster, "DESCRIBE");
  const ranksTopics = seesCluster && !cluster.large;
  const bySize = ranksTopics ? { sort: "bytes", descending: true } : {};
  const [brokers, groups, topics] = await Promise.all([
    withDisks(cluster),
    // Without a majority a coordinator is slow to answer, and other requests would wait behind it.
    health.quorum === "lost"
      ? new ApiError("unavailable", "Groups are unknown until the controllers have a majority.")
      : tryGet("groups", { ...byLag, limit: TOP_ROWS }),
    tryGet("topics", { ...bySize, limit: TOP_ROWS }),
  ]);
  const trouble = health.partitions ?? (isMetadataCurrent() ? { ...cluster, unknown: 0 } : null);
  return stack(
    heading({ title: "Overview", note: `Cluster ${cluster.id} · Millrace ${cluster.version}` }),
    verdict(seesCluster),
    trouble && troubleLine(trouble),
    figures(
      onlineFigure(brokers),
      ["Topics", count(topics instanceof ApiError ? cluster.topics : topics.total)],
      ["Partitions", count(cluster.partitions)],
      troubleFigure("Under-replicated", trouble, "under_replicated", "warn"),
      troubleFigure("Offline", trouble, "offline", "bad"),
      ["Groups", count(groups instanceof ApiError ? null : groups.total)],
    ),
    seesCluster
      ? charts(history)
      : h(
          "small",
          "",
          "The cluster's charts require the Describe permission on the cluster. Each topic and group has its own charts.",
        ),
    card("Brokers", table("brokers", brokers, BROKER_COLUMNS)),
    h(
      "div",
      "columns",
      card(
        "Groups furthest behind",
        top("groups", groups, [GROUP_COLUMNS.name, GROUP_COLUMNS.state, GROUP_COLUMNS.lag]),
        link("All groups", ["groups"], byLag),
      ),
      card(
        ranksTopics ? "Largest topics" : "Your topics",
        top("topics", topics, [TOPIC_COLUMNS.name, TOPIC_COLUMNS.messages, TOPIC_COLUMNS.size]),
        link("All topics", ["topics"], bySize),
      ),
    ),
  );
}

/**
 * @template Row
 * @param {string} noun
 * @param {Api.Page<Row> | ApiError} page
 * @param {import("../ui/table.js").Column<Row>[]} columns
 */
function top(noun, page, columns) {
  if (page instanceof ApiError) return failure(page);
  if (!page.total)
    return state("empty", `No ${noun}`, `There are no ${noun} yet, or none that you may see.`);
  return table(
    noun,
    page.items,
    columns.map((column) => ({ style: "short", ...column })),
  );
}

/** @typedef {Parameters<typeof figures>[0]} Figure */

/** @param {Api.Broker[]} brokers @returns {Figure} */
function onlineFigure(brokers) {
  if (health.status === "unknown") return ["Brokers online", "Unknown"];
  const online = brokers.filter(({ id, fenced }) => !fenced && brokerState(id) === "online").length;
  return ["Brokers online", `${online} of ${brokers.length}`, online < brokers.length && "warn"];
}

/**
 * @param {string} label
 * @param {Api.Trouble | null} trouble
 * @param {keyof Api.Trouble} kind
 * @param {"warn" | "bad"} tone
 * @returns {Figure}
 */
function troubleFigure(label, trouble, kind, tone) {
  const partitions = trouble?.[kind];
  const isWhole = trouble?.unknown === 0;
  if (!partitions) return [label, isWhole ? "0" : "Unknown"];
  return [label, `${isWhole ? "" : "≥ "}${count(partitions)}`, tone];
}

/** @param {Api.Trouble} trouble */
function troubleLine({ offline, under_replicated, unknown }) {
  const parts = [
    offline && `${plural(offline, "partition")} without a leader`,
    under_replicated && `${plural(under_replicated, "partition")} under-replicated`,
    unknown && `${plural(unknown, "partition")} on a broker that does not answer`,
  ].filter(Boolean);
  const more = link("Show topics", ["topics"], { unhealthy: true, internal: true });
  return parts.length > 0 && h("p", "", `${parts.join(", ")}. `, more);
}
