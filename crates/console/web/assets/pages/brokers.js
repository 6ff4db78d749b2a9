// The brokers, and one broker with its disks, configuration and log levels.

/** @import { Column } from "../ui/table.js" */
import { ApiError, get, tryGet } from "../api.js";
import { bytes, count, UNKNOWN } from "../format.js";
import { may, refusal } from "../session.js";
import { h } from "../ui/dom.js";
import { badge, banner, figures, heading, link, meter, row, stack, tabs } from "../ui/parts.js";
import { pagedTable, pageOf, table } from "../ui/table.js";
import { configTable } from "./configs.js";

/** As in `millrace doctor`. */
const DISK_WARNING_SHARE = 0.9;
const DISK_ALARM_SHARE = 0.98;

/** @typedef {Api.Broker & { disks: Api.Disk[] | ApiError }} BrokerRow */

/** @type {Column<BrokerRow>[]} */
export const BROKER_COLUMNS = [
  { title: "Broker", cell: ({ id }) => link(`Broker ${id}`, ["brokers", id]) },
  { title: "State", cell: stateBadge },
  { title: "Address", cell: address },
  { title: "Rack", cell: ({ rack }) => rack ?? UNKNOWN },
  { title: "Leaders", style: "number", cell: ({ leaders }) => count(leaders) },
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
  { title: "Used", cell: usage },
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
  const contents = {
    Disks: async () =>
      h("div", "card", table("disks", (await get("disks", { broker: name })).items, DISK_COLUMNS)),
    Configuration: () => configTable({ kind: "broker", name }, refused),
    Logging: () => configTable({ kind: "logger", name }, refused),
  };
  return stack(
    heading({
      title: `Broker ${name}`,
      parent: link("Brokers", ["brokers"]),
      badges: stateBadge(broker),
      note: address(broker),
    }),
    figures(
      ["Leaders", count(broker.leaders)],
      ["Replicas", count(broker.replicas)],
      ["Rack", broker.rack ?? UNKNOWN],
    ),
    broker.fenced
      ? banner(
          "warn",
          "The controller has fenced this broker. Start it to see its disks and settings.",
        )
      : await tabs(contents),
  );
}

/** @param {Api.Cluster} cluster @returns {Promise<BrokerRow[]>} */
export function withDisks(cluster) {
  return Promise.all(
    cluster.brokers.map(async (broker) => {
      if (broker.fenced || !may(cluster, "DESCRIBE")) return { ...broker, disks: [] };
      const answer = await tryGet("disks", { broker: broker.id });
      return { ...broker, disks: answer instanceof ApiError ? answer : answer.items };
    }),
  );
}

/**
 * From 0 to 1. A disk that is offline has no room.
 * @param {Api.Disk} disk
 */
export function usedShare({ error, usable_bytes, total_bytes }) {
  return error ? 1 : 1 - Number(usable_bytes) / Number(total_bytes) || 0;
}

/** @param {Api.Disk} disk @returns {"bad" | "warn" | "info"} */
export function diskTone(disk) {
  if (usedShare(disk) >= DISK_ALARM_SHARE) return "bad";
  return usedShare(disk) >= DISK_WARNING_SHARE ? "warn" : "info";
}

/** @param {Api.Disk} disk */
function usage(disk) {
  if (disk.error) return badge("Offline", "bad");
  if (!disk.total_bytes) return UNKNOWN;
  return row(meter(usedShare(disk), diskTone(disk)), `${Math.round(usedShare(disk) * 100)}%`);
}

/** @param {BrokerRow} broker */
function fullestDisk({ disks }) {
  const [fullest] =
    disks instanceof ApiError ? [] : disks.toSorted((a, b) => usedShare(b) - usedShare(a));
  return fullest ? usage(fullest) : UNKNOWN;
}

/** @param {BrokerRow} broker */
function logBytes({ disks }) {
  if (disks instanceof ApiError || !disks.length) return UNKNOWN;
  return bytes(disks.reduce((sum, disk) => sum + Number(disk.log_bytes), 0));
}

/** @param {Api.Broker} broker */
function stateBadge({ fenced }) {
  return fenced ? badge("Down", "bad") : badge("Online", "good");
}

/** @param {Api.Broker} broker */
function address({ host, port }) {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}
