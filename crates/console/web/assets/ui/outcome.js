// The result of a change that can fail in some partitions and succeed in others.

import { count } from "../format.js";
import { fill, h } from "./dom.js";
import { sentence } from "./parts.js";
import { table } from "./table.js";

/** Holds the failures, once `requireAll` has found some. */
export function failureList() {
  return h("div", { class: "card", hidden: true });
}

/**
 * Lists the partitions that failed, and throws if there are any, so that the dialog stays open.
 * @param {Api.Outcome} outcome
 * @param {HTMLElement} list
 * @param {string} done Says what has succeeded.
 */
export function requireAll({ failed, failures }, list, done) {
  list.hidden = !failed;
  if (!failed) return done;
  fill(
    list,
    table("failures", failures, [
      { title: "Partition", cell: ({ topic, partition }) => `${topic}-${partition}` },
      { title: "Why it failed", style: "wrap", cell: ({ reason }) => sentence(reason) },
    ]),
  );
  const listed = failures.length < failed ? ` The first ${count(failures.length)} are listed.` : "";
  throw new Error(`${done} ${count(failed)} failed.${listed}`);
}
