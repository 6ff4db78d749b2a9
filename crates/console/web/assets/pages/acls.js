// The ACLs: which principal may do what with which resource.

import { get, post } from "../api.js";
import { plural, words } from "../format.js";
import { refusal } from "../session.js";
import { openChange } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { unless } from "../ui/feedback.js";
import { check, field, fields, input, reveal, select } from "../ui/form.js";
import { badge, button, facts, heading, iconButton, muted, stack } from "../ui/parts.js";
import { pagedTable } from "../ui/table.js";

/**
 * @type {Record<string, string[]>} The operations of each type of resource, as in Kafka's AclEntry.
 */
const OPERATIONS = {
  TOPIC: [
    "READ",
    "WRITE",
    "DESCRIBE",
    "CREATE",
    "DELETE",
    "ALTER",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
  ],
  GROUP: ["READ", "DESCRIBE", "DELETE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"],
  CLUSTER: [
    "DESCRIBE",
    "CREATE",
    "ALTER",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
    "CLUSTER_ACTION",
    "IDEMPOTENT_WRITE",
  ],
  TRANSACTIONAL_ID: ["WRITE", "DESCRIBE", "TWO_PHASE_COMMIT"],
  DELEGATION_TOKEN: ["DESCRIBE"],
  USER: ["CREATE_TOKENS", "DESCRIBE_TOKENS"],
};

/** @type {import("../ui/table.js").Column<Api.Acl>[]} */
const COLUMNS = [
  { title: "Principal", style: "wrap", cell: ({ principal }) => h("strong", "", principal) },
  {
    title: "Permission",
    cell: ({ permission }) => badge(words(permission), permission === "ALLOW" ? "good" : "bad"),
  },
  { title: "Operation", cell: ({ operation }) => words(operation) },
  {
    title: "Resource",
    style: "wrap",
    cell: (acl) => [
      muted(`${words(acl.resource_type)} ${acl.pattern === "PREFIXED" ? "prefix " : ""}`),
      h("code", "", acl.name),
    ],
  },
  { title: "Host", cell: ({ host }) => (host === "*" ? muted("Any") : host) },
];

export async function aclsPage() {
  const refused = refusal(await get("cluster"), "ALTER");
  return stack(
    heading(
      {
        title: "ACLs",
        note: "A Deny rule overrides all Allow rules. Super users need no rule.",
      },
      unless(refused, button("Create ACL", createAcls, "primary")),
    ),
    await pagedTable({
      noun: "ACLs",
      load: (query, signal) => get("acls", query, signal),
      columns: [
        ...COLUMNS,
        {
          title: "Actions",
          style: "actions",
          cell: (acl) =>
            unless(
              refused,
              iconButton("trash", "Delete this ACL", () => deleteAcl(acl)),
            ),
        },
      ],
      empty: "An ACL gives a principal a permission on a topic, a group or the cluster.",
    }),
  );
}

/** One ACL for each operation that is ticked. */
function createAcls() {
  /** @param {string[]} names */
  const choose = (names) => select(names.map((name) => [name, words(name)]));
  const principal = input({
    required: true,
    pattern: ".+:.+",
    placeholder: "User:alice",
    title: "TYPE:NAME, such as User:alice",
  });
  const host = input({ required: true, value: "*" });
  const name = input({ required: true, placeholder: "* for all" });
  const [permission, type, pattern] = [
    choose(["ALLOW", "DENY"]),
    choose(Object.keys(OPERATIONS)),
    choose(["LITERAL", "PREFIXED"]),
  ];
  const boxes = h("div", "row");
  const content = [
    fields(field("Principal", principal), field("Permission", permission), field("Host", host)),
    fields(field("Resource", type), field("Name", name), field("Pattern", pattern)),
    h("fieldset", "", h("legend", "", "Operations"), boxes),
  ];
  const adapt = () => {
    for (const control of [name, pattern]) reveal(control, type.value !== "CLUSTER");
    fill(
      boxes,
      [...(OPERATIONS[type.value] ?? []), "ALL"].map((value) =>
        check(words(value), input({ type: "checkbox", value })),
      ),
    );
  };
  type.onchange = adapt;
  adapt();
  const apply = async () => {
    const ticked = [...boxes.querySelectorAll("input")].filter((box) => box.checked);
    if (!ticked.length) throw new Error("Choose at least one operation.");
    const resource = name.disabled
      ? { name: "kafka-cluster", pattern: "LITERAL" }
      : { name: name.value, pattern: pattern.value };
    const rule = {
      ...resource,
      resource_type: type.value,
      principal: principal.value.trim(),
      host: host.value.trim(),
      permission: permission.value,
    };
    for (const box of ticked) await post("acls/create", { ...rule, operation: box.value });
    return `Created ${plural(ticked.length, "ACL")}.`;
  };
  openChange({ title: "Create ACL", content, verb: "Create", apply });
}

/** @param {Api.Acl} acl */
function deleteAcl(acl) {
  openChange({
    title: "Delete ACL",
    content: [
      facts(COLUMNS.map(({ title, cell }) => [title, cell(acl, [acl])])),
      h("p", "", "The change applies immediately, also to connected clients."),
    ],
    verb: "Delete",
    destructive: true,
    apply: () => post("acls/delete", acl).then(() => "Deleted the ACL."),
  });
}
