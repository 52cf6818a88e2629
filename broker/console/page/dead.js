// Dead letter pages: the groups that have any, export and redelivery.
import { el, fill, section, number, time, whenLoaded, link, loadingNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";
import { list } from "./lists.js";
import { rowTable, searchPages, exportButton, isMissingTopic } from "./results.js";
import { redeliverAll, redeliverSelected } from "./redelivery.js";

const DEAD = "%DLQ%";
const REFRESH_MS = 5000;

/** Resolves to the `count` of a group's dead letters, the number that is `pending` redelivery, the same for its `clusters`, and the `redelivered` offsets. */
export async function deadLetterCounts(group) {
  const { groups, clusters, redelivered } = await runQuery("group-dlq", { group });
  return { ...groups[0], clusters, redelivered };
}

/** Lists the dead letters of a group or, if no group is given, the groups that have any. */
export const dead = (name) => (typeof name === "string" ? ofGroup(name) : allGroups());

function allGroups() {
  const view = list("dead", [
    [t("Group"), (row) => el("a", { href: link("dead", row.consumerGroup) }, row.consumerGroup), "name", (row) => row.consumerGroup],
    [t("Dead letters"), (row) => number(row.count), "n", (row) => row.count],
    [t("Left to redeliver"), (row) => number(row.pending), "n", (row) => row.pending],
    [t("Newest message"), (row) => time(row.lastTimestamp), "time", (row) => row.lastTimestamp],
  ], { column: 2, descending: true, whenEmpty: t("No group has dead letters.") });
  const text = t("Messages that a group failed to consume after all retries are kept here for inspection.");
  const content = whenLoaded(runQuery("group-dlq").then(({ groups }) => view.show(groups)));
  return { node: el("div", {}, el("h1", {}, t("Dead letters")), section("", el("p", { class: "soft" }, text), content)), title: t("Dead letters") };
}

function ofGroup(name) {
  const stored = letters(name, () => all.refresh());
  const all = redeliverAll(name, () => deadLetterCounts(name), stored.show);
  const node = el("div", {}, el("h1", {}, t("Dead letters"), " ", el("a", { href: link("group", name) }, name)), section("", all.node), stored.node);
  return { node, refresh: all.refresh, interval: REFRESH_MS, leave: all.stop, title: name };
}

/** A dash if the queue of the row could not be read. */
function stateText(row, redelivered = []) {
  const queue = redelivered.find(({ brokerName, queueId }) => brokerName === row.brokerName && queueId === row.queueId);
  if (!queue) return "–";
  return queue.offsets.some(([start, end]) => start <= row.queueOffset && row.queueOffset < end) ? t("was redelivered") : t("awaits redelivery");
}

/** The messages, and the actions on those that are selected. `show` takes new counts, and `reload` requests them. */
function letters(name, reload) {
  const topic = DEAD + name, chosen = new Set();
  const counter = el("span", { class: "soft" }), status = el("div", { role: "status" });
  // The checkboxes of the current page, by offset message ID. The selection outlives pages.
  const boxes = new Map(), states = new Map();
  let counts;
  const update = () => {
    for (const [id, box] of boxes) box.checked = chosen.has(id);
    for (const button of needSelection) button.disabled = chosen.size === 0;
    fill(counter, `${t("Selected:")} ${number(chosen.size)}`);
  };
  const select = (ids, isChosen) => {
    for (const id of ids) if (isChosen) chosen.add(id); else chosen.delete(id);
    update();
  };
  const selectBox = ({ offsetMessageId: id }) => {
    boxes.set(id, el("input", { type: "checkbox", "aria-label": `${t("Select")} ${id}`, checked: chosen.has(id), change: (event) => select([id], event.target.checked) }));
    return boxes.get(id);
  };
  const none = t("This group has no dead letters.");
  const render = (rows) => {
    boxes.clear();
    states.clear();
    const state = (row) => states.set(row, el("span", {}, stateText(row, counts?.redelivered))).get(row);
    return rowTable(rows, selectBox, none, [[t("Redelivery"), state, "word"]]);
  };
  const needSelection = [
    el("button", { class: "main", click: () => send() }, t("Redeliver")),
    exportButton(t("Export selected"), `dead-letters-${name}`, () => [...chosen].map((msgId) => ({ topic, msgId })), status),
    el("button", { click: () => select([...chosen], false) }, t("Clear selection")),
  ];
  const send = () => redeliverSelected(name, [...chosen], { settled: (ids) => select(ids, false), reload });
  update();
  const whenFailed = (error) => (isMissingTopic(error) ? el("p", { class: "soft" }, none) : loadingNote(error));
  const pages = searchPages({ topic }, { render, whenFailed });
  const show = (latest) => {
    // The list is rebuilt only if it has changed, because that takes the focus.
    if (counts && (counts.count !== latest.count || counts.lastTimestamp !== latest.lastTimestamp)) pages.reload();
    counts = latest;
    for (const [row, cell] of states) fill(cell, stateText(row, counts.redelivered));
  };
  const node = section("", el("div", { class: "bar" }, el("button", { click: () => select(boxes.keys(), true) }, t("Select page")), needSelection, counter,
    el("span", { class: "fill" }), exportButton(t("Export all"), `dead-letters-${name}`, () => [{ topic }], status)),
  status, pages);
  return { node, show };
}
