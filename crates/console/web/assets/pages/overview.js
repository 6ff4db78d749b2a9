// The first page: what is wrong, worst first, and the cluster at a glance.

/** @import { BrokerRow } from "./brokers.js" */
import { ApiError, get, tryGet } from "../api.js";
import { count, plural } from "../format.js";
import { may } from "../session.js";
import { h } from "../ui/dom.js";
import {
  banner,
  card,
  failure,
  figures,
  heading,
  link,
  sentence,
  stack,
  state,
} from "../ui/parts.js";
import { table } from "../ui/table.js";
import { BROKER_COLUMNS, diskTone, usedShare, withDisks } from "./brokers.js";
import { GROUP_COLUMNS } from "./groups.js";
import { majority, NO_MAJORITY, silentVoters } from "./quorum.js";
import { TOPIC_COLUMNS } from "./topics.js";

const TOP_ROWS = 5;

/**
 * @typedef {[tone: "bad" | "warn", what: string, consequence: string, more: HTMLElement]} Problem
 */

export async function overviewPage() {
  const cluster = await get("cluster");
  const byLag = { sort: "lag", descending: true };
  const seesCluster = may(cluster, "DESCRIBE");
  const bySize = seesCluster ? { sort: "bytes", descending: true } : {};
  const [brokers, quorum, groups, topics] = await Promise.all([
    withDisks(cluster),
    seesCluster ? tryGet("quorum") : null,
    tryGet("groups", { ...byLag, limit: TOP_ROWS }),
    tryGet("topics", { ...bySize, limit: TOP_ROWS }),
  ]);
  const online = brokers.filter(({ fenced }) => !fenced).length;
  const problems = [
    ...quorumProblems(quorum),
    ...partitionProblems(cluster),
    ...brokers.flatMap(brokerProblems),
  ];
  return stack(
    heading({ title: "Overview", note: `Cluster ${cluster.id} · Millrace ${cluster.version}` }),
    problems.length ? problemBanners(problems) : healthyBanner(seesCluster),
    figures(
      ["Brokers online", `${online} of ${brokers.length}`, online < brokers.length && "warn"],
      ["Topics", count(topics instanceof ApiError ? cluster.topics : topics.total)],
      ["Partitions", count(cluster.partitions)],
      ["Under-replicated", count(cluster.under_replicated), cluster.under_replicated > 0 && "warn"],
      ["Offline", count(cluster.offline), cluster.offline > 0 && "bad"],
      ["Groups", count(groups instanceof ApiError ? null : groups.total)],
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
        seesCluster ? "Largest topics" : "Your topics",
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

/** @param {boolean} complete Whether the user may see disks and the quorum. */
function healthyBanner(complete) {
  const [title, text] = complete
    ? [
        "The cluster is healthy",
        "All brokers and controllers answer, all replicas are in sync, and the disks have room.",
      ]
    : [
        "Your topics are healthy",
        "Their replicas are in sync. Your rights do not cover the disks and the quorum.",
      ];
  return banner("good", h("strong", "", title), h("p", "", text));
}

/** @param {Problem[]} problems */
function problemBanners(problems) {
  return /** @type {const} */ (["bad", "warn"]).map((tone) => {
    const lines = problems
      .filter(([own]) => own === tone)
      .map(([, what, consequence, more]) =>
        h("p", "", h("strong", "", what), ` ${consequence} `, more),
      );
    return lines.length > 0 && banner(tone, lines);
  });
}

/** @param {Api.Cluster} cluster @returns {Generator<Problem>} */
function* partitionProblems({ offline, under_replicated }) {
  const more = () => link("Show topics", ["topics"], { unhealthy: true, internal: true });
  if (offline) {
    yield [
      "bad",
      `${plural(offline, "partition")} without a leader.`,
      "Clients cannot read or write there.",
      more(),
    ];
  }
  if (under_replicated) {
    yield [
      "warn",
      `${plural(under_replicated, "partition")} under-replicated.`,
      "A replica is down or behind.",
      more(),
    ];
  }
}

/** @param {Api.Quorum | ApiError | null} quorum @returns {Problem[]} */
function quorumProblems(quorum) {
  const more = () => link("Show the quorum", ["quorum"]);
  if (!quorum) return [];
  if (quorum instanceof ApiError) {
    return [["bad", "The state of the controllers is unknown.", sentence(quorum), more()]];
  }
  if (majority(quorum).spare < 0) return [["bad", ...NO_MAJORITY, more()]];
  return silentVoters(quorum).map(({ id }) => [
    "warn",
    `Controller ${id} does not answer.`,
    "A majority must run.",
    more(),
  ]);
}

/** @param {BrokerRow} broker @returns {Problem[]} */
function brokerProblems({ id, fenced, disks }) {
  const more = () => link("Show the broker", ["brokers", id]);
  if (fenced)
    return [
      [
        "warn",
        `Broker ${id} is down.`,
        "Start it, or unregister it if it is gone for good.",
        more(),
      ],
    ];
  if (disks instanceof ApiError) {
    return [["warn", `The disks of broker ${id} are unknown.`, sentence(disks), more()]];
  }
  return disks.flatMap((disk) => diskProblems(id, disk, more()));
}

/** @param {number} id @param {Api.Disk} disk @param {HTMLElement} more @returns {Problem[]} */
function diskProblems(id, disk, more) {
  const [tone, name] = [diskTone(disk), `A disk of broker ${id}`];
  if (tone === "info") return [];
  if (disk.error)
    return [[tone, `${name} is offline.`, `Replace ${disk.path} and restart the broker.`, more]];
  return [
    [
      tone,
      `${name} is ${Math.round(usedShare(disk) * 100)}% full.`,
      `Free space in ${disk.path}, or lower the retention.`,
      more,
    ],
  ];
}
