// The start of a reassignment: choose brokers for a topic, see what moves, then start exactly that.

import { get, post } from "../api.js";
import { bytes, plural } from "../format.js";
import { refusal } from "../session.js";
import { openChange, openDialog } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import { check, field, fields, form, input, numberOf } from "../ui/form.js";
import { banner, button, row } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @param {Api.Cluster} cluster */
export function moveButton(cluster) {
  return unless(
    refusal(cluster, "ALTER"),
    button("Move a topic", () => chooseBrokers(cluster), "primary"),
  );
}

/** @param {Api.Cluster} cluster */
function chooseBrokers(cluster) {
  const name = input({ required: true });
  const partition = input({ type: "number", min: 0, placeholder: "All" });
  const factor = input({ type: "number", min: 1, placeholder: "Unchanged" });
  const running = cluster.brokers.filter(({ fenced }) => !fenced);
  const boxes = running.map(({ id }) => input({ type: "checkbox", value: id, checked: true }));
  const content = [
    field("Topic", name),
    fields(field("Partition", partition), field("Replication factor", factor)),
    h(
      "fieldset",
      "",
      h("legend", "", "Spread it over"),
      row(boxes.map((box) => check(`Broker ${box.value}`, box))),
    ),
  ];
  const preview = async () => {
    const topic = name.value.trim();
    const brokers = boxes.flatMap((box) => (box.checked ? box.value : [])).join();
    if (!brokers) throw new Error("Choose at least one broker.");
    const plan = await get("moves/preview", {
      topic,
      brokers,
      partition: numberOf(partition),
      replication_factor: numberOf(factor),
    });
    if (!plan.items.length) throw new Error("The replicas are spread over these brokers already.");
    if (!dialog.open) return;
    dialog.close();
    confirmMoves(topic, plan);
  };
  const note = h("span", "grow muted", "Nothing moves until you confirm the preview.");
  const dialog = openDialog(
    "Move a topic",
    form(content, row(note, h("button", "primary", "Preview")), preview),
  );
}

/** @param {string} topic @param {Api.MovePlan} plan */
function confirmMoves(topic, { items, has_fewer_replicas }) {
  const moves = table("planned moves", items, [
    { title: "Partition", cell: ({ partition }) => `${topic}-${partition}` },
    { title: "From brokers", cell: ({ from }) => from },
    { title: "To brokers", cell: ({ to }) => to },
    { title: "Size", style: "number", cell: (move) => bytes(move.bytes) },
  ]);
  openChange({
    title: `Move ${plural(items.length, "partition")} of ${topic}?`,
    content: [
      has_fewer_replicas &&
        banner(
          "bad",
          "The topic will have fewer replicas. Check that their number exceeds its min.insync.replicas.",
        ),
      banner("info", "The cluster runs the moves as a job, with the default throttle."),
      h("div", "card", moves),
    ],
    verb: "Start moving",
    destructive: has_fewer_replicas,
    async apply() {
      await post("moves/start", { topic, items });
      return `Started ${plural(items.length, "move")}.`;
    },
  });
}
