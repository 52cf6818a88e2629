// Dead letter pages: the groups that have any, export and redelivery.
import { el, fill, section, table, paged, number, whenLoaded, openDialog, link, errorNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery, change } from "./ask.js";
import { rowTable, searchPages, exportButton, isMissingTopic } from "./results.js";

const DEAD = "%DLQ%";

/** Lists the dead letters of a group or, if no group is given, the groups that have any. */
export function dead(name) {
  if (typeof name !== "string") {
    const found = runQuery("topicList").then((topics) => topics.filter((topic) => topic.startsWith(DEAD)).map((topic) => topic.slice(DEAD.length)));
    const list = found.then((names) => paged(names, (rows) => table([[t("Group"), (row) => el("a", { href: link("dead", row) }, row), "name"]], rows, t("No group has dead letters."))));
    const text = t("Messages that a group failed to consume after all retries are kept here for inspection.");
    return { node: el("div", {}, el("h1", {}, t("Dead letters")), section("", el("p", { class: "soft" }, text), whenLoaded(list))), title: t("Dead letters") };
  }
  const topic = DEAD + name, chosen = new Set();
  const counter = el("span", { class: "soft" }), status = el("div", { role: "status" });
  // The checkboxes of the current page, by offset message ID. The selection outlives pages.
  const boxes = new Map();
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
    return rowTable(rows, selectBox, none);
  };
  const needSelection = [
    el("button", { class: "main", click: () => send() }, t("Redeliver")),
    exportButton(t("Export selected"), `dead-letters-${name}`, () => [...chosen].map((msgId) => ({ topic, msgId })), status),
    el("button", { click: () => select([...chosen], false) }, t("Clear selection")),
  ];
  const send = () => openDialog({
    title: t("Redeliver"),
    text: `${t("Dead letters")}: ${number(chosen.size)}. ${t("They are redelivered to this group only, and remain in this list.")}`,
    fields: [el("label", {}, el("input", { type: "checkbox", name: "toTopic" }), " ", t("Send to the original topic instead, where all its groups receive them (for ordered or pop consumers)"))],
    act: ({ toTopic }) => change("redeliver", { group: name, msgId: [...chosen].join(","), "to-topic": toTopic === "on" || undefined }),
    done: () => {
      fill(status, el("p", { class: "good" }, `${t("Redelivered:")} ${number(chosen.size)}`));
      select([...chosen], false);
    },
  });
  update();
  const whenFailed = (error) => (isMissingTopic(error) ? el("p", { class: "soft" }, none) : errorNote(error));
  const node = el("div", {}, el("h1", {}, t("Dead letters"), " ", el("a", { href: link("group", name) }, name)),
    section("", el("div", { class: "bar" }, el("button", { click: () => select(boxes.keys(), true) }, t("Select page")), needSelection, counter,
      el("span", { class: "fill" }), exportButton(t("Export all"), `dead-letters-${name}`, () => [{ topic }], status)),
    status, searchPages({ topic }, { render, whenFailed })));
  return { node, title: name };
}
