// The login, with the credentials that the user's Kafka clients have.

import { post } from "../api.js";
import { prefer, preference } from "../preferences.js";
import { session } from "../session.js";
import { h } from "../ui/dom.js";
import { field, form, input, reveal, select } from "../ui/form.js";
import { banner, logo } from "../ui/parts.js";

/** @param {string} notice @param {() => Promise<void>} done */
export function loginPage(notice, done) {
  const mechanism = select(session.mechanisms, preference("mechanism"));
  const user = input({ required: true, autocomplete: "username" });
  const password = input({ required: true, type: "password", autocomplete: "current-password" });
  const token = input({ required: true, type: "password" });
  const content = [
    h("div", "brand", logo(), "Millrace"),
    h(
      "div",
      "",
      h("h1", "", "Log in"),
      h(
        "p",
        "muted",
        "Use your Kafka login. You have the same permissions here as with any client.",
      ),
    ),
    notice && banner("info", notice),
    field("User", user),
    field("Password", password),
    field("Token", token),
    session.mechanisms.length > 1 && field("Mechanism", mechanism),
  ];
  const adapt = () => {
    reveal(token, mechanism.value === "OAUTHBEARER");
    reveal(user, token.disabled);
    reveal(password, token.disabled);
  };
  mechanism.onchange = adapt;
  adapt();
  const submit = async () => {
    const secret = token.disabled
      ? { user: user.value, password: password.value }
      : { token: token.value.trim() };
    await post("login", { mechanism: mechanism.value, ...secret });
    prefer("mechanism", mechanism.value);
    await done();
  };
  return h(
    "main",
    "login",
    h("div", "card", form(content, h("button", "primary", "Log in"), submit)),
  );
}
