// Transactions: which are open, which of them hold read_committed consumers back, and what helps.

/** @import { Tone } from "../ui/parts.js" */
import { ApiError, get, post, tryGet } from "../api.js";
import { count, duration, plural, time, UNKNOWN, words } from "../format.js";
import { refusal } from "../session.js";
import { openChange, openDialog, typeToConfirm } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { copyButton, unless } from "../ui/feedback.js";
import {
  badge,
  banner,
  button,
  card,
  facts,
  figures,
  heading,
  link,
  muted,
  row,
  sentence,
  stack,
} from "../ui/parts.js";
import { pagedTable, table } from "../ui/table.js";

/** @type {Record<Api.Hold["standing"], [string, Tone]>} */
const STANDINGS = {
  open: ["Open", "info"],
  hanging: ["Hanging", "bad"],
  unlisted: ["Hanging, or hidden from you", "warn"],
  unanswered: ["Coordinator not responding", "warn"],
};
const ROLES = {
  holds: () => badge("Holds consumers back", "warn"),
  behind: () => muted("Blocked by an older transaction"),
  no_records: () => muted("No open messages"),
};

export async function transactionsPage() {
  const gap = h("div");
  const [holds, list] = await Promise.all([
    tryGet("transactions/holds"),
    pagedTable({
      noun: "transactions",
      async load(query, signal) {
        const page = await get("transactions", query, signal);
        gap.hidden = !page.warning;
        fill(gap, banner("warn", `Some transactions may be missing: ${page.warning}.`));
        return page;
      },
      columns: [
        { title: "Transactional id", cell: ({ id }) => link(id, ["transactions", id]) },
        { title: "State", cell: stateBadge },
        { title: "Open for", style: "number", cell: ({ age }) => span(age) },
        { title: "Timeout", style: "number", cell: ({ timeout }) => span(timeout) },
        { title: "Partitions", style: "number", cell: ({ partitions }) => count(partitions) },
        { title: "Producer", style: "number", cell: (transaction) => transaction.producer_id },
        { title: "Coordinator", cell: coordinatorLink },
      ],
      filters: [{ param: "open", label: "Only open" }],
      empty: "Producers with a `transactional.id` appear here, if you may describe that id.",
    }),
  ]);
  const note = "A read_committed consumer stops at the oldest open transaction of a partition.";
  return stack(heading({ title: "Transactions", note }), gap, heldBack(holds), list);
}

/** @param {string} id */
export async function transactionPage(id) {
  const transaction = await get("transaction", { id, limit: 1 });
  const { advice, started } = transaction;
  const abortButton = button("Abort", () => abort(transaction), "bad");
  return stack(
    heading(
      {
        title: id,
        parent: link("Transactions", ["transactions"]),
        badges: stateBadge(transaction),
        note:
          `Producer ${transaction.producer_id} · epoch ${transaction.producer_epoch}` +
          (started ? ` · last began ${time(started)}` : ""),
      },
      transaction.state === "Ongoing" && unless(refusal(), abortButton),
    ),
    figures(
      ["Open for", span(transaction.age)],
      ["Timeout", span(transaction.timeout)],
      ["Partitions", count(transaction.partitions)],
      ["Coordinator", coordinatorLink(transaction)],
    ),
    advice && card("What to do", h("div", "padded advice", adviceText(advice))),
    await pagedTable({
      noun: "partitions",
      load: (query, signal) => get("transaction", { ...query, id }, signal),
      columns: [
        { title: "Partition", cell: partitionLink },
        { title: "Effect", cell: ({ role }) => (role ? ROLES[role]() : UNKNOWN) },
        { title: "First offset", style: "number", cell: (share) => share.first_offset ?? UNKNOWN },
        {
          title: "Consumers stop at",
          style: "number",
          cell: (share) => share.last_stable ?? UNKNOWN,
        },
        { title: "Messages held", style: "number", cell: ({ held }) => count(held) },
      ],
      search: false,
      empty: advice
        ? "No partition that you may describe waits for this transaction."
        : "This id has no open transaction, so it holds no consumer back.",
    }),
  );
}

/** @param {Api.Holds | ApiError} holds */
function heldBack(holds) {
  if (holds instanceof ApiError)
    return banner("warn", `Whether consumers are held back is unknown. ${sentence(holds)}`);
  const { total, items, unreadable, unchecked } = holds;
  const gaps = [
    unchecked > 0 && banner("warn", `${plural(unchecked, "partition")} could not be checked.`),
    unreadable > 0 &&
      banner(
        "info",
        `Consumers are held back in ${plural(unreadable, "partition")} of topics that you may not read.`,
      ),
  ].filter((gap) => gap !== false);
  if (!total)
    return gaps.length
      ? gaps
      : banner("good", "No transaction holds consumers of your topics back.");
  const list = table("partitions held back", items, [
    { title: "Partition", cell: partitionLink },
    {
      title: "Held by",
      cell: ({ id, producer_id }) =>
        id === null ? `Producer ${producer_id}` : link(id, ["transactions", id]),
    },
    { title: "State", cell: ({ standing }) => badge(...STANDINGS[standing]) },
    { title: "Open for", style: "number", cell: ({ age }) => span(age) },
    { title: "Messages held", style: "number", cell: ({ held }) => count(held) },
    {
      title: "Actions",
      style: "actions",
      cell: (hold) => button("What to do", () => explain(hold), "quiet"),
    },
  ]);
  const more = total > items.length && muted(`The worst ${items.length} of ${count(total)}`);
  return [card("Consumers held back", list, more), ...gaps];
}

/** @param {Api.Hold} hold */
function explain({ topic, partition, last_stable, advice }) {
  openDialog(
    `What holds ${topic}-${partition} back`,
    [h("p", "", `Its read_committed consumers stop at offset ${last_stable}.`), adviceText(advice)],
    "wide",
  );
}

/** @param {Api.Advice} advice */
function adviceText({ missing, to_do, command }) {
  /** @param {string} text */
  const capitalized = (text) => text.replace(/^./, (first) => first.toUpperCase());
  return h(
    "div",
    "",
    facts([
      ["Missing", capitalized(missing)],
      ["To do", capitalized(to_do)],
    ]),
    command &&
      row(
        h("pre", "grow", command),
        copyButton("copy", "Copy the command", () => command),
      ),
  );
}

/** @param {Api.Transaction} transaction */
function abort({ id, started }) {
  openChange({
    title: `Abort the transaction of ${id}?`,
    content: [
      banner(
        "bad",
        "No read_committed consumer will get its messages. ",
        "Its producer is fenced, and must be started again.",
      ),
      typeToConfirm(id),
    ],
    verb: "Abort",
    destructive: true,
    apply: () =>
      post("transactions/abort", { id, started }).then(() => `Aborted the transaction of ${id}.`),
  });
}

/** @param {Api.Long | null} ms */
function span(ms) {
  return ms === null ? UNKNOWN : duration(Number(ms));
}

/** @param {{ topic: string, partition: number }} place */
function partitionLink({ topic, partition }) {
  return link(`${topic}-${partition}`, ["topics", topic, "messages"], { partition });
}

/** @param {Api.TransactionRow} transaction */
function coordinatorLink({ coordinator }) {
  return link(`Broker ${coordinator}`, ["brokers", coordinator]);
}

/**
 * A transaction that is open beyond its timeout should have been ended by its coordinator.
 * @param {Api.TransactionRow} transaction
 */
function stateBadge({ state, age, timeout }) {
  if (age === null) return badge(words(state));
  return Number(age) > Number(timeout)
    ? badge(`${words(state)}, overdue`, "bad")
    : badge(words(state), "info");
}
