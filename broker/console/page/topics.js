// Topic pages: the topic list, and a topic's queues, consumer groups and newest messages.
import { el, fill, section, field, table, paged, count, number, time, whenLoaded, openDialog, link, errorNote, action } from "./parts.js";
import { t } from "./words.js";
import { runQuery, runLinesQuery, change, clusters } from "./ask.js";
import { messageTable } from "./messages.js";
import { loadSettings, settingsView, createDialog, editDialog, clusterField } from "./settings.js";
import { rateChart } from "./rates.js";

const SYSTEM = /^(%RETRY%|%DLQ%|rmq_sys_|RMQ_SYS_|SCHEDULE_TOPIC_XXXX$|TBW102$|BenchmarkTest$|SELF_TEST_TOPIC$|OFFSET_MOVED_EVENT$|TRANS_CHECK_MAX_TIME_TOPIC$|.*_REPLY_TOPIC$)/;

export const isOrdinary = (topic) => !SYSTEM.test(topic);

const SUGGESTIONS_MAX = 200;
const REFRESH_MS = 5000;

/** Keeps a datalist filled with the topic names that match the text of its input. */
export async function suggestTopics(list) {
  const names = (await runQuery("topicList").catch(() => [])).filter(isOrdinary);
  const input = document.querySelector(`input[list="${list.id}"]`);
  const suggest = () => {
    const typed = input?.value.trim().toLowerCase() ?? "";
    const matching = names.filter((name) => name.toLowerCase().includes(typed));
    fill(list, matching.slice(0, SUGGESTIONS_MAX).map((name) => el("option", { value: name })));
  };
  input?.addEventListener("input", suggest);
  suggest();
}

export function topics() {
  const filter = el("input", { type: "search", placeholder: t("Filter by name"), "aria-label": t("Filter by name"), input: () => draw() });
  const all = el("input", { type: "checkbox", change: () => draw() });
  const container = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  let names = [], own = new Set();
  const draw = () => {
    const wanted = filter.value.trim().toLowerCase();
    const shown = names.filter((name) => (all.checked || (isOrdinary(name) && !own.has(name))) && name.toLowerCase().includes(wanted));
    fill(container, el("p", { class: "soft" }, count(shown.length, "topic", "topics")), paged(shown, (rows) => topicTable(rows)));
  };
  const load = async () => {
    try {
      // Each cluster and each broker has a system topic with its name.
      const [list, known] = await Promise.all([runQuery("topicList"), runQuery("clusterList").catch(() => [])]);
      own = new Set(known.flatMap((broker) => [broker.clusterName, broker.brokerName]));
      names = list;
      draw();
    } catch (error) {
      fill(container, errorNote(error));
    }
  };
  load();
  const node = el("div", {}, el("h1", {}, t("Topics")), el("section", {},
    el("div", { class: "bar" }, filter, el("label", {}, all, " ", t("Include system topics")), el("span", { class: "fill" }),
      action(t("New topic"), () => createDialog("topic", t("New topic"), load), "main")), container));
  return { node, title: t("Topics") };
}

function topicTable(names) {
  // There may be thousands of topics, so fetch the status only for the visible rows, a few at a time.
  const rows = names.map((name) => ({ name, queues: el("span", {}, "…"), messages: el("span", {}, "…"), rate: el("span", {}, "…"), last: el("span", {}, "…") }));
  const waiting = [...rows];
  const work = async () => {
    for (let row = waiting.shift(); row; row = waiting.shift()) {
      const found = await runQuery("topicStatus", { topic: row.name }).catch(() => undefined);
      const queues = found?.queues || [];
      fill(row.queues, found ? number(queues.length) : "–");
      fill(row.messages, found ? number(retainedCount(queues)) : "–");
      fill(row.rate, found ? number(found.putTps, 1) : "–");
      fill(row.last, time(Math.max(0, ...queues.map((queue) => queue.lastUpdateTimestamp))));
      // Stop if the user has moved to another page of the list.
      if (!row.queues.isConnected) return;
    }
  };
  for (let worker = 0; worker < 4; worker += 1) work();
  return table([
    [t("Topic"), (row) => el("a", { href: link("topic", row.name) }, row.name), "name"],
    [t("Queues"), (row) => row.queues, "n"],
    [t("Messages retained"), (row) => row.messages, "n"],
    [t("In / s"), (row) => row.rate, "n"],
    [t("Newest message"), (row) => row.last, "time"],
  ], rows);
}

