// The users that log in with SCRAM.

import { get, post } from "../api.js";
import { refusal, session } from "../session.js";
import { openChange, typeToConfirm } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import { check, field, input, select } from "../ui/form.js";
import { badge, banner, button, heading, iconButton, link, row, stack } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";

const MECHANISMS = ["SCRAM-SHA-512", "SCRAM-SHA-256"];

export async function usersPage() {
  const refused = refusal(await get("cluster"), "ALTER");
  /** @param {Api.User} user */
  const actions = (user) =>
    row(
      unless(
        refused,
        iconButton("edit", `Set the password of ${user.user}`, () => setPassword(user)),
      ),
      unless(
        refused,
        iconButton("trash", `Delete ${user.user}`, () => deleteUser(user)),
      ),
    );
  return stack(
    heading(
      {
        title: "Users",
        note: "Users with a SCRAM password. Other logins are not stored in the cluster.",
      },
      unless(refused, button("Create user", setPassword, "primary")),
    ),
    await pagedTable({
      noun: "users",
      load: (query, signal) => get("users", query, signal),
      columns: [
        {
          title: "User",
          style: "wrap",
          cell: ({ user }) => [
            h("strong", "", user),
            " ",
            user === session.user && badge("You", "info"),
          ],
        },
        {
          title: "Mechanisms",
          cell: ({ credentials }) =>
            row(
              credentials.map(({ mechanism, iterations }) =>
                badge(`${mechanism} · ${iterations} iterations`),
              ),
            ),
        },
        {
          title: "Permissions",
          cell: ({ user }) => link("Show ACLs", ["acls"], { q: `User:${user}` }),
        },
        { title: "Actions", style: "actions", cell: actions },
      ],
      empty: "Create a user, then give it permissions with ACLs.",
    }),
  );
}

/** @param {Api.User} [existing] */
function setPassword(existing) {
  const name = input({ required: true, value: existing?.user });
  const password = input({ required: true, type: "password", autocomplete: "new-password" });
  const shown = input({ type: "checkbox" });
  shown.onchange = () => (password.type = shown.checked ? "text" : "password");
  const usual =
    existing?.credentials[0]?.mechanism ??
    MECHANISMS.find((known) => session.mechanisms.includes(known));
  const mechanism = select(MECHANISMS, usual);
  openChange({
    title: existing ? `Set the password of ${existing.user}` : "Create user",
    content: [
      !existing && field("Name", name),
      field("Password", password),
      check("Show the password", shown),
      field("Mechanism", mechanism, "Each mechanism has a password of its own."),
    ],
    verb: existing ? "Save" : "Create",
    async apply() {
      const user = existing?.user ?? name.value.trim();
      if (!existing && (await exists(user)))
        throw new Error(`The user ${user} exists. Set its password in its row.`);
      await post("users/set", { user, mechanism: mechanism.value, password: password.value });
      return `Saved the user ${user}.`;
    },
  });
}

/**
 * Kafka's API replaces a password without a word.
 * @param {string} name
 */
async function exists(name) {
  return (await get("users", { q: name, limit: 500 })).items.some(({ user }) => user === name);
}

/** @param {Api.User} user */
function deleteUser({ user, credentials }) {
  const subject = user === session.user ? "This is your own login. You" : "The user";
  openChange({
    title: `Delete the user ${user}?`,
    content: [
      banner("bad", `${subject} will not be able to log in. ACLs and open connections stay.`),
      typeToConfirm(user),
    ],
    verb: "Delete",
    destructive: true,
    async apply() {
      for (const { mechanism } of credentials) await post("users/delete", { user, mechanism });
      return `Deleted the user ${user}.`;
    },
  });
}
