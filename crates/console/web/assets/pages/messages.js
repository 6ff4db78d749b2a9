// The messages of a topic: the form of a search, and its results as they come.

/** @import { Column } from "../ui/table.js" */
import { bytes, count, parseTime, plural, time, zone } from "../format.js";
import { go, here, href, params } from "../route.js";
import { MAX_MESSAGES, Search } from "../search.js";
import { fill, h, refill } from "../ui/dom.js";
import { download } from "../ui/feedback.js";
import { field, fields, input, offsetInput, reveal, select, timeInput } from "../ui/form.js";
import { badge, banner, button, failure, iconButton, muted, row, state } from "../ui/parts.js";
import { cellText, formatName, guessNote, preview } from "../ui/payload.js";
import { table } from "../ui/table.js";
import { openExport } from "./export.js";
import { openMessage, positionOf } from "./message.js";

/** @type {[string, string][]} */
const FORMATS = [
  ["", "Automatic"],
  ["text", "Text"],
  ["json", "JSON"],
  ["protobuf", "Raw Protobuf"],
  ["integer", "Integer"],
  ["uuid", "UUID"],
  ["hex", "Hex"],
];
const EXAMPLES = [
  "Lima paid",
  'amount > 100 and city = "Lima"',
  "not (items.sku contains A- or header.trace = t-7)",
];
const CELL_CHARS = 240;

/** @param {Api.Topic} topic */
export function messagesTab(topic) {
  const { partition, order, offset, time, key, columns, key_format, value_format, live, message } =
    params();
  const text = queryText();
  const query = {
    topic: topic.name,
    partition,
    order,
    offset,
    time,
    key,
    query: text,
    columns,
    key_format,
    value_format,
  };
  const status = h("span", { class: "grow muted", role: live ? undefined : "status" });
  const body = h("div");
  const stop = button("Stop", () => search.stop());
  const search = new Search(query, () => {
    stop.hidden = !search.running;
    fill(status, progress(search, Boolean(key || text)));
    refill(body, results(topic, search, Boolean(partition || offset || time || key || text)));
  });
  const follow = button("Live", () =>
    go(here({ live: !live, order: null, offset: null, time: null })),
  );
  Object.assign(follow, {
    ariaPressed: String(Boolean(live)),
    title: "Keep showing the newest messages",
  });
  const save = iconButton("download", "Download as JSON", () =>
    download(`${topic.name}.json`, search.messages),
  );
  const exportAll = button("Export", () => openExport(topic.name, query));
  const formats = [
    formatField("Key format", "key_format"),
    formatField("Value format", "value_format"),
  ];
  if (live) search.follow();
  else search.more();
  if (message) openMessage(topic, message, search.messages);
  return h(
    "div",
    { class: "stack", "data-no-refresh": true },
    optionsToggle(),
    searchForm(topic),
    h("div", "card", h("div", "row toolbar", status, stop, formats, follow, exportAll, save), body),
  );
}

/** On a narrow screen the form would fill the first view, so it is folded until it is used. */
function optionsToggle() {
  const toggle = h("button", { type: "button", class: "options-toggle" }, "Search and formats");
  toggle.ariaExpanded = String(
    Object.keys(params()).some((name) => !["live", "message"].includes(name)),
  );
  toggle.onclick = () => (toggle.ariaExpanded = String(toggle.ariaExpanded !== "true"));
  return toggle;
}

/** The query of the URL. The parameter `text` is one literal text, so it may need quotes. */
function queryText() {
  const { query, text } = params();
  const isWord = /^(?!(and|or|not|contains)$)[\p{L}\p{N}_-]+$/iu.test(text ?? "");
  const literal = text && (isWord ? text : JSON.stringify(text));
  return query && literal ? `(${query}) ${literal}` : query || literal;
}

function searchHint() {
  const examples = EXAMPLES.flatMap((example) => [" ", h("code", "", example)]);
  return h("small", { id: "search-hint" }, "For example:", examples);
}

/** @param {string} label @param {string} param */
function formatField(label, param) {
  const list = select(FORMATS, params()[param]);
  list.onchange = () => go(here({ [param]: list.value }));
  return field(label, list);
}

/** The value of a start is the order, and the field that says where to begin. */
function startSelect() {
  const given = params();
  return select(
    [
      ["newest", "Newest first"],
      ["oldest", "Oldest first"],
      ["oldest time", "From a time"],
      ["newest time", "Up to a time"],
      ["oldest offset", "From an offset"],
      ["newest offset", "Up to an offset"],
    ],
    [given.order ?? "newest", ...["time", "offset"].filter((name) => given[name])].join(" "),
  );
}

