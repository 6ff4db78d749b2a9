// What stands between a mirror and its promotion, as its process found in the last inspection.

/** @import { figures, Tone } from "../ui/parts.js" */
import { plural, UNKNOWN } from "../format.js";
import { h } from "../ui/dom.js";
import { banner, link, stack, withCode } from "../ui/parts.js";
import { pagedTable, pageOf } from "../ui/table.js";
import { span } from "./mirror.js";

/** @type {[level: string, tone: Tone, title: string][]} */
const LEVELS = [
  ["obstacle", "bad", "Obstacles: promote refuses until you fix these"],
  ["pending", "info", "Pending: promote waits for these"],
  ["warning", "warn", "Warnings: promote continues despite these"],
];
const DRY_RUN =
  "`millrace mirror promote FILE --topic '.*' --dry-run` also checks permissions and compares the logs. Run it before you stop the producers.";

/** @param {Api.MirrorDetails} mirror @returns {Parameters<typeof figures>[0]} */
export function promotionFigure(mirror) {
  const { label, tone } = verdict(mirror);
  return ["Promotion", label, tone !== "info" && tone];
}

/** @param {Api.MirrorDetails} mirror */
export async function promotionTab(mirror) {
  const { tone, text } = verdict(mirror);
  const inspection = mirror.mirror_topics > 0 ? mirror.inspection : null;
  return stack(
    banner(tone, h("p", "", text), mirror.mirror_topics > 0 && h("p", "", withCode(DRY_RUN))),
    inspection && findings(inspection),
    inspection?.is_partial &&
      h("small", "", "These lists are shortened. The dry run prints them in full."),
    inspection && (await busyTopics(inspection)),
  );
}

/**
 * Only a current inspection can say that there is no obstacle.
 * @param {Api.MirrorDetails} mirror
 * @returns {{ label: string, tone: Tone, text: string }}
 */
function verdict({ notes_error, mirror_topics, processes, inspection }) {
  if (notes_error) {
    return {
      label: UNKNOWN,
      tone: "info",
      text: "The findings are stored in the mirror's state topic, which could not be read.",
    };
  }
  if (mirror_topics === 0) {
    return {
      label: UNKNOWN,
      tone: "info",
      text: "This mirror has no topic to promote, or none that you may see.",
    };
  }
  const why = processes ? "" : ", because no mirror process is running";
  if (!inspection) {
    const when = processes ? " A mirror process runs an inspection every three rounds." : "";
    return { label: "Not inspected", tone: "info", text: `There is no inspection${why}.${when}` };
  }
  const age = span(inspection.age_seconds);
  if (inspection.is_outdated) {
    const text = `The last inspection was ${age} ago, and is outdated${why}. Its findings may have changed.`;
    return { label: "Outdated", tone: "warn", text };
  }
  const found = `The inspection ${age} ago found`;
  const levels = inspection.findings.map(({ level }) => level);
  const obstacles = levels.filter((level) => level === "obstacle").length;
  if (obstacles) {
    const label = plural(obstacles, "obstacle");
    return { label, tone: "bad", text: `${found} ${label}.` };
  }
  if (levels.includes("pending")) {
    return {
      label: "Pending",
      tone: "info",
      text: `${found} no obstacle, but promote would have to wait.`,
    };
  }
  return { label: "No obstacle", tone: "good", text: `${found} no obstacle.` };
}

/** @param {Api.Inspection} inspection */
function findings(inspection) {
  return LEVELS.map(([level, tone, title]) => {
    const lines = inspection.findings
      .filter((finding) => finding.level === level)
      .map(({ problem, remedy }) =>
        h(
          "div",
          "finding",
          h("p", "", withCode(problem)),
          remedy && h("p", "", h("b", "", "Remedy: "), withCode(remedy)),
        ),
      );
    return lines.length > 0 && banner(tone, h("div", "finding", h("strong", "", title)), lines);
  });
}

/** @param {Api.Inspection} inspection */
async function busyTopics({ busy_topics, age_seconds, is_outdated }) {
  if (busy_topics.length === 0) {
    return (
      !is_outdated &&
      h("p", "muted", "The inspection found no topic that still receives records at the source.")
    );
  }
  const topics = await pagedTable({
    noun: "topics",
    load: (query) => pageOf(busy_topics, query, ({ topic }) => topic),
    columns: [
      { title: "Topic", cell: ({ topic }) => link(topic, ["topics", topic]) },
      {
        title: "Last record seen",
        cell: (topic) => `${span(topic.last_record_seconds + age_seconds)} ago`,
      },
    ],
    empty: "",
  });
  return stack(
    h("h2", "", "Topics that still receive records at the source"),
    h("p", "muted", "Their producers must stop before the promotion."),
    topics,
  );
}
