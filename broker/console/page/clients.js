// Connected producers and consumers.
import { el, section, count, link, searchBox, storedText } from "./parts.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";
import { commandList } from "./lists.js";

export function clients() {
  const filter = searchBox(t("Filter by ID, address, group or topic"), () => view.draw(0));
  const view = clientList(() => ({ filter: filter.value }));
  const bar = el("div", { class: "bar" }, filter, el("span", { class: "fill" }), el("button", { click: () => view.draw() }, t("Refresh")));
  return { node: el("div", {}, el("h1", {}, t("Clients")), section("", bar, view.node)), title: t("Clients") };
}

const SUBSCRIPTIONS_MAX = 5;

function subscriptionList({ subscriptions }) {
  const lines = Object.entries(subscriptions).filter(([topic]) => !topic.startsWith("%RETRY%"))
    .map(([topic, expression]) => el("div", {}, el("a", { href: link("topic", topic) }, topic), " ", el("code", {}, storedText(expression))));
  if (lines.length > SUBSCRIPTIONS_MAX) return el("details", {}, el("summary", {}, count(lines.length, "topic", "topics")), lines);
  return lines.length ? el("div", {}, lines) : "–";
}

/** `selection` returns the options that narrow the list. `more` has further columns. */
export const clientList = (selection, more = []) => commandList("clients", [
  [t("Client"), (row) => row.clientId, "name", "client"],
  [t("Role"), (row) => (row.kind === "producer" ? t("producer") : t("consumer")), "word", "kind"],
  [t("Group"), (row) => (row.kind === "producer" ? row.group : el("a", { href: link("group", row.group) }, row.group)), "", "group"],
  [t("Address"), (row) => row.address, "", "address"],
  [t("Language"), (row) => row.language, "word", "language"],
  [t("Version"), (row) => row.version, "word", "version"],
  [t("Subscriptions of the group"), subscriptionList],
  ...more,
], async (page) => {
  const { clients: rows, clientCount: total, producersOmitted } = await runQuery("cluster-clients", { ...selection(), ...page });
  const notes = [producersOmitted && t("Only the consumers of your groups are listed. Producers need the Get permission on the cluster."), total > 0 && count(total, "client", "clients")];
  return { rows, total, notes: notes.filter(Boolean).map((text) => el("p", { class: "soft" }, text)) };
}, { column: 2, whenEmpty: t("No client is connected.") });
