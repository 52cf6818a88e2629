// Consumer group pages: lag per queue, offset reset and settings.
import { el, fill, section, count, number, time, whenLoaded, link, action, searchBox } from "./parts.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";
import { loadSettings, settingsView, createDialog, editDialog } from "./settings.js";
import { deleteDialog } from "./removal.js";
import { diagnosis } from "./diagnosis.js";
import { commandList } from "./lists.js";
import { resetDialog } from "./reset.js";
import { deadLetterCounts } from "./dead.js";
import { clientList } from "./clients.js";
import { suspension } from "./suspension.js";
import { laneSection } from "./lanes.js";

const REFRESH_MS = 5000;

export function groups() {
  const filter = searchBox(t("Filter by name"), () => view.draw(0));
  const view = groupList(() => ({ filter: filter.value }));
  const create = action(t("New group"), () => createDialog("group", t("New group"), (_result, { group }) => { location.hash = link("group", group.trim()); }), "main");
  const bar = el("div", { class: "bar" }, filter, el("span", { class: "fill" }), action(t("Refresh"), () => view.draw()), create);
  return { node: el("div", {}, el("h1", {}, t("Consumer groups")), section("", bar, view.node)), title: t("Consumer groups") };
}

/** `selection` returns the options that narrow the list. */
export const groupList = (selection) => commandList("groups", [
  [t("Group"), (row) => el("a", { href: link("group", row.consumerGroup) }, row.consumerGroup), "name", "group"],
  [t("Lag"), (row) => (row.broadcasting ? el("span", { class: "soft" }, t("broadcasting")) : number(row.diffTotal)), "n", "lag"],
  [t("In flight"), (row) => number(row.inflightTotal), "n", "inflight"],
  [t("Topics"), (row) => number(row.topicCount), "n", "topics"],
  [t("Consumed up to"), (row) => time(row.lastTimestamp), "time", "time"],
  [t("Dead letters"), (row) => (row.hasDeadLetterTopic ? el("a", { href: link("dead", row.consumerGroup) }, number(row.deadLetterCount)) : 0), "n", "dead"],
], async (page) => {
  const { groups: rows, groupCount: total } = await runQuery("group-summary", { ...selection?.(), ...page });
  return { rows, total, notes: el("p", { class: "soft" }, count(total, "group", "groups")) };
}, { column: 1, descending: true });

export function group(name) {
  const container = el("div"), deadCount = el("span");
  let lag;
  const refresh = async () => {
    if (!lag) return;
    deadLetterCounts(name).then((found) => fill(deadCount, `: ${number(found.count)}`), () => fill(deadCount, ": ?"));
    await lag.refresh();
  };
  const reset = () => resetDialog(name, { topics: lag.topics() }, refresh);
  const load = () => fill(container, whenLoaded(loadSettings("group", name).then((settings) => {
    lag = diagnosis(name, [...new Set(settings.map(({ clusterName }) => clusterName))], (queue) => resetDialog(name, { queue }, refresh));
    refresh();
    const suspended = suspension(name, settings, load);
    return [
      el("div", { class: "bar" }, action(t("Reset offsets"), reset), action(t("Edit"), () => editDialog("group", name, load)), suspended.buttons,
        el("a", { href: link("dead", name) }, t("Dead letters"), deadCount), el("span", { class: "fill" }), action(t("Delete"), () => deleteDialog("group", name, load))),
      lag.node,
      section(t("Consumers"), clientList(() => ({ group: name }), [suspended.column]).node, suspended.node),
      laneSection(name, () => lag.topics(), load),
      section(t("Settings"), settingsView("group", settings)),
    ];
  })));
  load();
  const node = el("div", {}, el("h1", {}, name), container);
  return { node, refresh, interval: REFRESH_MS, title: name };
}
