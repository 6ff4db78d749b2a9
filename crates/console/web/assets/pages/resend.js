// The dialog that sends a copy of a message. The broker copies the bytes; the page names only places.

import { post } from "../api.js";
import { openChange } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { field, fields, input, numberOf } from "../ui/form.js";

/** @param {Api.Topic} topic @param {Api.Position} position */
export function resend({ name, internal }, { partition, offset }) {
  const toTopic = input({ required: true, value: internal ? "" : name });
  const toPartition = input({ type: "number", min: 0 });
  const adapt = () => {
    toPartition.placeholder = toTopic.value.trim() === name ? `${partition}, as before` : "By key";
  };
  toTopic.oninput = adapt;
  adapt();
  openChange({
    title: "Send this message again?",
    content: [
      h(
        "p",
        "",
        `The copy of offset ${offset} in partition ${partition} of ${name} has the same key, value and headers, and the current time. Consumers get it as a new message.`,
      ),
      h("p", "", "In a compacted topic, it replaces all newer messages of its key."),
      fields(field("To topic", toTopic), field("To partition", toPartition)),
    ],
    verb: "Send again",
    async apply() {
      const to_topic = toTopic.value.trim();
      const written = await post("messages/resend", {
        topic: name,
        partition,
        offset,
        to_topic,
        to_partition: numberOf(toPartition),
      });
      return `Wrote offset ${written.offset} of partition ${written.partition} of ${to_topic}.`;
    },
  });
}
