// The dead letters of a share group, counted as `millrace queue describe` does.

/** @import { Query } from "../route.js" */
/** @import { Child } from "../ui/dom.js" */
/** @import { Tone } from "../ui/parts.js" */
import { ApiError, tryGet } from "../api.js";
import { count } from "../format.js";
import { h } from "../ui/dom.js";
import { banner, link, sentence } from "../ui/parts.js";

const TOPIC_SETTING = "errors.deadletterqueue.topic.name";
/** Lists the waiting letters that were sent singly, each range as `TOPIC-ID:PARTITION:FIRST-LAST`. */
const SENT_SETTING = "millrace.share.redriven";
/** The start offsets of the share group with this suffix say which letters were sent back. */
const REDRIVE_SUFFIX = ".redrive";
/** The most that the broker puts on a page. */
const PAGE_ROWS = 500;

/**
 * Says where the dead letters of a share group go, and how many wait there.
 * @param {string} group
 */
export async function deadLetters(group) {
  const configs = await tryGet("configs", { kind: "group", name: group });
  if (configs instanceof ApiError)
    return notice("info", `It is unknown where dead letters go. ${sentence(configs)}`);
  const topic = configs.items.find(({ name }) => name === TOPIC_SETTING)?.value?.trim();
  if (!topic) {
    const setting = h("code", "", TOPIC_SETTING);
    return notice("info", "Dead letters are dropped. To keep them, set ", setting, ".");
  }
  const place = link(topic, ["topics", topic]);
  const sent = configs.items.find(({ name }) => name === SENT_SETTING)?.value ?? "";
  const waiting = await countWaiting(group, topic, sent);
  if (waiting instanceof ApiError) {
    return waiting.code === "not_found"
      ? notice("bad", `Dead letters cannot be written: their topic ${topic} does not exist.`)
      : notice(
          "info",
          "Dead letters go to ",
          place,
          `, and cannot be counted. ${sentence(waiting)}`,
        );
  }
  if (!waiting) return notice("info", "No dead letters wait in ", place, ".");
  const isOne = waiting === 1n;
  return notice(
    "warn",
    `${count(waiting)} dead ${isOne ? "letter waits" : "letters wait"} in `,
    place,
    ". ",
    h("code", "", "millrace queue redrive"),
    ` sends ${isOne ? "it" : "them"} back.`,
  );
}

/**
 * The offsets of the dead-letter topic that no redrive has handled.
 * @param {string} group
 * @param {string} topic
 * @param {string} sent The value of `SENT_SETTING`.
 */
async function countWaiting(group, topic, sent) {
  const [partitions, bookmarks] = await Promise.all([
    allRows((page) => tryGet("topic", { ...page, topic })),
    allRows((page) => tryGet("group", { ...page, group: group + REDRIVE_SUFFIX })),
  ]);
  if (partitions instanceof ApiError) return partitions;
  // The first redrive creates its group.
  if (bookmarks instanceof ApiError && bookmarks.code !== "not_found") return bookmarks;
  const own = bookmarks instanceof ApiError ? [] : bookmarks.filter((row) => row.topic === topic);
  const handled = new Map(own.map(({ partition, committed }) => [partition, committed]));
  const head = sent ? await tryGet("topic", { topic, skip: 0, limit: 1 }) : null;
  if (head instanceof ApiError) return head;
  const notes = [...sent.matchAll(/([^,:]+):(\d+):(\d+)-(\d+)/g)].filter(
    ([, id]) => id === head?.id,
  );
  let waiting = 0n;
  for (const { partition, start, end } of partitions) {
    if (start === null || end === null)
      return new ApiError("unavailable", `The leader of partition ${partition} does not answer.`);
    const bookmark = BigInt(handled.get(partition) ?? start);
    const next = bookmark > BigInt(start) ? bookmark : BigInt(start);
    if (next < BigInt(end)) waiting += BigInt(end) - next;
    for (const [, , index, first = "", last = ""] of notes) {
      const from = BigInt(first) > next ? BigInt(first) : next;
      if (Number(index) === partition && from <= BigInt(last)) waiting -= BigInt(last) - from + 1n;
    }
  }
  return waiting;
}

/**
 * The rows of all pages, or the first error.
 * @template Row
 * @param {(page: Query) => Promise<Api.Page<Row> | ApiError>} load
 */
async function allRows(load) {
  /** @type {Row[]} */
  const rows = [];
  for (let skip = 0; ; skip += PAGE_ROWS) {
    const page = await load({ skip, limit: PAGE_ROWS });
    if (page instanceof ApiError) return page;
    rows.push(...page.items);
    if (skip + PAGE_ROWS >= page.total) return rows;
  }
}

/**
 * A banner whose links are underlined, as in all paragraphs.
 * @param {Tone} tone
 * @param {Child[]} text
 */
function notice(tone, ...text) {
  return banner(tone, h("p", "", ...text));
}
