// The user who is logged in, and which changes are open to that user. The broker enforces them.

import { get } from "./api.js";

/** @type {Api.Session} */
export const session = {
  logged_in: false,
  user: null,
  mechanisms: [],
  allow_changes: false,
  schema_registry: false,
};

export const READ_ONLY =
  "This console is read-only. To change that, set millrace.console.allow.changes=true.";

export async function loadSession() {
  Object.assign(session, await get("session"));
}

/**
 * Why a change would be refused, or "" if no reason is known.
 * @param {Api.Rights} [resource]
 * @param {string} [operation]
 */
export function refusal(resource, operation = "") {
  if (!session.allow_changes) return READ_ONLY;
  if (!resource || may(resource, operation)) return "";
  return `You lack the ${operation} permission here. Ask an administrator for an ACL.`;
}

/**
 * Pages check this before they read an extra, so that a mere look puts no denial in the audit log.
 * @param {Api.Rights} resource
 * @param {string} operation
 */
export function may({ operations }, operation) {
  return operations?.includes(operation) ?? true;
}
