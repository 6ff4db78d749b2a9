// What the page of a topic says if the topic is a mirror.

import { plural } from "../format.js";
import { banner } from "../ui/parts.js";

/** @param {Api.Mirror} mirror */
export function mirrorBanner({ name, source, status }) {
  const sentences = [
    `The mirror ${name} copies this topic from cluster ${source}.`,
    "Producers are refused until it is promoted.",
  ];
  if (!status) return banner("info", sentences.join(" "));
  const { state, problem, is_stale, lag_records, lag_ms } = status;
  const lag = `${plural(lag_records, "record")} and ${plural(Math.round(lag_ms / 1000), "second")}`;
  sentences.push(`It is ${state}${problem && ` (${problem})`}, ${lag} behind.`);
  if (is_stale) sentences.push("It is stale: it may keep keys that the source has deleted.");
  const isWell = ["following", "copying"].includes(state) && !is_stale;
  return banner(state === "stopped" ? "bad" : isWell ? "info" : "warn", sentences.join(" "));
}
