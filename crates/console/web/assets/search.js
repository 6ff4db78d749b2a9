// A search for messages. The broker reads for a bounded time in each call, and returns a cursor.

/** @import { Query } from "./route.js" */
import { get, pageSignal } from "./api.js";

/** Beyond this many, the messages that were found first are dropped. */
export const MAX_MESSAGES = 500;
const STEP_MESSAGES = 50;
/** After this many calls the user is asked, so that a forgotten tab does not read a whole topic. */
const STEP_CALLS = 30;
const FOLLOW_CALLS = 5;
const FOLLOW_MS = 2000;

/** Ends with the page that began it. */
export class Search {
  /** @type {Api.Message[]} */
  messages = [];
  /** @type {Set<string>} */
  warnings = new Set();
  /** @type {string | null} */
  cursor = null;
  /** @type {unknown} */
  error = null;
  /** @type {string[]} */
  columns = [];
  /** @type {string[]} */
  marks = [];
  dropped = 0;
  scanned = 0;
  remaining = "0";
  running = false;
  ended = false;
  #page = pageSignal();
  #step = new AbortController();
  #query;
  #changed;

  /** @param {Query} query @param {() => void} changed Is called when there is news to show. */
  constructor(query, changed) {
    this.#query = query;
    this.#changed = changed;
  }

  /** Finds the next messages. */
  async more() {
    if (this.running) return;
    this.running = true;
    this.#step = new AbortController();
    const signal = AbortSignal.any([this.#page, this.#step.signal]);
    try {
      let limit = STEP_MESSAGES;
      for (let calls = 0; calls < STEP_CALLS && limit > 0 && !this.ended; calls++) {
        this.#changed();
        const found = await get("messages", { ...this.#query, cursor: this.cursor, limit }, signal);
        this.#add(found);
        limit -= found.items.length;
      }
    } catch (error) {
      if (!signal.aborted) this.error = error;
    }
    this.running = false;
    if (!this.#page.aborted) this.#changed();
  }

  /** The cursor stays valid, so `more` goes on from there. */
  stop() {
    this.#step.abort();
  }

  /** Repeats the search from its start, except while the user reads a message. */
  async follow() {
    this.#changed();
    while (!this.#page.aborted) {
      if (!document.hidden && !document.querySelector("dialog")) await this.#repeat();
      await new Promise((resolve) => setTimeout(resolve, FOLLOW_MS));
    }
  }

  async #repeat() {
    try {
      const query = { ...this.#query, limit: STEP_MESSAGES };
      let found = await get("messages", query, this.#page);
      // With thousands of partitions, the first calls only find out where to begin.
      for (let calls = 1; calls < FOLLOW_CALLS && found.cursor && !found.items.length; calls++) {
        const next = await get("messages", { ...query, cursor: found.cursor }, this.#page);
        found = {
          ...next,
          scanned: found.scanned + next.scanned,
          warnings: [...found.warnings, ...next.warnings],
        };
      }
      this.messages = [];
      this.warnings.clear();
      this.scanned = 0;
      this.error = null;
      this.#add(found);
    } catch (error) {
      this.error = error;
    }
    if (!this.#page.aborted) this.#changed();
  }

  /** @param {Api.Found} found */
  #add({ items, cursor, scanned, remaining, warnings, columns, marks }) {
    this.columns = columns;
    this.marks = marks;
    this.messages.push(...items);
    this.dropped += this.messages.splice(0, this.messages.length - MAX_MESSAGES).length;
    for (const warning of warnings) this.warnings.add(warning);
    this.scanned += scanned;
    this.remaining = remaining;
    this.cursor = cursor;
    this.ended = !cursor;
  }
}
