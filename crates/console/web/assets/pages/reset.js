// The reset of a group's offsets: choose a target, see what changes, then commit exactly that.

/** @import { Column } from "../ui/table.js" */
import { get, post } from "../api.js";
import { count, parseTime, plural, UNKNOWN, zone } from "../format.js";
import { openChange, openDialog } from "../ui/dialog.js";
import { h, refill } from "../ui/dom.js";
import {
  field,
  fields,
  form,
  input,
  numberOf,
  offsetInput,
  reveal,
  select,
  timeInput,
} from "../ui/form.js";
import { badge, figures, muted } from "../ui/parts.js";
import { PAGE_ROWS, pager, table } from "../ui/table.js";

/** @type {Column<Api.Reset>[]} */
const COLUMNS = [
  { title: "Topic", style: "short", cell: ({ topic }) => topic },
  { title: "Partition", style: "number", cell: ({ partition }) => partition },
  { title: "Now", style: "number", cell: ({ current }) => current ?? UNKNOWN },
  { title: "After", style: "number", cell: ({ target }) => target },
  { title: "Effect", cell: effect },
];

/** @param {Api.Group} group */
export function resetOffsets({ group, topics }) {
  const to = select([
    ["earliest", "The earliest offset"],
    ["latest", "The latest offset"],
    ["time", "A time"],
    ["offset", "An offset"],
    ["shift", "A distance from the current offset"],
  ]);
  const topic = select([["", "All topics of the group"], ...topics]);
  const partition = input({ type: "number", min: 0, placeholder: "All" });
  const values = {
    time: timeInput(),
    offset: offsetInput(),
    shift: input({ type: "number", required: true }),
  };
  const content = [
    field("Reset to", to),
    field(`Time (${zone()})`, values.time),
    field("Offset", values.offset),
    field("Distance", values.shift, "A negative number goes back."),
    fields(field("Topic", topic), field("Partition", partition)),
  ];
  const adapt = () => {
    for (const [name, control] of Object.entries(values)) reveal(control, name === to.value);
    reveal(partition, topic.value !== "");
  };
  to.onchange = topic.onchange = adapt;
  adapt();
  const preview = async () => {
    const typed = Object.values(values).find((control) => !control.disabled)?.value ?? "";
    const value = to.value === "time" ? parseTime(typed) : typed;
    const query = {
      group,
      topic: topic.value || null,
      partition: numberOf(partition),
      to: to.value,
      value,
    };
    const { active, items } = await get("groups/reset-preview", query);
    if (active) throw new Error("The group has members. Stop its consumers first.");
    if (!items.length) throw new Error("The group has no offsets to reset.");
    if (!dialog.open) return;
    dialog.close();
    confirmReset(group, items);
  };
  const buttons = h(
    "div",
    "row",
    h("span", "grow muted", "Nothing changes until you confirm the preview."),
    h("button", "primary", "Preview"),
  );
  const dialog = openDialog(`Reset the offsets of ${group}`, form(content, buttons, preview));
}

/** @param {string} group @param {Api.Reset[]} items */
function confirmReset(group, items) {
  const distances = items.map(distance);
  const skipped = distances.reduce((sum, by) => (by > 0n ? sum + by : sum), 0n);
  const repeated = distances.reduce((sum, by) => (by < 0n ? sum - by : sum), 0n);
  const list = h("div", "card");
  /** @param {{ page: number }} view */
  const show = ({ page }) => {
    const rows = items.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS);
    refill(
      list,
      table("new offsets", rows, COLUMNS),
      items.length > PAGE_ROWS && pager(page, items.length, show),
    );
  };
  show({ page: 1 });
  openChange({
    title: `Confirm the reset of ${group}`,
    content: [
      figures(
        ["Partitions", count(items.length)],
        ["Messages read again", count(repeated)],
        ["Messages skipped", count(skipped), skipped > 0n && "warn"],
      ),
      list,
    ],
    verb: "Reset offsets",
    destructive: true,
    wide: true,
    apply: () =>
      post("groups/reset", { group, items }).then(
        () => `Reset the offsets of ${plural(items.length, "partition")}.`,
      ),
  });
}

/** @param {Api.Reset} item */
function distance({ current, target }) {
  return BigInt(target) - BigInt(current ?? target);
}

/** @param {Api.Reset} item */
function effect(item) {
  const by = distance(item);
  if (by === 0n) return muted(item.current === null ? "First commit" : "None");
  return by > 0n ? badge(`Skips ${count(by)}`, "warn") : badge(`Reads ${count(-by)} again`, "info");
}
