// The findings of `millrace doctor`. No page calls anything healthy without them.

/** @import { Tone } from "./ui/parts.js" */
import { ApiError, tryGet } from "./api.js";
import { count, plural } from "./format.js";
import { h } from "./ui/dom.js";
import { badge, banner, link, sentence } from "./ui/parts.js";

/** A page that the user opens may use a verdict of this age. A refresh asks for a new one. */
const REUSE_MS = 12_000;

/** @type {Record<Api.BrokerState | "unknown", [string, Tone | ""]>} */
const BROKER_BADGES = {
  online: ["Online", "good"],
  down: ["Down", "bad"],
  unreachable: ["No answer", "bad"],
  cut_off: ["Cut off", "warn"],
  unknown: ["Unknown", ""],
};
/** @type {Record<Api.Finding["severity"], Tone>} */
const TONES = { critical: "bad", warning: "warn", note: "info" };

/** The verdict by which the present page is drawn. */
export let health = unknown("");
let loadedAt = 0;

/** @param {boolean} mayReuse Whether a recent verdict will do. */
export async function loadHealth(mayReuse) {
  if (mayReuse && health.status !== "unknown" && Date.now() - loadedAt < REUSE_MS) return;
  const answer = await tryGet("health");
  health = answer instanceof ApiError ? unknown(sentence(answer)) : answer;
  loadedAt = Date.now();
}

/** A verdict holds only for the rights of one user. */
export function forgetHealth() {
  health = unknown("");
}

/** @param {number} id */
export function brokerState(id) {
  return health.brokers.find((broker) => broker.id === id)?.state ?? "unknown";
}

/** @param {number} id */
export function isSilent(id) {
  return ["down", "unreachable"].includes(brokerState(id));
}

/** @param {Pick<Api.Broker, "id" | "fenced">} broker */
export function brokerBadge({ id, fenced }) {
  const state = brokerState(id);
  // The metadata may be newer than the verdict.
  if (fenced && ["online", "unknown"].includes(state)) return badge("Fenced", "warn");
  return badge(...BROKER_BADGES[state]);
}

/** Whether the metadata can speak for the partitions of a cluster that is too large for doctor. */
export function isMetadataCurrent() {
  const isNoticed = health.brokers.every(({ state }) => state === "online" || state === "down");
  return health.quorum === "answers" && isNoticed;
}

/** @param {Api.TopicHead} topic */
export function topicBadge(topic) {
  const found = health.partitions?.topics.find(({ name }) => name === topic.name);
  // The metadata may be newer than the verdict, so its trouble counts too.
  const offline = Math.max(topic.offline, found?.offline ?? 0);
  const weak = Math.max(topic.under_replicated, found?.under_replicated ?? 0);
  if (offline) return badge(`${count(offline)} offline`, "bad");
  if (weak) return badge(`${count(weak)} under-replicated`, "warn");
  const isKnown = health.partitions
    ? !found && !health.partitions.has_more_topics
    : isMetadataCurrent();
  return isKnown ? badge("Healthy", "good") : badge("Unknown");
}

/**
 * Without a controller the metadata names a leader that is long gone.
 * @param {number | null} leader
 */
export function leaderCell(leader) {
  if (leader === null) return badge("No leader", "bad");
  const name = link(`Broker ${leader}`, ["brokers", leader]);
  return isSilent(leader) ? [name, " ", brokerBadge({ id: leader, fenced: false })] : name;
}

/** @param {number} id @param {number[]} isr */
export function replicaBadge(id, isr) {
  if (!isr.includes(id)) return badge(`Broker ${id} out of sync`, "warn");
  if (isSilent(id)) return badge(`Broker ${id} does not answer`, "bad");
  return brokerState(id) === "online" ? badge(id, "good") : badge(`Broker ${id} unknown`);
}

/** What each page says if the cluster is in a critical or unknown state. */
export function alarm() {
  const [worst, ...others] = health.findings;
  if (health.status === "unknown") return unknownBanner();
  if (worst?.severity !== "critical") return null;
  const more = others.length + health.more_findings;
  const label = more ? `See this and ${plural(more, "more finding")}` : "See how to fix it";
  return banner("bad", h("p", "", h("strong", "", phrase(worst.problem)), " ", link(label, [""])));
}

/**
 * All findings, worst first, and what doctor could not check.
 * @param {boolean} seesCluster Whether the user may describe the cluster.
 */
export function verdict(seesCluster) {
  if (health.status === "unknown") return [unknownBanner()];
  const banners = Object.entries(TONES).map(([severity, tone]) => {
    const own = health.findings.filter((finding) => finding.severity === severity);
    return own.length > 0 && banner(tone, own.map(findingLines));
  });
  const more = health.more_findings;
  return [
    ["healthy", "incomplete"].includes(health.status) && noProblemBanner(seesCluster),
    ...banners,
    more > 0 && h("p", "muted", `millrace doctor -o json has ${plural(more, "more finding")}.`),
    health.unchecked.length > 0 && uncheckedLines(),
  ];
}

/** @param {boolean} seesCluster */
function noProblemBanner(seesCluster) {
  /** @param {Tone} tone @param {string} title @param {string} text */
  const say = (tone, title, text) => banner(tone, h("strong", "", title), h("p", "", text));
  if (health.status === "healthy") {
    return say("good", "The cluster is healthy", "All checks of millrace doctor pass.");
  }
  if (!seesCluster && health.partitions) {
    const text =
      "Their replicas are in sync. You do not have permission to check the disks and the quorum.";
    return say("good", "Your topics are healthy", text);
  }
  return say("info", "No problem found", "Some checks could not run.");
}

function unknownBanner() {
  const reasons = health.unchecked.map(({ why }) => phrase(why)).join(" ");
  return banner("warn", h("p", "", h("strong", "", "The cluster's health is unknown. "), reasons));
}

/** @param {Api.Finding} finding */
function findingLines({ check, problem, effects, steps }) {
  const advice = steps.map(({ advice, commands }) =>
    h("li", "", phrase(advice), commands.length > 0 && h("pre", "", commands.join("\n"))),
  );
  return h(
    "div",
    "finding",
    h("p", "", h("strong", "", phrase(problem)), " ", h("code", "muted", check)),
    effects.map((effect) => h("p", "", phrase(effect))),
    steps.length > 0 && disclosure(`${check} ${steps[0]?.commands}`, "What to do", advice),
  );
}

function uncheckedLines() {
  const lines = health.unchecked.map(({ what, why }) =>
    h("li", "", phrase(`${what.join(", ")}: ${why}`)),
  );
  return disclosure("unchecked", "What was not checked", lines);
}

/**
 * A list that the user opens. It stays open when the page is refreshed.
 * @param {string} key
 * @param {string} title
 * @param {HTMLElement[]} items
 */
function disclosure(key, title, items) {
  const open = [...document.querySelectorAll("details[open]")].some(
    (details) => details.getAttribute("data-key") === key,
  );
  return h("details", { "data-key": key, open }, h("summary", "", title), h("ul", "", items));
}

/**
 * Doctor's words as a sentence.
 * @param {string} text
 */
function phrase(text) {
  return text.replace(/^[a-z](?=[a-z]*[ ,:])/, (first) => first.toUpperCase()).replace(/\.?$/, ".");
}

/** @param {string} why @returns {Api.Verdict} */
function unknown(why) {
  return {
    status: "unknown",
    findings: [],
    more_findings: 0,
    unchecked: [{ what: ["everything"], why }],
    brokers: [],
    quorum: "unknown",
    partitions: null,
    age_seconds: 0,
  };
}
