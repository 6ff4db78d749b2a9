// Settings of the cluster, a broker, a topic or a group, and log levels: value, source and meaning.

import { get, post } from "../api.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { explainedField } from "../ui/explained.js";
import { unless } from "../ui/feedback.js";
import { input, select } from "../ui/form.js";
import { badge, banner, facts, heading, iconButton, muted, row, stack } from "../ui/parts.js";
import { pagedTable, pageOf } from "../ui/table.js";
import { forEditing, inFull, MAX_INT, MAX_LONG, measureOf, parseAmount } from "../units.js";

const SOURCES = {
  topic: "Topic",
  broker: "Broker",
  group: "Group",
  logger: "Broker",
  cluster: "Cluster",
  file: "Properties file",
  default: "Default",
};
const RESTRICTIONS = {
  no_effect: "No effect",
  per_listener: "Per listener",
  per_broker: "Per broker",
};
const LEVELS = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];
const DELETES_MESSAGES = /^(log\.)?(retention\.(ms|bytes)|cleanup\.policy)$/;
const DELETES_TIER = /^remote\.(storage\.enable|log\.delete\.on\.disable)$/;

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
  const note = `A change here applies to all brokers. If a setting has no cluster-wide value, the value of broker ${cluster.node} is shown.`;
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
  const whyFixed = ({ read_only, restriction }) => {
    if (read_only) return "Read-only";
    const applies = restriction !== "per_broker" || own === "cluster";
    return restriction && applies ? RESTRICTIONS[restriction] : "";
  };
  /** @param {Api.Config} config */
  const actions = (config) =>
    row(
      config.source === own &&
        !config.read_only &&
        unless(
          refused,
          iconButton("undo", `Reset ${config.name}`, () => reset(resource, config)),
        ),
      whyFixed(config)
        ? h("small", "", whyFixed(config))
        : unless(
            refused,
            iconButton("edit", `Edit ${config.name}`, () => edit(resource, config)),
          ),
    );
  return pagedTable({
    noun: own === "logger" ? "loggers" : "settings",
    load(query) {
      const kept = sorted.filter(
        (config) =>
          !(query.changed && config.source === "default") && !(query.editable && whyFixed(config)),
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
        cell: actions,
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
  if (isUnlimited(name, value)) return "No limit";
  return /^\d{4,19}$/.test(value) ? measureOf(name)?.short(value) : "";
}

/** @param {string} name @param {string} value */
function isUnlimited(name, value) {
  return value === String(MAX_LONG) || (value === "-1" && DELETES_MESSAGES.test(name));
}

/**
 * The value that a typed text stands for, and what that means. Throws if the text is unclear.
 * @param {Api.Config} config
 * @param {string} text
 */
function interpret({ name, type }, text) {
  const measure = measureOf(name);
  const isFloat = type === "double" && /^\d+(\.\d+(e\d+)?|e\d+)$/i.test(text.trim());
  if (!measure || isFloat) return { value: text, meaning: "" };
  const amount = parseAmount(measure, text, type === "int" ? MAX_INT : MAX_LONG);
  const value = String(amount);
  if (isUnlimited(name, value)) return { value, meaning: "No limit" };
  return { value, meaning: amount < 0n ? "" : inFull(measure, amount) };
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
    (DELETES_MESSAGES.test(config.name) || DELETES_TIER.test(config.name)) &&
      banner("warn", "Changing this setting can permanently delete messages."),
  ];
}

/** @param {Api.Resource} resource @param {Api.Config} config */
function edit(resource, config) {
  const { name, value, sensitive } = config;
  const choices = resource.kind === "logger" ? LEVELS : ["true", "false"];
  const measure = measureOf(name);
  const initial = measure && value ? forEditing(measure, value) : (value ?? "");
  const control = choices.includes(initial)
    ? select(choices, value)
    : input({ value: initial, type: sensitive && "password" });
  const hint =
    measure && `A number of ${measure.base}, or a value with a unit, such as ${measure.examples}.`;
  const labelled = explainedField(
    "New value",
    control,
    (text) => interpret(config, text).meaning,
    hint,
  );
  openChange({
    title: `Edit ${name}`,
    content: [summary(resource, config), labelled],
    verb: "Save",
    apply: () =>
      post("configs/alter", {
        ...resource,
        changes: { [name]: interpret(config, control.value).value },
      }).then(() => `Saved ${name}.`),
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
