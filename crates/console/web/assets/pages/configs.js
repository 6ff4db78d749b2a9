// Settings of the cluster, a broker, a topic or a group, and log levels: value, source and meaning.

import { get, post } from "../api.js";
import { bytes, duration } from "../format.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import { field, input, select } from "../ui/form.js";
import { badge, banner, facts, heading, iconButton, muted, row, stack } from "../ui/parts.js";
import { pagedTable, pageOf } from "../ui/table.js";

const SOURCES = {
  topic: "Topic",
  broker: "Broker",
  group: "Group",
  logger: "Broker",
  cluster: "Cluster",
  file: "Properties file",
  default: "Default",
};
const LEVELS = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];
const DELETES_MESSAGES = /^(log\.)?(retention\.(ms|bytes)|cleanup\.policy)$/;

/**
 * The defaults of all brokers. They list only what is set, so one broker supplies the other rows.
 */
export async function configurationPage() {
  const cluster = await get("cluster");
  const [shared, own] = await Promise.all([
    get("configs", { kind: "broker" }),
    get("configs", { kind: "broker", name: cluster.node }),
  ]);
  const configs = new Map(own.items.map((config) => [config.name, config]));
  for (const { name, value, source, ...rest } of shared.items) {
    configs.set(name, { ...rest, ...configs.get(name), name, value, source });
  }
  const note = `A change here applies to all brokers. Where the cluster has no value, that of broker ${cluster.node} is shown.`;
  return stack(
    heading({ title: "Configuration", note }),
    await tableOf(
      [...configs.values()],
      { kind: "broker", name: "" },
      refusal(cluster, "ALTER_CONFIGS"),
    ),
  );
}

/** @param {Api.Resource} resource @param {string} refused Why changes are off, or "". */
export async function configTable(resource, refused) {
  return tableOf((await get("configs", { ...resource })).items, resource, refused);
}

/**
 * What is set on the resource itself comes first.
 * @param {Api.Config[]} configs
 * @param {Api.Resource} resource
 * @param {string} refused
 */
function tableOf(configs, resource, refused) {
  const own = resource.kind === "broker" && !resource.name ? "cluster" : resource.kind;
  /** @param {Api.Config} config */
  const rank = ({ source }) => Number(source !== own) + Number(source === "default");
  const sorted = configs.toSorted(
    (a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, "en"),
  );
  /** @param {Api.Config} config */
  const actions = (config) =>
    row(
      config.source === own &&
        unless(
          refused,
          iconButton("undo", `Reset ${config.name}`, () => reset(resource, config)),
        ),
      unless(
        refused,
        iconButton("edit", `Edit ${config.name}`, () => edit(resource, config)),
      ),
    );
  return pagedTable({
    noun: own === "logger" ? "loggers" : "settings",
    load(query) {
      const kept = sorted.filter(
        (config) =>
          !(query.changed && config.source === "default") && !(query.editable && config.read_only),
      );
      return pageOf(kept, query, ({ name }) => name);
    },
    columns: [
      {
        title: "Name",
        style: "wrap",
        cell: ({ name, documentation }) => [h("strong", "", name), h("small", "", documentation)],
      },
      { title: "Value", style: "wrap", cell: valueOf },
      {
        title: "Source",
        cell: ({ source }) =>
          source === "default"
            ? muted(SOURCES[source])
            : badge(SOURCES[source], source === own ? "info" : ""),
      },
      {
        title: "Actions",
        style: "actions",
        cell: (config) => (config.read_only ? h("small", "", "Read-only") : actions(config)),
      },
    ],
    filters:
      own === "logger"
        ? []
        : [
            { param: "changed", label: "Hide defaults" },
            { param: "editable", label: "Only editable" },
          ],
    empty: "There is nothing to configure here.",
  });
}

/** @param {Api.Config} config */
function valueOf({ name, value, sensitive }) {
  if (sensitive) return muted("Secret");
  return value
    ? [h("code", "", value), h("small", "", inUnits(name, value))]
    : muted(value === null ? "Not set" : "Empty");
}

/**
 * `604800000` of a time is `7 days`.
 * @param {string} name
 * @param {string} value
 */
function inUnits(name, value) {
  if (value === "9223372036854775807" || (value === "-1" && DELETES_MESSAGES.test(name)))
    return "No limit";
  if (!/^\d{4,19}$/.test(value)) return "";
  if (name.endsWith(".ms")) return duration(Number(value));
  return name.endsWith(".bytes") ? bytes(value) : "";
}

/** @param {Api.Resource} resource @param {Api.Config} config */
function summary({ kind, name }, config) {
  const scope =
    kind === "broker" && !name ? "all brokers" : `${kind === "logger" ? "broker" : kind} ${name}`;
  return [
    config.documentation && h("p", "muted", config.documentation),
    facts([
      ["Applies to", scope],
      ["Now", valueOf(config)],
    ]),
    DELETES_MESSAGES.test(config.name) &&
      banner("warn", "A change of this setting can delete messages for good."),
  ];
}

/** @param {Api.Resource} resource @param {Api.Config} config */
function edit(resource, config) {
  const { name, value, sensitive } = config;
  const choices = resource.kind === "logger" ? LEVELS : ["true", "false"];
  const control = choices.includes(value ?? "")
    ? select(choices, value)
    : input({ value: value ?? "", type: sensitive && "password" });
  const labelled = field("New value", control);
  const meaning = labelled.appendChild(h("small"));
  control.oninput = () => fill(meaning, inUnits(name, control.value));
  openChange({
    title: `Edit ${name}`,
    content: [summary(resource, config), labelled],
    verb: "Save",
    apply: () =>
      post("configs/alter", { ...resource, changes: { [name]: control.value } }).then(
        () => `Saved ${name}.`,
      ),
  });
  if (control instanceof HTMLInputElement) control.select();
}

/** @param {Api.Resource} resource @param {Api.Config} config */
function reset(resource, config) {
  const { name } = config;
  openChange({
    title: `Reset ${name}`,
    content: [
      summary(resource, config),
      h("p", "", "The value is removed, and the inherited value applies."),
    ],
    verb: "Reset",
    destructive: true,
    apply: () =>
      post("configs/alter", { ...resource, changes: { [name]: null } }).then(
        () => `Reset ${name}.`,
      ),
  });
}
