// Quotas: what users, client ids and addresses may use of each broker.

/** @import { Column } from "../ui/table.js" */
import { get, post } from "../api.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { explainedField } from "../ui/explained.js";
import { unless } from "../ui/feedback.js";
import { field, fields, input, reveal, select } from "../ui/form.js";
import { banner, button, facts, heading, iconButton, muted, row, stack } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";
import { forEditing, inFull, measureOf, parseAmount } from "../units.js";

/** @type {[key: keyof Api.QuotaEntity, label: string, noun: string][]} */
const PARTS = [
  ["user", "User", "user"],
  ["client-id", "Client id", "client id"],
  ["ip", "Address", "address"],
];
/** @type {[string, string][]} */
const SHAPES = [
  ["user", "A user"],
  ["client-id", "A client id"],
  ["user client-id", "A client id of a user"],
  ["ip", "An IP address"],
];
/** Only addresses have this quota, and they have no other. */
const CONNECTIONS = "connection_creation_rate";
const LIMITS = [
  {
    key: "producer_byte_rate",
    title: "Produce",
    unit: "",
    hint: "For example, 10 MiB/s or 500 kB/s.",
  },
  {
    key: "consumer_byte_rate",
    title: "Consume",
    unit: "",
    hint: "For example, 10 MiB/s or 500 kB/s.",
  },
  { key: "request_percentage", title: "Request time", unit: "%", hint: "Percent of one thread." },
  {
    key: "controller_mutation_rate",
    title: "Partition changes",
    unit: "/s",
    hint: "Partitions created or deleted per second.",
  },
  { key: CONNECTIONS, title: "Connections", unit: "/s", hint: "New connections per second." },
];
/** Kafka's protocol carries a quota as a floating-point number, which is exact up to here. */
const MAX_RATE = BigInt(Number.MAX_SAFE_INTEGER);

/** @typedef {(typeof LIMITS)[number]} Limit */

export async function quotasPage() {
  const refused = refusal(await get("cluster"), "ALTER_CONFIGS");
  /** @type {Column<Api.Quota>[]} */
  const limits = LIMITS.map((limit) => ({
    title: limit.title,
    style: "number",
    cell: ({ values }) => show(limit, values[limit.key]),
  }));
  /** @param {Api.Quota} quota */
  const actions = (quota) =>
    row(
      unless(
        refused,
        iconButton("edit", `Edit the quota of ${nameOf(quota.entity)}`, () => setQuota(quota)),
      ),
      unless(
        refused,
        iconButton("trash", `Remove the quota of ${nameOf(quota.entity)}`, () => remove(quota)),
      ),
    );
  const note =
    "Each broker throttles a client that exceeds a limit on that broker. The most specific quota applies.";
  return stack(
    heading({ title: "Quotas", note }, unless(refused, button("Set quota", setQuota, "primary"))),
    await pagedTable({
      noun: "quotas",
      load: (query, signal) => get("quotas", query, signal),
      columns: [
        { title: "Applies to", style: "wrap", cell: entityCell },
        ...limits,
        { title: "Actions", style: "actions", cell: actions },
      ],
      empty: "No client is limited. Set a quota to keep one client from slowing the others.",
    }),
  );
}

/** @param {Api.QuotaEntity} entity */
function nameOf(entity) {
  const parts = PARTS.filter(([key]) => key in entity);
  return parts
    .map(([key, , noun]) => (entity[key] === null ? `each ${noun}` : `${noun} ${entity[key]}`))
    .join(", ");
}

/** @param {Api.Quota} quota */
function entityCell({ entity }) {
  return PARTS.filter(([key]) => key in entity).map(([key, label, noun]) =>
    entity[key] === null
      ? h("div", "", muted(`Each ${noun} (default)`))
      : h("div", "", muted(`${label} `), h("strong", "", entity[key])),
  );
}

