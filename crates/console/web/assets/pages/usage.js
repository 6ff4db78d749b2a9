// Usage: the bytes that each topic and policy stores, and that each user has written and read.

/** @import { Column } from "../ui/table.js" */
import { get } from "../api.js";
import { bytes, time } from "../format.js";
import { href } from "../route.js";
import { fill, h } from "../ui/dom.js";
import { banner, heading, link, muted, noSuchPage, stack } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";

/**
 * @param {string} title
 * @param {Exclude<keyof Api.UsageRow, "name">} key
 * @returns {Column<Api.UsageRow>}
 */
function amount(title, key) {
  return { title, style: "number", cell: (row) => bytes(row[key] ?? null) };
}

const SIZES = [amount("Local, all replicas", "local_bytes"), amount("Tiered", "tiered_bytes")];

/** @type {{ of: string, label: string, empty: string, columns: Column<Api.UsageRow>[] }[]} */
const TABS = [
  {
    of: "topics",
    label: "Topics",
    empty: "No topic holds a record.",
    columns: [
      { title: "Topic", style: "wrap", cell: ({ name }) => link(name, ["topics", name]) },
      ...SIZES,
    ],
  },
  {
    of: "policies",
    label: "Policies",
    empty: "There is no policy. A policy with only a prefix adds up the topics of a team.",
    columns: [{ title: "Policy", style: "wrap", cell: ({ name }) => name }, ...SIZES],
  },
  {
    of: "users",
    label: "Users",
    empty: "No user has written or read since the brokers started.",
    columns: [
      { title: "User", style: "wrap", cell: ({ name }) => name },
      amount("Written", "written_bytes"),
      amount("Read", "read_bytes"),
    ],
  },
];

/** @param {string} [of] */
export async function usagePage(of = "topics") {
  const { columns, empty } = TABS.find((tab) => tab.of === of) ?? noSuchPage();
  const links = TABS.map((tab) =>
    h("a", { href: href(["usage", tab.of]), "aria-current": tab.of === of && "page" }, tab.label),
  );
  const remarks = h("div");
  const rows = await pagedTable({
    noun: of,
    async load(query, signal) {
      const page = await get("usage", { ...query, of }, signal);
      const start = time(page.latest_start_ms);
      fill(
        remarks,
        page.gaps.length > 0 &&
          banner("warn", `The figures are too low, because ${page.gaps.join("; ")}.`),
        of === "users" && muted(`Each broker counts from its start; the latest was at ${start}.`),
      );
      return page;
    },
    columns,
    empty,
  });
  return stack(
    heading({ title: "Usage", note: "The largest come first." }),
    h("nav", { class: "tabs", "aria-label": "Tabs" }, links),
    remarks,
    rows,
  );
}
