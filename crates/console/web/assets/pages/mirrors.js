// The mirrors, and one mirror with its topics and groups.

/** @import { Tone } from "../ui/parts.js" */
import { get } from "../api.js";
import { count, plural, time, UNKNOWN, words } from "../format.js";
import { h } from "../ui/dom.js";
import { badge, banner, figures, heading, link, row, stack, tabs, withCode } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";
import { NO_NAME } from "./groups.js";
import { span, STALE, STATE_TONES } from "./mirror.js";
import { promotionFigure, promotionTab } from "./promotion.js";

const STATES = /** @type {Api.MirrorState[]} */ (Object.keys(STATE_TONES));
/** @type {[string, string][]} */
const STATE_CHOICES = ["", ...STATES].map((state) => [state, words(state) || "Any state"]);
/** @type {Record<string, Tone>} */
const GROUP_TONES = {
  "runs-at-source": "info",
  copying: "info",
  ready: "good",
  "runs-in-both": "bad",
};

export async function mirrorsPage() {
  return stack(
    heading({ title: "Mirrors" }),
    await pagedTable({
      noun: "mirrors",
      load: (query, signal) => get("mirrors", query, signal),
      columns: [
        { title: "Mirror", cell: ({ name }) => link(name, ["mirrors", name]) },
        { title: "Source cluster", cell: ({ source }) => source ?? UNKNOWN },
        { title: "Processes", style: "number", cell: processesCell },
        {
          title: "Topics",
          cell: (mirror) =>
            mirror.processes === null ? count(mirror.topics) : row(stateCounts(mirror)),
        },
        { title: "Lag in records", style: "number", cell: (mirror) => count(mirror.lag_records) },
        { title: "Lag in time", style: "number", cell: (mirror) => span(mirror.lag_seconds) },
      ],
      empty:
        "A mirror copies topics and committed offsets from another cluster, for a move from Kafka or for a second site. Start one with `millrace mirror run FILE`. It appears here if you may see the settings of its topics.",
    }),
  );
}

/** @param {string} name */
export async function mirrorPage(name) {
  const mirror = await get("mirror", { mirror: name, limit: 1 });
  return stack(
    heading({
      title: name,
      parent: link("Mirrors", ["mirrors"]),
      badges: stateCounts(mirror),
      note: mirror.source && `Source cluster ${mirror.source}`,
    }),
    warnings(mirror),
    figures(
      ["Processes", count(mirror.processes), isUnattended(mirror) && "warn"],
      ["Topics", count(mirror.topics)],
      ["Lag in records", count(mirror.lag_records)],
      ["Lag in time", span(mirror.lag_seconds)],
      promotionFigure(mirror),
    ),
    await tabs({
      Topics: () => topicsTab(mirror),
      Groups: () => groupsTab(mirror),
      Promotion: () => promotionTab(mirror),
    }),
  );
}

/** @param {Api.MirrorRow} mirror */
function isUnattended({ processes, mirror_topics }) {
  return processes === 0 && mirror_topics > 0;
}

/** @param {Api.MirrorRow} mirror */
function processesCell(mirror) {
  return isUnattended(mirror) ? badge("None running", "warn") : count(mirror.processes);
}

/** @param {Api.MirrorRow} mirror */
function stateCounts({ states }) {
  return STATES.map((state) => {
    const topics = states[state];
    return topics !== undefined && badge(`${count(topics)} ${state}`, STATE_TONES[state]);
  });
}

/** @param {Api.MirrorDetails} mirror */
function warnings(mirror) {
  const { notes_error, problems } = mirror;
  /** @param {Tone} tone @param {string} title @param {string[]} lines */
  const say = (tone, title, lines) =>
    banner(
      tone,
      h("p", "", h("strong", "", title)),
      lines.map((line) => h("p", "", withCode(line))),
    );
  return [
    notes_error && say("info", "States, lags and groups are unknown", [notes_error]),
    isUnattended(mirror) &&
      say("warn", "No process of this mirror is running", [
        "New records and committed offsets do not arrive. Start a process with `millrace mirror run FILE`.",
      ]),
    problems.length > 0 && say("warn", "The mirror cannot copy everything", problems),
  ];
}

/** @param {Api.MirrorDetails} mirror */
async function topicsTab({ name, unchecked_topics }) {
  const topics = await pagedTable({
    noun: "topics",
    load: (query, signal) => get("mirror", { ...query, mirror: name }, signal),
    columns: [
      { title: "Topic", cell: ({ topic }) => link(topic, ["topics", topic]) },
      { title: "State", style: "wrap", cell: topicState },
      { title: "Lag in records", style: "number", cell: (topic) => count(topic.lag_records) },
      { title: "Lag in time", style: "number", cell: (topic) => span(topic.lag_seconds) },
      {
        title: "Last record at the source",
        cell: (topic) => time(topic.last_record).replace(/\.\d+$/, ""),
      },
    ],
    filters: [{ param: "state", label: "State", choices: STATE_CHOICES }],
    empty: "Topics appear here once the mirror has created them and you may see their settings.",
  });
  const unchecked = `You lack the DescribeConfigs permission on ${plural(unchecked_topics, "topic")} of this cluster. Such topics are not listed or counted here.`;
  return [topics, unchecked_topics > 0 && h("small", "", unchecked)];
}

/** @param {Api.MirrorTopic} topic */
function topicState({ state, reason, is_stale }) {
  return [
    state ? badge(words(state), STATE_TONES[state]) : UNKNOWN,
    reason && h("p", "muted", withCode(reason)),
    is_stale && h("p", "muted", STALE),
  ];
}

/** @param {Api.MirrorDetails} mirror */
async function groupsTab({ name, inspection }) {
  const groups = await pagedTable({
    noun: "groups",
    load: (query, signal) => get("mirror/groups", { ...query, mirror: name }, signal),
    columns: [
      { title: "Group", cell: ({ group }) => link(group.trim() || NO_NAME, ["groups", group]) },
      {
        title: "State",
        cell: ({ state }) => badge(words(state.replaceAll("-", " ")), GROUP_TONES[state]),
      },
      {
        title: "Offsets behind the source",
        style: "number",
        cell: (group) => count(group.lag_records),
      },
      {
        title: "Age of offsets",
        style: "number",
        cell: (group) => span(group.offsets_age_seconds),
      },
    ],
    empty:
      "Groups appear here once they have committed offsets in the mirror's topics at the source.",
  });
  const note =
    inspection && !inspection.is_outdated
      ? `States and lags are from the inspection ${span(inspection.age_seconds)} ago.`
      : "There is no current inspection, so the states at the source are unknown. `millrace mirror describe FILE` asks the source.";
  return [groups, h("small", "", withCode(note))];
}
