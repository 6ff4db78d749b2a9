// One message in full, in a drawer beside the list.

import { ApiError, get, latestOnly } from "../api.js";
import { bytes, time, zone } from "../format.js";
import { params, setParams } from "../route.js";
import { refusal } from "../session.js";
import { openDialog } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { copyButton, unless } from "../ui/feedback.js";
import {
  badge,
  banner,
  button,
  facts,
  failure,
  iconButton,
  muted,
  row,
  sentence,
  skeleton,
  stack,
} from "../ui/parts.js";
import { formatName, guessNote, whole } from "../ui/payload.js";
import { resend } from "./resend.js";

/**
 * How the URL names a message.
 * @param {Api.Position} message
 */
export function positionOf({ partition, offset }) {
  return `${partition}-${offset}`;
}

/**
 * @param {Api.Topic} topic
 * @param {string} position
 * @param {Api.Message[]} list What the user can step through.
 */
export function openMessage(topic, position, list) {
  const body = stack();
  const nextSignal = latestOnly();
  const load = async () => {
    const signal = nextSignal();
    setParams({ message: position });
    fill(body, skeleton());
    try {
      const message = await read(topic.name, position, signal);
      const again = button("Send again", () => {
        dialog.close();
        resend(topic, message);
      });
      fill(body, details(message), h("div", "row buttons", unless(refusal(), again)));
    } catch (error) {
      if (!signal.aborted) fill(body, failure(error, load));
    }
  };
  /** @param {number} by */
  const step = (by) => {
    const neighbour = list[list.map(positionOf).indexOf(position) + by];
    if (!neighbour) return;
    position = positionOf(neighbour);
    (by < 0 ? previous : next).focus();
    load();
  };
  const previous = iconButton("previous", "Previous message (k)", () => step(-1));
  const next = iconButton("next", "Next message (j)", () => step(1));
  const share = copyButton("link", "Copy a link to this message", () => location.href);
  const dialog = openDialog(`Message in ${topic.name}`, body, "drawer");
  dialog.querySelector("h2")?.after(previous, next, share);
  dialog.onkeydown = ({ key }) => {
    if (key === "j" || key === "k") step(key === "j" ? 1 : -1);
  };
  dialog.onclose = () => {
    nextSignal();
    if (params().message === position) setParams({ message: null });
  };
  load();
}

/** @param {string} topic @param {string} position @param {AbortSignal} signal */
async function read(topic, position, signal) {
  const [partition, offset] = position.split("-");
  const { key_format, value_format } = params();
  const query = {
    topic,
    partition,
    offset,
    key_format,
    value_format,
    order: "oldest",
    limit: 1,
    full: true,
  };
  const { items, warnings } = await get("messages", query, signal);
  const message = items.find((item) => item.offset === offset);
  if (message) return message;
  if (warnings.length) throw new ApiError("unavailable", warnings.join(" "));
  throw new ApiError(
    "not_found",
    "There is no message at this offset. Retention or compaction may have removed it.",
  );
}

/** @param {Api.Message} message */
function details({ partition, offset, timestamp, key, value, headers }) {
  const where = facts([
    ["Partition", partition],
    ["Offset", offset],
    [`Time (${zone()})`, [time(timestamp), muted(` · ${timestamp}`)]],
  ]);
  const named = facts(
    headers.map(({ key, value }) => [
      key,
      value
        ? h(
            "code",
            "",
            value.text,
            value.truncated && "…",
            value.guessed_from && muted(` · ${guessNote(value)}`),
          )
        : muted("null"),
    ]),
  );
  return [
    where,
    payloadSection("Key", key),
    payloadSection("Value", value),
    h("section", "", h("h3", "", "Headers"), headers.length ? named : muted("None")),
  ];
}

/** @param {string} title @param {Api.Payload | null} payload */
function payloadSection(title, payload) {
  if (!payload) return h("section", "", h("h3", "", title), muted("null"));
  const { guessed_from, schema_id, size, text, problem, truncated } = payload;
  const copy = copyButton("copy", `Copy the ${title.toLowerCase()}`, () => text);
  return h(
    "section",
    { "aria-label": title },
    row(
      h("h3", "", title),
      badge(formatName(payload), "info"),
      schema_id && badge(`Schema ${schema_id}`),
      h("span", "grow muted", bytes(size)),
      copy,
    ),
    problem && banner("warn", sentence(problem)),
    guessed_from &&
      h(
        "p",
        "muted",
        `${guessNote(payload)} Choose the ${title.toLowerCase()} format above the list.`,
      ),
    truncated &&
      banner("info", "Only the beginning is shown. Read the whole message with millrace consume."),
    whole(payload),
  );
}
