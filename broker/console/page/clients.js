// Connected producers and consumers.
import { el, fill, section, table, paged, count, link, errorNote, searchBox } from "./parts.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";

export function clients() {
  const container = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  let latest = 0;
  const load = async () => {
    const own = ++latest;
    const node = await runQuery("cluster-clients", { filter: filter.value }).then(clientList, errorNote);
    if (own === latest) fill(container, node);
  };
  const filter = searchBox(t("Filter by ID, address, group or topic"), load);
  load();
  const bar = el("div", { class: "bar" }, filter, el("span", { class: "fill" }), el("button", { click: load }, t("Refresh")));
  return { node: el("div", {}, el("h1", {}, t("Clients")), section("", bar, container)), title: t("Clients") };
}

const SUBSCRIPTIONS_MAX = 5;

function subscriptionList({ subscriptions }) {
  const lines = Object.entries(subscriptions).filter(([topic]) => !topic.startsWith("%RETRY%"))
    .map(([topic, expression]) => el("div", {}, el("a", { href: link("topic", topic) }, topic), " ", el("code", {}, expression)));
  if (lines.length > SUBSCRIPTIONS_MAX) return el("details", {}, el("summary", {}, count(lines.length, "topic", "topics")), lines);
  return lines.length ? el("div", {}, lines) : "–";
}

export function clientList({ clients, clientCount, unreachableMasters }) {
  const omitted = clientCount > clients.length && `. ${t("Only the first are listed; filter on the Clients page to find others.")}`;
  return [
    unreachableMasters.length > 0 && el("p", { class: "warn" }, `${t("The clients of these unreachable masters are not included:")} ${unreachableMasters.join(", ")}`),
    clientCount > 0 && el("p", { class: "soft" }, count(clientCount, "client", "clients"), omitted),
    paged(clients, (rows) => table([
      [t("Client"), (row) => row.clientId, "name"],
      [t("Role"), (row) => (row.kind === "producer" ? t("producer") : t("consumer")), "time"],
      [t("Group"), (row) => (row.kind === "producer" ? row.group : el("a", { href: link("group", row.group) }, row.group))],
      [t("Address"), (row) => row.address],
      [t("Language"), (row) => row.language, "time"],
      [t("Version"), (row) => row.version, "time"],
      [t("Subscriptions"), subscriptionList],
    ], rows, t("No client is connected."))),
  ];
}