const retainedCount = (queues) => queues.reduce((all, queue) => all + queue.maxOffset - queue.minOffset, 0);

export function topic(name) {
  const container = el("div");
  let chart;
  const load = () => fill(container, whenLoaded(loadSettings("topic", name).then((settings) => {
    chart = rateChart({ topic: name });
    return [
      el("div", { class: "bar" }, action(t("Send a message"), send, "main"), action(t("Edit"), () => editDialog("topic", name, load)),
        el("a", { href: link("messages", { topic: name }) }, t("Find messages")), el("a", { href: link("tail", name) }, t("Live tail")),
        el("span", { class: "fill" }), action(t("Refresh"), load), action(t("Delete"), remove)),
      el("div", { class: "sides" }, section(t("Messages per second"), chart.node), section(t("Settings"), settingsView("topic", settings))),
      el("div", { class: "sides" },
        section(t("Queues"), whenLoaded(runQuery("topicStatus", { topic: name }).then(queueTable))),
        section(t("Subscribed groups"), whenLoaded(runQuery("statsAll", { topic: name }).then(groupTable)))),
      section(t("Newest messages"), whenLoaded(runLinesQuery("printMsg", { topic: name, newest: 20 }).then((found) => messageTable(found)))),
    ];
  })));
  load();
  const send = () => openDialog({
    title: t("Send a message"),
    text: `${t("Topic")}: ${name}`,
    fields: [field(t("Body"), el("textarea", { name: "body", required: true })), field(t("Key"), el("input", { name: "key" })), field(t("Tag"), el("input", { name: "tags" }))],
    act: (values) => change("sendMessage", { topic: name, ...values }),
    done: load,
  });
  const remove = async () => {
    const known = await clusters();
    openDialog({
      title: t("Delete topic"),
      text: t("The topic and all its messages will be deleted on every broker of the cluster. This cannot be undone."),
      fields: [clusterField(known)],
      confirmation: name,
      danger: true,
      act: (values) => change("deleteTopic", { topic: name, ...values }),
      done: () => { location.hash = "#/topics"; },
    });
  };
  return { node: el("div", {}, el("h1", {}, name), container), refresh: () => chart?.refresh(), interval: REFRESH_MS, title: name };
}

function queueTable({ queues, putTps }) {
  return [el("p", { class: "soft" }, `${number(retainedCount(queues))} ${t("messages retained")}, ${number(putTps, 1)} ${t("in / s")}`), paged(queues, (rows) => table([
    [t("Broker"), (row) => row.brokerName, "name"],
    [t("Queue"), (row) => row.queueId, "n"],
    [t("Min offset"), (row) => number(row.minOffset), "n"],
    [t("Max offset"), (row) => number(row.maxOffset), "n"],
    [t("Newest message"), (row) => time(row.lastUpdateTimestamp), "time"],
  ], rows), 16)];
}

function groupTable(found) {
  const byLag = found.filter((row) => row.consumerGroup).sort((one, other) => other.accumulation - one.accumulation);
  return paged(byLag, (rows) => table([
    [t("Group"), (row) => el("a", { href: link("group", row.consumerGroup) }, row.consumerGroup), "name"],
    [t("Lag"), (row) => number(row.accumulation), "n"],
    [t("Out / s"), (row) => number(row.outTps, 1), "n"],
    [t("Out in 24 h"), (row) => number(row.outMsg24Hour), "n"],
  ], rows, t("No subscribed groups.")), 16);
}
