// Reassignments in progress: from where to where, how far, what stops them, and the way back.

import { get, post } from "../api.js";
import { bytes, count, plural, UNKNOWN } from "../format.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import { failureList, requireAll } from "../ui/outcome.js";
import {
  badge,
  banner,
  button,
  facts,
  figures,
  heading,
  iconButton,
  link,
  meter,
  muted,
  row,
  sentence,
  stack,
} from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";
import { moveButton } from "./reassign.js";

const AFTER_CANCEL =
  "The data copied so far is deleted. The old replicas stay, but the preferred leader may change. " +
  "A throttle stays until the command that set it removes it.";

export async function movesPage() {
  const cluster = await get("cluster");
  const refused = refusal(cluster, "ALTER");
  const totals = h("div");
  const actions = h("div");
  const jobs = h("div");
  const list = await pagedTable({
    noun: "moves",
    async load(query, signal) {
      const moves = await get("moves", query, signal);
      const cancel = button("Cancel all", () => cancelAll(moves.moving), "bad");
      fill(actions, moves.moving > 0 && unless(refused, cancel));
      fill(jobs, moves.cluster && jobsOf(moves.cluster, refused));
      totals.hidden = !moves.moving;
      fill(
        totals,
        figures(
          ["Partitions moving", count(moves.moving)],
          ["Copied", bytes(moves.copied)],
          ["Left to copy", bytes(left(moves))],
        ),
      );
      return moves;
    },
    columns: [
      {
        title: "Partition",
        cell: (move) => link(nameOf(move), ["topics", move.topic, "partitions"]),
      },
      { title: "From brokers", cell: ({ from, to }) => brokers(from, to, "warn") },
      { title: "To brokers", cell: ({ from, to }) => brokers(to, from, "info") },
      { title: "Progress", style: "wrap", cell: progress },
      {
        title: "Actions",
        style: "actions",
        cell: (move) =>
          unless(
            refused,
            iconButton("close", `Cancel the move of ${nameOf(move)}`, () => cancelOne(move)),
          ),
      },
    ],
    empty:
      "No replica is moving. `millrace rebalance`, `millrace broker drain` and " +
      "`millrace reassign-partitions` also start moves.",
  });
  const note = "Partitions whose replicas are moving to other brokers.";
  return stack(heading({ title: "Moves", note }, actions, moveButton(cluster)), jobs, totals, list);
}

/**
 * The newest job, and why the balancer moves nothing.
 * @param {Api.Jobs} cluster
 * @param {ReturnType<typeof refusal>} refused
 */
function jobsOf({ jobs: [job], balancer }, refused) {
  const resume = unless(refused, button("Resume the balancer", resumeBalancer));
  const reason = job?.reason ? ` ${sentence(job.reason)}.` : "";
  const cancel = job?.state === "running" && button("Cancel the job", () => cancelJob(job), "bad");
  const tone = reason ? "warn" : "info";
  return stack(
    job && banner(tone, `${sentence(job.summary)}.${reason}`, cancel && unless(refused, cancel)),
    balancer.paused && banner("warn", "The balancer is paused.", resume),
    !balancer.paused && balancer.note && banner("info", `${sentence(balancer.note)}.`),
    balancer.mode !== "on" && muted(`The balancer's mode is ${balancer.mode}.`),
  );
}

/** @param {Api.Job} job */
function cancelJob({ id, title, automatic }) {
  const pause = automatic ? " The balancer pauses until you resume it." : "";
  openChange({
    title: `Cancel the ${title}?`,
    content: [banner("warn", `Finished moves remain, and running moves are taken back.${pause}`)],
    verb: "Cancel the job",
    dismiss: "Keep moving",
    destructive: true,
    apply: () => post("moves/cancel-job", { id }).then(() => `Cancelled the ${title}.`),
  });
}

function resumeBalancer() {
  openChange({
    title: "Resume the balancer?",
    content: [h("p", "", "The balancer may start to move replicas at once.")],
    verb: "Resume",
    apply: () => post("moves/resume", {}).then(() => "The balancer is running again."),
  });
}

/** @param {Api.Move} move */
function nameOf({ topic, partition }) {
  return `${topic}-${partition}`;
}

/** @param {Api.Progress} progress */
function left({ bytes, copied }) {
  return bytes && copied && String(BigInt(bytes) - BigInt(copied));
}

/**
 * Marks the brokers that are not on the other side of the move.
 * @param {number[]} ids
 * @param {number[]} others
 * @param {"warn" | "info"} tone
 */
function brokers(ids, others, tone) {
  return row(ids.map((id) => badge(id, others.includes(id) ? "" : tone)));
}

/** @param {Api.Move} move */
function progress({ bytes: total, copied, obstacle }) {
  if (obstacle) return [badge("Stuck", "bad"), h("small", "", `${sentence(obstacle)}.`)];
  if (total === null || copied === null) return muted(UNKNOWN);
  if (copied === total) return muted("Waiting until the new replicas are in sync");
  const share = Number(copied) / Number(total);
  return [
    row(meter(share), `${Math.floor(share * 100)}%`),
    h("small", "", `${bytes(copied)} of ${bytes(total)}`),
  ];
}

/** @param {Api.Move} move */
function cancelOne(move) {
  const { topic, partition, from, to } = move;
  openChange({
    title: `Cancel the move of ${nameOf(move)}?`,
    content: [
      facts([
        ["Stays on brokers", from.join(", ")],
        ["Was going to", to.join(", ")],
      ]),
      banner("warn", AFTER_CANCEL),
    ],
    verb: "Cancel the move",
    dismiss: "Keep moving",
    destructive: true,
    apply: () =>
      post("moves/cancel", { topic, partition }).then(
        () => `Cancelled the move of ${nameOf(move)}.`,
      ),
  });
}

/** @param {number} moving */
function cancelAll(moving) {
  const failures = failureList();
  openChange({
    title: "Cancel all moves?",
    content: [
      h(
        "p",
        "",
        `This cancels every move in the cluster, regardless of the filter: ${count(moving)} now.`,
      ),
      banner("warn", AFTER_CANCEL),
      failures,
    ],
    verb: "Cancel all moves",
    dismiss: "Keep moving",
    destructive: true,
    async apply() {
      const outcome = await post("moves/cancel-all", {});
      return requireAll(outcome, failures, `Cancelled ${plural(outcome.done, "move")}.`);
    },
  });
}
