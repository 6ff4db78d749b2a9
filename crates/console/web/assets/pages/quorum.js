// The controllers, and how far each node has followed the metadata log.

import { get } from "../api.js";
import { count, time, UNKNOWN, words, zone } from "../format.js";
import { health } from "../health.js";
import { h } from "../ui/dom.js";
import { badge, card, figures, heading, stack, state } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** A node is silent if the leader has not heard from it for this long, as in doctor. */
const SILENCE_MS = 5000;

export async function quorumPage() {
  if (health.quorum === "lost") {
    const text = "Only an active controller knows the voters, and none answers.";
    return stack(
      heading({ title: "Quorum" }),
      h("div", "card", state("warn", "The quorum is unknown", text)),
    );
  }
  const quorum = await get("quorum");
  const { voters, answering, spare } = majority(quorum);
  const nodes = table("nodes", quorum.nodes, [
    { title: "Node", cell: ({ id }) => h("strong", "", id) },
    { title: "Role", cell: ({ role }) => badge(words(role), role === "leader" ? "info" : "") },
    {
      title: "State",
      cell: (node) => (isSilent(node, quorum) ? badge("Silent", "bad") : badge("Answers", "good")),
    },
    { title: "End offset", style: "number", cell: (node) => node.end_offset },
    { title: "Lag", style: "number", cell: ({ lag }) => count(lag) },
    {
      title: `Last caught up (${zone()})`,
      cell: (node) => h("time", "", time(node.last_caught_up)),
    },
    {
      title: "Endpoints and directory",
      style: "wrap",
      cell: (node) => [node.endpoints.join(", ") || UNKNOWN, h("small", "", node.directory_id)],
    },
  ]);
  return stack(
    heading({
      title: "Quorum",
      note: "The controllers hold the cluster's metadata. A majority of the voters must run.",
    }),
    figures(
      ["Leader", `Node ${quorum.leader}`],
      ["Voters that answer", `${answering} of ${voters}`, answering < voters && "warn"],
      ["Voters that may fail", Math.max(spare, 0), spare <= 0 && voters > 1 && "warn"],
      ["Epoch", quorum.epoch],
      ["High watermark", quorum.high_watermark],
    ),
    card("Nodes", nodes),
  );
}

/**
 * `spare` is how many more voters may fail. It is negative without a majority.
 * @param {Api.Quorum} quorum
 */
function majority(quorum) {
  const voters = quorum.nodes.filter(({ role }) => role !== "observer").length;
  const answering = voters - silentVoters(quorum).length;
  return { voters, answering, spare: answering - Math.floor(voters / 2) - 1 };
}

/** @param {Api.Quorum} quorum */
function silentVoters(quorum) {
  return quorum.nodes.filter((node) => node.role === "follower" && isSilent(node, quorum));
}

/**
 * Judged by the leader's clock, since the browser's may differ.
 * @param {Api.QuorumNode} node
 * @param {Api.Quorum} quorum
 */
function isSilent(node, { nodes }) {
  const now = Math.max(...nodes.map((other) => Number(other.last_fetch)));
  return node.role !== "leader" && now - Number(node.last_fetch) > SILENCE_MS;
}
