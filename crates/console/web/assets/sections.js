// The sections of the console. The side bar, the palette and the shortcuts come from this table.

/** @import { Icon } from "./ui/icons.js" */
import { aclsPage } from "./pages/acls.js";
import { brokerPage, brokersPage } from "./pages/brokers.js";
import { configurationPage } from "./pages/configs.js";
import { groupPage, groupsPage } from "./pages/groups.js";
import { mirrorPage, mirrorsPage } from "./pages/mirrors.js";
import { movesPage } from "./pages/moves.js";
import { overviewPage } from "./pages/overview.js";
import { policiesPage } from "./pages/policies.js";
import { quorumPage } from "./pages/quorum.js";
import { quotasPage } from "./pages/quotas.js";
import { schemasPage, subjectPage } from "./pages/schemas.js";
import { topicPage } from "./pages/topic.js";
import { topicsPage } from "./pages/topics.js";
import { transactionPage, transactionsPage } from "./pages/transactions.js";
import { usagePage } from "./pages/usage.js";
import { usersPage } from "./pages/users.js";

/**
 * @typedef {object} Section
 * @property {string} path
 * @property {string} title
 * @property {Icon} icon
 * @property {string} key Goes to the section after `g`.
 * @property {() => Promise<HTMLElement>} page
 * @property {(name: string) => Promise<HTMLElement>} [detail] The page at `#/path/name`.
 */

/** @type {Section[]} */
export const SECTIONS = [
  { path: "", title: "Overview", icon: "overview", key: "o", page: overviewPage },
  { path: "topics", title: "Topics", icon: "topic", key: "t", page: topicsPage, detail: topicPage },
  { path: "groups", title: "Groups", icon: "group", key: "g", page: groupsPage, detail: groupPage },
  {
    path: "schemas",
    title: "Schemas",
    icon: "schema",
    key: "s",
    page: schemasPage,
    detail: subjectPage,
  },
  {
    path: "transactions",
    title: "Transactions",
    icon: "transaction",
    key: "x",
    page: transactionsPage,
    detail: transactionPage,
  },
  {
    path: "brokers",
    title: "Brokers",
    icon: "broker",
    key: "b",
    page: brokersPage,
    detail: brokerPage,
  },
  { path: "moves", title: "Moves", icon: "move", key: "m", page: movesPage },
  {
    path: "mirrors",
    title: "Mirrors",
    icon: "mirror",
    key: "i",
    page: mirrorsPage,
    detail: mirrorPage,
  },
  { path: "quorum", title: "Quorum", icon: "quorum", key: "q", page: quorumPage },
  {
    path: "configuration",
    title: "Configuration",
    icon: "settings",
    key: "c",
    page: configurationPage,
  },
  { path: "policies", title: "Policies", icon: "lock", key: "p", page: policiesPage },
  { path: "usage", title: "Usage", icon: "bars", key: "e", page: usagePage, detail: usagePage },
  { path: "quotas", title: "Quotas", icon: "gauge", key: "l", page: quotasPage },
  { path: "acls", title: "ACLs", icon: "shield", key: "a", page: aclsPage },
  { path: "users", title: "Users", icon: "user", key: "u", page: usersPage },
];
