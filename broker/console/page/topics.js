// Topic pages: the topic list, and a topic's queues, consumer groups and newest messages.
import { el, fill, section, count, number, time, whenLoaded, link, action, searchBox, afterTyping } from "./parts.js";
import { t } from "./words.js";
import { runQuery, isRestricted } from "./ask.js";
import { list, commandList } from "./lists.js";
import { searchResult } from "./results.js";
import { loadSettings, settingsView, createDialog, editDialog } from "./settings.js";
import { deleteDialog, purgeDialog } from "./removal.js";
import { sendDialog } from "./send.js";
import { rateChart } from "./rates.js";

const SUGGESTIONS_MAX = 20;
const REFRESH_MS = 5000;

/** Keeps a datalist filled with the topic names that match the text of its input. */
export function suggestTopics(input, options) {
  const suggest = async () => {
    const filter = input.value;
    const found = await runQuery("topic-summary", { filter, limit: SUGGESTIONS_MAX }).catch(() => ({ topics: [] }));
    if (filter === input.value) fill(options, found.topics.map((row) => el("option", { value: row.topic })));
  };
  input.addEventListener("input", afterTyping(suggest));
  input.addEventListener("focus", suggest, { once: true });
}

export function topics() {
  const filter = searchBox(t("Filter by name"), () => view.draw(0));
  const all = el("input", { type: "checkbox", change: () => view.draw(0) });
  const view = topicList(() => ({ filter: filter.value, system: all.checked }));
  const node = el("div", {}, el("h1", {}, t("Topics")), el("section", {},
    el("div", { class: "bar" }, filter, el("label", {}, all, " ", t("Include system topics")), el("span", { class: "fill" }), action(t("Refresh"), () => view.draw()),
      action(t("New topic"), () => createDialog("topic", t("New topic"), () => view.draw()), "main")), view.node));
  return { node, title: t("Topics") };
}

/** `selection` returns the options that narrow the list. */
export const topicList = (selection) => commandList("topics", [
  [t("Topic"), (row) => el("a", { href: link("topic", row.topic) }, row.topic), "name", "topic"],
  [t("Queues"), (row) => number(row.queueCount), "n", "queues"],
  [t("Messages retained"), (row) => number(row.messageCount), "n", "messages"],
  [t("In / s"), (row) => number(row.putTps, 1), "n", "rate"],
  [t("Newest message"), (row) => time(row.lastUpdateTimestamp), "time", "time"],
], async (page) => {
  const { topics: rows, topicCount: total } = await runQuery("topic-summary", { ...selection?.(), ...page });
  return { rows, total, notes: el("p", { class: "soft" }, count(total, "topic", "topics")) };
});

const retainedCount = (queues) => queues.reduce((all, queue) => all + queue.messageCount, 0);

export function topic(name) {
  const container = el("div");
  let chart;
  const load = () => fill(container, whenLoaded(loadSettings("topic", name).then((settings) => {
    chart = rateChart({ topic: name });
    return [
      el("div", { class: "bar" }, action(t("Send a message"), () => sendDialog(name, load), "main"), action(t("Edit"), () => editDialog("topic", name, load)),
        el("a", { href: link("messages", { topic: name }) }, t("Find messages")), el("a", { href: link("tail", name) }, t("Live tail")),
        el("span", { class: "fill" }), action(t("Refresh"), load), action(t("Purge"), () => purgeDialog(name, load)), action(t("Delete"), () => deleteDialog("topic", name, load))),
      el("div", { class: "sides" }, section(t("Messages per second"), chart.node), section(t("Settings"), settingsView("topic", settings))),
      !/^%(RETRY|DLQ)%/.test(name) && section(t("Subscribed groups"), whenLoaded(runQuery("statsAll", { topic: name }).then(groupTable))),
      section(t("Queues"), whenLoaded(runQuery("topicStatus", { topic: name }).then(queueTable))),
      section(t("Newest messages"), whenLoaded(runQuery("message-search", { topic: name, limit: 20 }).then(searchResult))),
    ];
  })));
  load();
  return { node: el("div", {}, el("h1", {}, name), container), refresh: () => chart?.refresh(), interval: REFRESH_MS, title: name };
}

function queueTable({ queues, putTps }) {
  return [el("p", { class: "soft" }, `${number(retainedCount(queues))} ${t("messages retained")}, ${number(putTps, 1)} ${t("in / s")}`), list("topic-queues", [
    [t("Broker"), (row) => row.brokerName, "name", (row) => row.brokerName],
    [t("Queue"), (row) => row.queueId, "n", (row) => row.queueId],
    [t("Min offset"), (row) => number(row.minOffset), "n", (row) => row.minOffset],
    [t("Max offset"), (row) => number(row.maxOffset), "n", (row) => row.maxOffset],
    [t("Newest message"), (row) => time(row.lastUpdateTimestamp), "time", (row) => row.lastUpdateTimestamp],
  ], { size: 16 }).show(queues)];
}

const groupTable = (found) => list("topic-groups", [
  [t("Group"), (row) => el("a", { href: link("group", row.consumerGroup) }, row.consumerGroup), "name", (row) => row.consumerGroup],
  [t("Lag"), (row) => (row.broadcasting ? el("span", { class: "soft" }, t("broadcasting")) : number(row.accumulation)), "n", (row) => (row.broadcasting ? null : row.accumulation)],
  [t("Out / s"), (row) => number(row.outTps, 1), "n", (row) => row.outTps],
  [t("Out in 24 h"), (row) => number(row.outMsg24Hour), "n", (row) => row.outMsg24Hour],
], { size: 16, column: 1, descending: true, whenEmpty: isRestricted() ? t("None of your groups subscribes to this topic.") : t("No subscribed groups.") })
  .show(found.filter((row) => row.consumerGroup));
