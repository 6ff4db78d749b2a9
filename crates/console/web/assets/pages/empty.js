// Empties a topic: see what will be deleted, then delete exactly that.

/** @import { Column } from "../ui/table.js" */
import { get, pageSignal, post } from "../api.js";
import { count, plural, UNKNOWN } from "../format.js";
import { reload } from "../route.js";
import { refusal } from "../session.js";
import { openChange, openDialog, typeToConfirm } from "../ui/dialog.js";
import { h, refill } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import { failureList, requireAll } from "../ui/outcome.js";
import { badge, banner, button, figures, sentence } from "../ui/parts.js";
import { PAGE_ROWS, pager, table } from "../ui/table.js";

/** So many partitions fit into the body of one request. */
const PARTITIONS_AT_ONCE = 10_000;
const NO_ANSWER = "No leader answered for the preview, so its messages stay.";

/** @type {Column<Api.OffsetRange>[]} */
const COLUMNS = [
  { title: "Partition", cell: ({ partition }) => `Partition ${partition}` },
  { title: "First offset", style: "number", cell: ({ start }) => start ?? UNKNOWN },
  {
    title: "Last offset",
    style: "number",
    cell: ({ end }) => (end === null ? UNKNOWN : String(BigInt(end) - 1n)),
  },
  {
    title: "Messages",
    style: "number",
    cell: (item) => (item.end === null ? badge("No leader", "bad") : count(messagesOf(item))),
  },
];

/** @param {Api.Topic} topic */
export function emptyButton(topic) {
  const element = button("Empty", () => preview(topic.name, element), "bad");
  return unless(refusal(topic, "DELETE"), element);
}

/** @param {string} topic @param {HTMLElement} opener */
async function preview(topic, opener) {
  if (opener.ariaBusy) return;
  // This also keeps a refresh from aborting the request.
  opener.ariaBusy = "true";
  const signal = pageSignal();
  try {
    const { id, items, held } = await get("topics/empty-preview", { topic });
    if (items.some(({ end }) => end !== null)) confirmEmpty(topic, id, items, held);
    else if (items.length) throw new Error("No leader of a partition with messages answers.");
    else if (held) openDialog(`Empty the topic ${topic}`, heldBanner(held));
    else openDialog(`Empty the topic ${topic}`, banner("info", "The topic is empty already."));
  } catch (error) {
    if (!signal.aborted) openDialog(`Empty the topic ${topic}`, banner("warn", sentence(error)));
  }
  opener.ariaBusy = null;
}

/** @param {number} held */
function heldBanner(held) {
  return banner(
    "warn",
    `In ${plural(held, "partition")}, messages from the start of an open transaction onward were not deleted. `,
    "Empty the topic again when that transaction has ended.",
  );
}

/**
 * @param {string} topic
 * @param {string} id
 * @param {Api.OffsetRange[]} items
 * @param {number} held
 */
function confirmEmpty(topic, id, items, held) {
  const silent = items.filter(({ end }) => end === null);
  const list = h("div", "card");
  /** @param {{ page: number }} view */
  const show = ({ page }) =>
    refill(
      list,
      table("what is deleted", items.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS), COLUMNS),
      items.length > PAGE_ROWS && pager(page, items.length, show),
    );
  show({ page: 1 });
  const failures = failureList();
  openChange({
    title: `Empty the topic ${topic}?`,
    content: [
      figures(
        [
          "Messages to delete",
          count(items.reduce((sum, item) => sum + messagesOf(item), 0n)),
          "bad",
        ],
        ["Partitions", count(items.length - silent.length)],
      ),
      list,
      banner(
        "bad",
        "This cannot be undone, and consumers miss what they have not read. ",
        "Newer messages, the settings and committed offsets are kept.",
      ),
      silent.length > 0 &&
        banner(
          "warn",
          `The messages of ${plural(silent.length, "partition")} without a leader stay.`,
        ),
      held > 0 && heldBanner(held),
      typeToConfirm(topic),
      failures,
    ],
    verb: "Empty",
    destructive: true,
    wide: true,
    async apply() {
      const outcome = await deleteRecords(topic, id, items);
      list.hidden = outcome.failed > 0;
      if (outcome.failed) reload();
      return requireAll(outcome, failures, `Emptied ${plural(outcome.done, "partition")}.`);
    },
  });
}

/** @param {string} topic @param {string} id @param {Api.OffsetRange[]} items */
async function deleteRecords(topic, id, items) {
  const ends = items.flatMap(({ partition, end }) => (end === null ? [] : [{ partition, end }]));
  const silent = items.filter(({ end }) => end === null);
  /** @type {Api.Outcome} */
  const outcome = {
    done: 0,
    failed: silent.length,
    failures: silent
      .slice(0, PAGE_ROWS)
      .map(({ partition }) => ({ topic, partition, reason: NO_ANSWER })),
  };
  for (let first = 0; first < ends.length; first += PARTITIONS_AT_ONCE) {
    const batch = ends.slice(first, first + PARTITIONS_AT_ONCE);
    const { done, failed, failures } = await post("topics/empty", { topic, id, items: batch });
    outcome.done += done;
    outcome.failed += failed;
    outcome.failures.push(...failures);
  }
  return outcome;
}

/** @param {Api.OffsetRange} item */
function messagesOf({ start, end }) {
  return BigInt(end ?? 0) - BigInt(start ?? 0);
}
