// The dialog that writes one message.

import { post } from "../api.js";
import { href } from "../route.js";
import { openChange } from "../ui/dialog.js";
import {
  check,
  field,
  fields,
  input,
  numberOf,
  pairsOf,
  reveal,
  select,
  textarea,
} from "../ui/form.js";

/** @param {Api.Topic} topic */
export function produce({ name, partitions }) {
  const key = input({ placeholder: "None" });
  const partition = input({ type: "number", min: 0, max: partitions - 1, placeholder: "By key" });
  const encoding = select([
    ["text", "Text"],
    ["base64", "Base64"],
  ]);
  const value = textarea(7);
  const headers = textarea(2);
  const tombstone = input({ type: "checkbox" });
  tombstone.onchange = () => reveal(value, !tombstone.checked);
  openChange({
    title: `Produce to ${name}`,
    wide: true,
    content: [
      fields(
        field("Key", key),
        field("Partition", partition),
        field("Key and value are", encoding),
      ),
      field("Value", value),
      check("Tombstone: no value, which deletes the key from a compacted topic", tombstone),
      field("Headers", headers, "Optional. One name=value on each line."),
    ],
    verb: "Produce",
    async apply() {
      const written = await post("messages/produce", {
        topic: name,
        partition: numberOf(partition),
        key: key.value || null,
        value: tombstone.checked ? null : value.value,
        headers: pairsOf(headers).map(([key, value]) => ({ key, value })),
        encoding: encoding.value,
      });
      return `Wrote offset ${written.offset} of partition ${written.partition}.`;
    },
    next: () => href(["topics", name, "messages"]),
  });
}
