// The brokers, and one broker with its disks, configuration and log levels.

/** @import { Column } from "../ui/table.js" */
import { ApiError, get, tryGet } from "../api.js";
import { bytes, count, UNKNOWN } from "../format.js";
import { brokerBadge, health, isSilent } from "../health.js";
import { may, refusal } from "../session.js";
import { h } from "../ui/dom.js";
import { badge, banner, figures, heading, link, meter, row, stack, tabs } from "../ui/parts.js";
import { pagedTable, pageOf, table } from "../ui/table.js";
import { chartsTab } from "./charts.js";
import { configTable } from "./configs.js";

/** @typedef {Api.Broker & { disks: Api.Disk[] | ApiError }} BrokerRow */

/** @type {Column<BrokerRow>[]} */
export const BROKER_COLUMNS = [
  { title: "Broker", cell: ({ id }) => link(`Broker ${id}`, ["brokers", id]) },
  { title: "State", cell: brokerBadge },
  { title: "Address", cell: address },
  { title: "Rack", cell: ({ rack }) => rack ?? UNKNOWN },
  { title: "Leaders", style: "number", cell: leaderCount },
  { title: "Replicas", style: "number", cell: ({ replicas }) => count(replicas) },
  { title: "Logs", style: "number", cell: logBytes },
  { title: "Fullest disk", cell: fullestDisk },
];

/** @type {Column<Api.Disk>[]} */
const DISK_COLUMNS = [
  {
    title: "Log directory",
    style: "wrap",
    cell: ({ path, error }) => [h("code", "", path), error && h("small", "", error)],
  },
  { title: "Replicas", style: "number", cell: ({ replicas }) => count(replicas) },
  { title: "Logs", style: "number", cell: (disk) => bytes(disk.log_bytes) },
  { title: "Free", style: "number", cell: (disk) => bytes(disk.usable_bytes) },
  { title: "Capacity", style: "number", cell: (disk) => bytes(disk.total_bytes) },
];

export async function brokersPage() {
  const cluster = await get("cluster");
  const brokers = await withDisks(cluster);
  return stack(
    heading({ title: "Brokers", note: `Broker ${cluster.node} serves this console.` }),
    await pagedTable({
      noun: "brokers",
      load: (query) =>
        pageOf(
          brokers,
          query,
          (broker) => `Broker ${broker.id} ${address(broker)} ${broker.rack ?? ""}`,
        ),
      columns: BROKER_COLUMNS,
      empty: "No broker has registered.",
    }),
  );
}

/** @param {string} name */
export async function brokerPage(name) {
  const cluster = await get("cluster");
  const broker = cluster.brokers.find(({ id }) => String(id) === name);
  if (!broker) throw new ApiError("not_found", `The cluster has no broker ${name}.`);
  const refused = refusal(cluster, "ALTER_CONFIGS");
  /** @type {Column<Api.Disk>[]} */
  const columns = [...DISK_COLUMNS, { title: "Used", cell: (disk) => usage(broker.id, disk) }];
  const contents = {
    Disks: async () =>
      h("div", "card", table("disks", (await get("disks", { broker: name })).items, columns)),
    Charts: () => chartsTab({ broker: name }),
    Configuration: () => configTable({ kind: "broker", name }, refused),
    Logging: () => configTable({ kind: "logger", name }, refused),
  };
  return stack(
    heading({
      title: `Broker ${name}`,
      parent: link("Brokers", ["brokers"]),
      badges: brokerBadge(broker),
      note: address(broker),
    }),
    figures(
      ["Leaders", leaderCount(broker)],
      ["Replicas", count(broker.replicas)],
      ["Rack", broker.rack ?? UNKNOWN],
    ),
    broker.fenced || isSilent(broker.id)
      ? banner(
          "warn",
          broker.fenced ? "The controller has fenced this broker." : "This broker does not answer.",
          " Start it to see its disks and settings.",
        )
      : await tabs(contents),
  );
}

/** @param {Api.Cluster} cluster @returns {Promise<BrokerRow[]>} */
export function withDisks(cluster) {
  return Promise.all(
    cluster.brokers.map(async (broker) => {
      if (broker.fenced || isSilent(broker.id) || !may(cluster, "DESCRIBE"))
        return { ...broker, disks: [] };
      const answer = await tryGet("disks", { broker: broker.id });
      return { ...broker, disks: answer instanceof ApiError ? answer : answer.items };
    }),
  );
}

/**
 * From 0 to 1. A disk that is offline has no room.
 * @param {Api.Disk} disk
 */
function usedShare({ error, usable_bytes, total_bytes }) {
  return error ? 1 : 1 - Number(usable_bytes) / Number(total_bytes) || 0;
}

/**
 * The colour of doctor's finding on a disk's space.
 * @param {number} broker
 * @param {Api.Disk} disk
 */
function diskTone(broker, { path }) {
  const finding = health.findings.find(
    ({ check, problem }) =>
      check === "disk-full" && problem.includes(` ${path} of broker ${broker} `),
  );
  if (!finding) return "info";
  return finding.severity === "critical" ? "bad" : "warn";
}

/** @param {number} broker @param {Api.Disk} disk */
function usage(broker, disk) {
  if (disk.error) return badge("Offline", "bad");
  if (!disk.total_bytes) return UNKNOWN;
  return row(
    meter(usedShare(disk), diskTone(broker, disk)),
    `${Math.round(usedShare(disk) * 100)}%`,
  );
}

/** @param {BrokerRow} broker */
function fullestDisk({ id, disks }) {
  const [fullest] =
    disks instanceof ApiError ? [] : disks.toSorted((a, b) => usedShare(b) - usedShare(a));
  return fullest ? usage(id, fullest) : UNKNOWN;
}

/** @param {BrokerRow} broker */
function logBytes({ disks }) {
  if (disks instanceof ApiError || !disks.length) return UNKNOWN;
  if (disks.some((disk) => disk.log_bytes === null)) return UNKNOWN;
  return bytes(disks.reduce((sum, disk) => sum + Number(disk.log_bytes), 0));
}

/**
 * Without a controller the metadata still names a dead broker as leader.
 * @param {Api.Broker} broker
 */
function leaderCount({ id, fenced, leaders }) {
  return isSilent(id) && !fenced ? UNKNOWN : count(leaders);
}

/** @param {Api.Broker} broker */
function address({ host, port }) {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}
