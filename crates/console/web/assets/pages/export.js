// The dialog that repeats a search, and saves its messages in a file.

/** @import { FileFormat } from "../export.js" */
/** @import { Query } from "../route.js" */
import { get, pageSignal } from "../api.js";
import { FILE_FORMATS, isCut } from "../export.js";
import { bytes, count, plural } from "../format.js";
import { openDialog } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { saveFile, toast } from "../ui/feedback.js";
import { field, fields, form, input, select } from "../ui/form.js";
import { banner, button, sentence } from "../ui/parts.js";

const USUAL_MESSAGES = 10_000;
const MAX_MESSAGES = 1_000_000;
/** The browser holds the file until it is saved. */
const MAX_BYTES = 256 << 20;
const MAX_WARNINGS = 10;
const CALL_MESSAGES = 500;

/** @param {string} topic @param {Query} query */
export function openExport(topic, query) {
  const format = select(Object.entries(FILE_FORMATS).map(([ending, { label }]) => [ending, label]));
  const most = input({
    type: "number",
    required: true,
    min: 1,
    max: MAX_MESSAGES,
    value: USUAL_MESSAGES,
  });
  const status = h("div", { role: "status" });
  const closed = new AbortController();
  const stop = Object.assign(h("button", { type: "button" }, "Stop and save"), { hidden: true });
  const submit = async () => {
    const ending = format.value === "csv" ? "csv" : "jsonl";
    const stopped = new AbortController();
    const left = AbortSignal.any([pageSignal(), closed.signal]);
    const file = new ExportFile(FILE_FORMATS[ending]);
    Object.assign(stop, { hidden: false, onclick: () => stopped.abort() });
    try {
      await file.collect(query, most.valueAsNumber, AbortSignal.any([left, stopped.signal]), () =>
        fill(status, `${plural(file.messages, "message")} · ${count(file.scanned)} searched`),
      );
    } finally {
      stop.hidden = true;
    }
    if (left.aborted) return;
    saveFile(`${topic}.${ending}`, new Blob(file.parts, { type: FILE_FORMATS[ending].type }));
    const saved = `Saved ${plural(file.messages, "message")}.`;
    const gaps = file.gaps().map((gap) => h("p", "", gap));
    if (gaps.length) return fill(status, banner("warn", h("p", "", saved), gaps));
    toast(saved);
    dialog.close();
  };
  const content = [
    h(
      "p",
      "muted",
      "Saves the results of this search from the beginning, with the selected formats and columns.",
    ),
    fields(field("File format", format), field("Messages at most", most)),
    status,
  ];
  const close = button("Cancel", () => dialog.close());
  const buttons = h("div", "row buttons", close, stop, h("button", "primary", "Export"));
  const dialog = openDialog(`Export from ${topic}`, form(content, buttons, submit));
  dialog.onclose = () => closed.abort();
}

class ExportFile {
  /** @type {Blob[]} */
  parts = [];
  messages = 0;
  scanned = 0;
  #bytes = 0;
  #cut = 0;
  /** @type {Set<string>} */
  #warnings = new Set();
  /** Why the file ends before the search does. */
  #earlyEnd = "";
  #format;

  /** @param {FileFormat} format */
  constructor(format) {
    this.#format = format;
  }

  /**
   * Searches to the end, a limit, the signal or an error. Throws only if nothing was found before.
   * @param {Query} query
   * @param {number} most
   * @param {AbortSignal} signal
   * @param {() => void} changed
   */
  async collect(query, most, signal, changed) {
    /** @type {string | null} */
    let cursor = null;
    try {
      do {
        changed();
        const limit = Math.min(most - this.messages, CALL_MESSAGES);
        /** @type {Api.Found} */
        const found = await get("messages", { ...query, full: true, limit, cursor }, signal);
        this.#add(found);
        cursor = found.cursor;
      } while (cursor && this.messages < most && this.#bytes < MAX_BYTES);
      const limit = this.messages < most ? bytes(MAX_BYTES) : plural(most, "message");
      if (cursor) this.#earlyEnd = `The file has reached ${limit}. More messages may match.`;
    } catch (error) {
      if (!signal.aborted && !this.messages) throw error;
      const cause = signal.aborted ? "You have stopped the search." : sentence(error);
      this.#earlyEnd = `${cause} More messages may match.`;
    }
  }

  /** Sentences about what the file lacks. */
  gaps() {
    const cut =
      this.#cut > 0 && `For ${plural(this.#cut, "message")}, the file has only the first MiB.`;
    return [this.#earlyEnd, cut, ...this.#warnings].filter(Boolean);
  }

  /** @param {Api.Found} found */
  #add({ items, columns, scanned, warnings }) {
    const head = this.parts.length ? "" : this.#format.head(columns);
    const part = new Blob([head, ...items.map((message) => this.#format.line(message, columns))]);
    this.parts.push(part);
    this.#bytes += part.size;
    this.messages += items.length;
    this.scanned += scanned;
    this.#cut += items.filter(isCut).length;
    for (const warning of warnings) {
      if (this.#warnings.size < MAX_WARNINGS) this.#warnings.add(warning);
    }
  }
}
