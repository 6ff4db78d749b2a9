// Requests to the broker. `../api.d.ts` has their types.

/** @import { Query } from "./route.js" */
import { queryString } from "./route.js";

/** How long a page waits for data that it can do without. */
const OPTIONAL_TIMEOUT_MS = 4000;
/** A broker that runs answers within 30 seconds. */
const TIMEOUT_MS = 35_000;

/** A request failed. The message is a sentence for the user. */
export class ApiError extends Error {
  /** @param {string} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/**
 * The broker's code for an error, such as `denied`.
 * @param {unknown} error
 */
export function codeOf(error) {
  return error instanceof ApiError ? error.code : "";
}

let page = new AbortController();

/** Aborts the reads of the previous page, so that a late answer changes nothing. */
export function beginPage() {
  page.abort();
  page = new AbortController();
  return page.signal;
}

/** Is aborted when the next page begins. */
export function pageSignal() {
  return page.signal;
}

/** Returns a function whose every call aborts the signal of the call before. */
export function latestOnly() {
  let latest = new AbortController();
  return () => {
    latest.abort();
    latest = new AbortController();
    return latest.signal;
  };
}

/**
 * @template {keyof Api.Reads} Name
 * @param {Name} name
 * @param {Query} query
 * @returns {Promise<Api.Reads[Name]>}
 */
export function get(name, query = {}, signal = page.signal) {
  return request(name + queryString(query), { signal });
}

/**
 * Like `get`, for a part of a page: an error is returned, and a silent broker delays only briefly.
 * @template {keyof Api.Reads} Name
 * @param {Name} name
 * @param {Query} query
 * @returns {Promise<Api.Reads[Name] | ApiError>}
 */
export async function tryGet(name, query = {}, signal = page.signal) {
  try {
    return await get(
      name,
      query,
      AbortSignal.any([signal, AbortSignal.timeout(OPTIONAL_TIMEOUT_MS)]),
    );
  } catch (error) {
    signal.throwIfAborted();
    return error instanceof ApiError ? error : new ApiError("timeout", "The request timed out.");
  }
}

/**
 * @template {keyof Api.Changes} Name
 * @param {Name} name
 * @param {Api.Changes[Name]} body
 * @returns {Promise<Name extends `messages/${string}` ? Api.Position : Name extends Api.PartialChange ? Api.Outcome : Name extends keyof Api.Answers ? Api.Answers[Name] : unknown>}
 */
export function post(name, body) {
  return request(name, { method: "POST", body: JSON.stringify(body) });
}

/** @param {string} target @param {RequestInit} options */
async function request(target, options) {
  // A page of another site cannot send the first header.
  const headers = { "X-Millrace-Console": "1", "Content-Type": "application/json" };
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, timeout]) : timeout;
  const response = await fetch(`api/${target}`, { ...options, headers, signal }).catch(() => null);
  const answer = await response?.json().catch(() => null);
  options.signal?.throwIfAborted();
  if (!response) {
    throw new ApiError(
      "unavailable",
      "The broker does not answer. Check the broker and the network.",
    );
  }
  if (response.ok && answer) return answer;
  if (response.status === 401 && target !== "login") dispatchEvent(new Event("session-end"));
  const message =
    answer?.message ?? `The response (HTTP ${response.status}) did not come from the console.`;
  throw new ApiError(answer?.error ?? "unavailable", message);
}