/** @param {Limit} limit @param {string | undefined} value */
function show({ key, unit }, value) {
  if (value === undefined) return "";
  const measure = measureOf(key);
  if (!measure) return `${value}${unit}`;
  return h("span", { title: `${value} ${measure.base}` }, measure.short(value));
}

/**
 * The number that a field's text stands for, or null if the field is empty.
 * @param {Limit} limit
 * @param {string} typed
 */
function parseLimit({ key, unit }, typed) {
  if (!typed.trim()) return null;
  const measure = measureOf(key);
  const value = measure
    ? String(parseAmount(measure, typed, MAX_RATE))
    : typed.trim().replace(new RegExp(`\\s*${unit}$`), "");
  const isWhole = key === CONNECTIONS;
  if ((isWhole ? /^\d+$/ : /^\d+(\.\d+)?$/).test(value) && Number(value) > 0) return value;
  throw new Error(`Write a ${isWhole ? "whole " : ""}number above 0, or leave the field empty.`);
}

/** @param {Limit} limit @param {string | undefined} value */
function limitField(limit, value) {
  const measure = measureOf(limit.key);
  const initial = measure && value ? forEditing(measure, value) : (value ?? "");
  const control = input({ value: initial, placeholder: "Not set" });
  /** @param {string} text */
  const explain = (text) => {
    const parsed = text === initial ? null : parseLimit(limit, text);
    return measure && parsed ? inFull(measure, BigInt(parsed)) : "";
  };
  const element = explainedField(limit.title, control, explain, limit.hint);
  return { limit, control, element, isChanged: () => control.value !== initial };
}

/** @param {Api.Quota} [existing] */
function setQuota(existing) {
  const shape = select(SHAPES);
  const names = PARTS.map(([key, label, noun]) => {
    const control = input({ placeholder: `Each ${noun}` });
    return { key, control, element: field(label, control) };
  });
  const limits = LIMITS.map((limit) => limitField(limit, existing?.values[limit.key]));
  const adapt = () => {
    const keys = existing ? Object.keys(existing.entity) : shape.value.split(" ");
    for (const { key, control } of names) reveal(control, keys.includes(key));
    for (const { limit, control } of limits)
      reveal(control, keys.includes("ip") === (limit.key === CONNECTIONS));
  };
  shape.onchange = adapt;
  adapt();
  const chosen = () =>
    Object.fromEntries(
      names
        .filter(({ control }) => !control.disabled)
        .map(({ key, control }) => [key, control.value.trim() || null]),
    );
  const hint = "Without a name, the quota is the default, which also limits this console.";
  openChange({
    title: existing ? `Edit the quota of ${nameOf(existing.entity)}` : "Set quota",
    content: [
      !existing && [field("Applies to", shape, hint), fields(names.map(({ element }) => element))],
      limits.map(({ element }) => element),
    ],
    verb: "Save",
    async apply() {
      const entity = existing?.entity ?? chosen();
      const changes = limits
        .filter(({ control, isChanged }) => !control.disabled && isChanged())
        .map(({ limit, control }) => [limit.key, parseLimit(limit, control.value)]);
      if (!changes.length) throw new Error(`${existing ? "Change" : "Set"} at least one limit.`);
      await post("quotas/alter", { entity, changes: Object.fromEntries(changes) });
      return `Saved the quota of ${nameOf(entity)}.`;
    },
  });
}

/** @param {Api.Quota} quota */
function remove({ entity, values }) {
  const set = LIMITS.filter(({ key }) => key in values);
  const changes = Object.fromEntries(Object.keys(values).map((key) => [key, null]));
  openChange({
    title: `Remove the quota of ${nameOf(entity)}?`,
    content: [
      facts(set.map((limit) => [limit.title, show(limit, values[limit.key])])),
      banner("warn", "A less specific quota applies then, or no limit at all."),
    ],
    verb: "Remove",
    destructive: true,
    apply: () =>
      post("quotas/alter", { entity, changes }).then(
        () => `Removed the quota of ${nameOf(entity)}.`,
      ),
  });
}
