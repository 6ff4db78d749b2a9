// Topic policies: the limits for all topics with a name prefix, and the topics that violate them.

import { get, post } from "../api.js";
import { count } from "../format.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import { field, input, textarea } from "../ui/form.js";
import {
  badge,
  banner,
  button,
  heading,
  iconButton,
  link,
  muted,
  row,
  stack,
} from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";

/** A cell shows this many violations; `millrace policies list` shows more. */
const SHOWN_VIOLATIONS = 5;
const EXAMPLE = "prefix shop.\nmin-replicas 3\nmax retention.ms=30d\nprotect";
const RULES_HINT =
  "One rule in each line: prefix TEXT, exclude REGEX, name-pattern REGEX, min-replicas N, " +
  "max-partitions N, max-total-partitions N, min NAME=VALUE, max NAME=VALUE, " +
  "require NAME=VALUE, protect. A prefix without text covers all topics.";

export async function policiesPage() {
  const refused = refusal(await get("cluster"), "ALTER");
  /** @param {Api.Policy} policy */
  const actions = (policy) =>
    row(
      unless(
        refused,
        iconButton("edit", `Edit the policy ${policy.name}`, () => setPolicy(policy)),
      ),
      unless(
        refused,
        iconButton("trash", `Delete the policy ${policy.name}`, () => remove(policy)),
      ),
    );
  const note =
    "The controller refuses a change that makes a topic violate a policy. All matching policies apply.";
  const create = button("Set policy", () => setPolicy(), "primary");
  return stack(
    heading({ title: "Policies", note }, unless(refused, create)),
    await pagedTable({
      noun: "policies",
      load: (query, signal) => get("policies", query, signal),
      columns: [
        { title: "Name", style: "wrap", cell: ({ name }) => h("strong", "", name) },
        { title: "Rules", style: "wrap", cell: rulesCell },
        { title: "Topics", style: "number", cell: ({ topics }) => count(topics) },
        { title: "Partitions", style: "number", cell: ({ partitions }) => count(partitions) },
        { title: "Violations", style: "wrap", cell: violationsCell },
        { title: "Actions", style: "actions", cell: actions },
      ],
      empty: "No topic is limited. Set a policy to keep a team's topics replicated and bounded.",
    }),
  );
}

/** @param {Api.Policy} policy */
function ruleLines({ rules }) {
  return rules.map(({ name, value }) => `${name} ${value}`.trim());
}

/** @param {Api.Policy} policy */
function rulesCell(policy) {
  return ruleLines(policy).map((line) => h("div", "", h("code", "", line)));
}

/** @param {Api.Policy} policy */
function violationsCell({ violations, violation_count: total }) {
  if (!total) return badge("None", "good");
  const lines = violations.slice(0, SHOWN_VIOLATIONS).map(({ topic, rule, found }) => {
    const subject = topic === null ? "The policy" : link(topic, ["topics", topic]);
    return h("div", "", subject, ` has ${found}`, muted(` (${rule})`));
  });
  return [...lines, total > lines.length && muted(`and ${count(total - lines.length)} more`)];
}

/** @param {Api.Policy} [existing] */
function setPolicy(existing) {
  const name = input({ required: true });
  const rules = textarea(8, EXAMPLE);
  rules.value = existing ? ruleLines(existing).join("\n") : "";
  const replaces = "A policy that has this name already is replaced.";
  openChange({
    title: existing ? `Edit the policy ${existing.name}` : "Set policy",
    content: [!existing && field("Name", name, replaces), field("Rules", rules, RULES_HINT)],
    verb: "Save",
    async apply() {
      const chosen = existing?.name ?? name.value.trim();
      await post("policies/set", { name: chosen, rules: rules.value });
      return `Saved the policy ${chosen}.`;
    },
  });
}

/** @param {Api.Policy} policy */
function remove(policy) {
  const { name } = policy;
  openChange({
    title: `Delete the policy ${name}?`,
    content: [rulesCell(policy), banner("warn", "Its topics stay, without these limits.")],
    verb: "Delete",
    destructive: true,
    apply: () => post("policies/delete", { name }).then(() => `Deleted the policy ${name}.`),
  });
}