/** @param {Api.Topic} topic */
function searchForm({ name, partitions }) {
  const given = params();
  const text = input({
    type: "search",
    placeholder: "Words, conditions on fields, or pasted JSON",
    "aria-describedby": "search-hint",
    value: queryText(),
  });
  const columns = input({ placeholder: "city, items[0].price", value: given.columns });
  const key = input({ placeholder: "Any", value: given.key });
  const partition = input({
    type: "number",
    min: 0,
    max: partitions - 1,
    placeholder: "All",
    value: given.partition,
  });
  const start = startSelect();
  const [moment, offset] = [timeInput(given.time), offsetInput(given.offset)];
  const form = h(
    "form",
    { class: "card padded message-search", role: "search" },
    fields(field("Search for", text), field("Columns", columns)),
    searchHint(),
    fields(
      field("Key is", key),
      field("Partition", partition),
      field("Show", start),
      field(`Time (${zone()})`, moment),
      field("Offset", offset),
      h("button", "", "Search"),
    ),
  );
  const adapt = () => {
    reveal(moment, start.value.endsWith("time"));
    reveal(offset, start.value.endsWith("offset"));
    partition.required = !offset.disabled;
    if (partition.required) partition.value ||= "0";
  };
  adapt();
  start.onchange = () => {
    adapt();
    if (moment.disabled && offset.disabled) form.requestSubmit();
  };
  form.onsubmit = (event) => {
    event.preventDefault();
    go(
      href(["topics", name, "messages"], {
        query: text.value.trim(),
        columns: columns.value.trim(),
        key: key.value,
        partition: partition.value,
        order: start.value.startsWith("oldest") && "oldest",
        time: !moment.disabled && parseTime(moment.value),
        offset: !offset.disabled && offset.value,
        key_format: given.key_format,
        value_format: given.value_format,
        live: start.value === "newest" && given.live,
      }),
    );
  };
  return form;
}

/**
 * @param {Search} search
 * @param {boolean} sifts Whether messages are compared with a key or text.
 */
function progress({ messages, dropped, scanned, running, cursor, remaining, error }, sifts) {
  if (error && !messages.length) return "The search failed";
  const parts = [
    running && "Searching…",
    plural(messages.length + dropped, "message"),
    dropped > 0 && `the last ${count(MAX_MESSAGES)} are shown`,
    sifts && `${count(scanned)} searched`,
    cursor && `${count(remaining)} ${sifts ? "not searched yet" : "more"}`,
  ];
  return parts.filter(Boolean).join(" · ");
}

/** @param {Api.Topic} topic @param {Search} search @param {boolean} filtered */
function results(topic, search, filtered) {
  const { messages, warnings, error, running, ended } = search;
  const more = button(messages.length ? "Load more" : "Keep searching", () => search.more());
  Object.assign(more, { name: "next", ariaDisabled: String(running) });
  const nothing = filtered
    ? state(
        "search",
        "No messages match",
        "The search has reached the end. Try fewer filters, or another start.",
      )
    : state("empty", "No messages", "Messages appear here once a producer has written them.");
  return [
    warnings.size > 0 &&
      h(
        "div",
        "padded",
        banner(
          "warn",
          [...warnings].map((text) => h("p", "", text)),
        ),
      ),
    messages.length ? messageTable(topic, search) : ended && !error && !warnings.size && nothing,
    error
      ? failure(error)
      : !ended &&
        !params().live &&
        (messages.length > 0 || !running) &&
        h("div", "row pager", more),
  ];
}

/** @param {Api.Topic} topic @param {Search} search */
function messageTable(topic, { messages, columns, marks }) {
  return table("messages", messages, [
    { title: `Time (${zone()})`, cell: (message) => messageLink(topic, message, messages) },
    { title: "Partition", style: "number", cell: ({ partition }) => partition },
    { title: "Offset", style: "number", cell: ({ offset }) => offset },
    {
      title: "Key",
      style: "short",
      cell: ({ key }) => [preview(key, marks), key && guessMark(key)],
    },
    ...columns.map((title, index) => fieldColumn(title, index, messages)),
    {
      title: "Value",
      style: "fill",
      cell: ({ value }) => (value ? preview(value, marks) : badge("Tombstone")),
    },
    {
      title: "Format",
      cell: ({ value }) =>
        value &&
        row(
          value.problem ? badge("Not decoded", "warn") : badge(formatName(value)),
          muted(bytes(value.size)),
        ),
    },
  ]);
}

/** @param {Api.Payload} payload */
function guessMark(payload) {
  const title = guessNote(payload);
  return title && h("span", { class: "muted", title }, ` ${formatName(payload)}`);
}

/**
 * @param {string} title
 * @param {number} index
 * @param {Api.Message[]} messages
 * @returns {Column<Api.Message>}
 */
function fieldColumn(title, index, messages) {
  const hasOnlyNumbers = messages.every(({ fields }) =>
    /^(-?\d|null)/.test(fields[index] ?? "null"),
  );
  return {
    title,
    style: hasOnlyNumbers ? "number" : "short",
    cell({ fields }) {
      const json = fields[index];
      if (!json || json === "null") return json && muted("null");
      return h("code", "", cellText(json).slice(0, CELL_CHARS));
    },
  };
}

/**
 * A plain click opens the message without a new search.
 * @param {Api.Topic} topic
 * @param {Api.Message} own
 * @param {Api.Message[]} list
 */
function messageLink(topic, own, list) {
  const message = positionOf(own);
  const link = h("a", { href: here({ message }) }, h("time", "", time(own.timestamp)));
  link.onclick = (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    openMessage(topic, message, list);
  };
  return link;
}
