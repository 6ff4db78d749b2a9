// Tables. A paged table holds one page of rows, and keeps its filter, order and page in the URL.

/** @import { Query } from "../route.js" */
/** @import { Child } from "./dom.js" */
import { latestOnly, pageSignal } from "../api.js";
import { count } from "../format.js";
import { params, setParams } from "../route.js";
import { all, fill, h, refill } from "./dom.js";
import { check, input, select } from "./form.js";
import { failure, iconButton, row, state } from "./parts.js";

export const PAGE_ROWS = 50;
/** A filter is sent once the user has paused for this long. */
export const TYPING_PAUSE_MS = 120;

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row, rows: Row[]) => Child} cell
 * @property {"number" | "wrap" | "short" | "fill" | "actions"} [style]
 * @property {string} [sort] The broker's name for the order by this column.
 */

/**
 * A checkbox, or a list if it has choices.
 * @typedef {{ param: string, label: string, choices?: [string, string][] }} Filter
 */

/** @typedef {Query & { q?: string, skip: number, limit: number }} PageQuery */

/**
 * @template Row
 * @typedef {object} Paged
 * @property {string} noun What the rows are, in the plural.
 * @property {(query: PageQuery, signal: AbortSignal) => Api.Page<Row> | Promise<Api.Page<Row>>} load
 * @property {Column<Row>[]} columns
 * @property {string} empty What to say if there are no rows at all.
 * @property {boolean} [search] Whether there is a field for the parameter `q`. The default is true.
 * @property {Filter[]} [filters]
 */

/**
 * All rows at once. A click on a row follows the link in its first cell.
 * @template Row
 * @param {string} label
 * @param {Row[]} rows
 * @param {Column<Row>[]} columns
 * @param {(changes: Query) => void} [sort]
 */
export function table(label, rows, columns, sort) {
  const lines = rows.map((row) => {
    const cells = columns.map(({ title, style, cell }) =>
      h("td", { class: style, "data-title": title }, cell(row, rows)),
    );
    const line = h("tr", { tabindex: -1 }, cells);
    line.onclick = ({ target }) => {
      const handled = target instanceof Element && target.closest("a, button");
      if (!handled && !getSelection()?.toString()) all("td:first-child a", line)[0]?.click();
    };
    return line;
  });
  const head = h(
    "thead",
    "",
    h(
      "tr",
      "",
      columns.map((column) => header(column, sort)),
    ),
  );
  return h(
    "div",
    { class: "scroll", tabindex: 0 },
    h("table", { "aria-label": label }, head, h("tbody", "", lines)),
  );
}

/** @param {Column<never>} column @param {(changes: Query) => void} [change] */
function header({ title, style, sort }, change) {
  if (style === "actions") return h("th", "", h("span", "unseen", title));
  if (!sort || !change) return h("th", style, title);
  const { sort: current = "name", descending } = params();
  const button = h("button", "", title);
  button.onclick = () =>
    change({ sort, descending: sort === current ? !descending : style === "number" });
  const order = sort === current && (descending ? "descending" : "ascending");
  return h("th", { class: style, "aria-sort": order }, button);
}

/**
 * Resolves once the first page is there.
 * @template Row
 * @param {Paged<Row>} options
 */
export async function pagedTable({ noun, load, columns, empty, search = true, filters = [] }) {
  const body = h("div");
  const nextSignal = latestOnly();

  /** @param {AbortSignal} signal @returns {Promise<void>} */
  async function draw(signal) {
    const { q, sort, descending, page, ...others } = params();
    const chosen = Object.fromEntries(filters.map(({ param }) => [param, others[param]]));
    const number = /^[1-9]\d{0,6}$/.test(page ?? "") ? Number(page) : 1;
    const query = {
      ...chosen,
      q,
      sort,
      descending,
      skip: (number - 1) * PAGE_ROWS,
      limit: PAGE_ROWS,
    };
    const { total, items } = await load(query, signal);
    const last = Math.max(Math.ceil(total / PAGE_ROWS), 1);
    if (number > last) {
      setParams({ page: last });
      return draw(signal);
    }
    if (total) refill(body, table(noun, items, columns, change), pager(number, total, change));
    else if (q || Object.values(chosen).some(Boolean))
      fill(body, state("search", `No ${noun} match`, "Change or clear the filters."));
    else fill(body, state("empty", `No ${noun}`, empty));
  }

  /** @param {Query} changes */
  async function change(changes) {
    if (!body.isConnected) return;
    setParams({ page: null, ...changes });
    const signal = AbortSignal.any([nextSignal(), pageSignal()]);
    body.ariaBusy = "true";
    await draw(signal).catch((error) => signal.aborted || fill(body, failure(error)));
    if (!signal.aborted) body.ariaBusy = null;
    if (body.getBoundingClientRect().top < 0) body.parentElement?.scrollIntoView();
  }

  await draw(pageSignal());
  const controls = filters.map((filter) => filterControl(filter, change));
  return h(
    "div",
    "card",
    h("div", "row toolbar", search && searchControl(noun, change), controls),
    body,
  );
}

/**
 * One page of rows that are all at hand.
 * @template Row
 * @param {Row[]} rows
 * @param {PageQuery} query
 * @param {(row: Row) => string} text What `q` is looked for in.
 */
export function pageOf(rows, { q = "", skip, limit }, text) {
  const found = rows.filter((row) => text(row).toLowerCase().includes(q.toLowerCase()));
  return { total: found.length, items: found.slice(skip, skip + limit) };
}

/** @param {string} noun @param {(changes: Query) => void} change */
function searchControl(noun, change) {
  const label = `Filter ${noun}`;
  const control = input({
    type: "search",
    placeholder: label,
    "aria-label": label,
    value: params().q,
  });
  let timer = 0;
  control.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(() => change({ q: control.value }), TYPING_PAUSE_MS);
  };
  return control;
}

/** @param {Filter} filter @param {(changes: Query) => void} change */
function filterControl({ param, label, choices }, change) {
  if (choices) {
    const list = select(choices, params()[param]);
    list.ariaLabel = label;
    list.onchange = () => change({ [param]: list.value });
    return list;
  }
  const box = input({ type: "checkbox", checked: params()[param] === "true" });
  box.onchange = () => change({ [param]: box.checked });
  return check(label, box);
}

/**
 * @param {number} page From 1.
 * @param {number} total
 * @param {(changes: { page: number }) => void} change
 */
export function pager(page, total, change) {
  const last = Math.ceil(total / PAGE_ROWS);
  const range = `${count((page - 1) * PAGE_ROWS + 1)}–${count(Math.min(page * PAGE_ROWS, total))} of ${count(total)}`;
  /** @param {"first" | "previous" | "next" | "last"} name @param {number} target */
  const step = (name, target) => {
    const possible = target !== page && target >= 1 && target <= last;
    const button = iconButton(
      name,
      `Go to the ${name} page`,
      () => possible && change({ page: target }),
    );
    return Object.assign(button, { name, ariaDisabled: String(!possible) });
  };
  const number = input({ inputmode: "numeric", "aria-label": "Page", value: page });
  number.onkeydown = (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    change({ page: Math.min(Math.max(parseInt(number.value) || 1, 1), last) });
  };
  const steps = [
    step("first", 1),
    step("previous", page - 1),
    number,
    `of ${count(last)}`,
    step("next", page + 1),
    step("last", last),
  ];
  return h("div", "row pager", h("span", "grow", range), last > 1 && row(steps));
}
