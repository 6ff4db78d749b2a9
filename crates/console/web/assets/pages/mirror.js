// How a topic of a mirror is doing, and the banner on the page of such a topic.

/** @import { Tone } from "../ui/parts.js" */
import { count, duration, UNKNOWN } from "../format.js";
import { h } from "../ui/dom.js";
import { banner, link, withCode } from "../ui/parts.js";

/** @type {Record<Api.MirrorState, Tone | "">} The worst first. */
export const STATE_TONES = {
  stopped: "bad",
  waiting: "warn",
  copying: "info",
  following: "good",
  promoted: "",
  returned: "",
};
export const STALE = "The topic is stale: it may keep keys that the source has deleted.";

/** @param {Api.Mirror} mirror */
export function mirrorBanner({ name, source, progress }) {
  const { state, reason, is_stale, lag_records, lag_seconds } = progress;
  const records = `${count(lag_records)} ${lag_records === "1" ? "record" : "records"}`;
  const lag = lag_records === null ? span(lag_seconds) : `${records} and ${span(lag_seconds)}`;
  return banner(
    state === "stopped" ? "bad" : state === "waiting" || is_stale ? "warn" : "info",
    h(
      "p",
      "",
      "The mirror ",
      link(name, ["mirrors", name]),
      ` copies this topic from cluster ${source}. Producers are refused until it is promoted.`,
    ),
    state && h("p", "", `The topic is ${state}, ${lag} behind.`),
    reason && h("p", "", "Reason: ", withCode(reason)),
    is_stale && h("p", "", STALE),
  );
}

/** @param {number | null} seconds */
export function span(seconds) {
  if (seconds === null) return UNKNOWN;
  return seconds ? duration(seconds * 1000) : "0 seconds";
}
