// Dead letter pages: the groups that have any, and redelivery.
import { el, fill, section, table, paged, number, whenLoaded, openDialog, link, errorNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery, runLinesQuery, change } from "./ask.js";
import { messageTable } from "./messages.js";

const DEAD = "%DLQ%";

/** Lists the dead letters of a group or, if no group is given, the groups that have any. */
export function dead(name) {
  if (typeof name !== "string") {
    const found = runQuery("topicList").then((topics) => topics.filter((topic) => topic.startsWith(DEAD)).map((topic) => topic.slice(DEAD.length)));
    const list = found.then((names) => paged(names, (rows) => table([[t("Group"), (row) => el("a", { href: link("dead", row) }, row), "name"]], rows, t("No group has dead letters."))));
    const text = t("Messages that a group failed to consume after all retries are kept here for inspection.");
    return { node: el("div", {}, el("h1", {}, t("Dead letters")), section("", el("p", { class: "soft" }, text), whenLoaded(list))), title: t("Dead letters") };
  }
  const container = el("div"), chosen = new Set();
  const submitButton = el("button", { class: "main", disabled: true, click: () => send() }, t("Redeliver"));
  const load = () => {
    chosen.clear();
    submitButton.disabled = true;
    const none = (error) => (error.status === 502 ? el("p", { class: "soft" }, error.message) : errorNote(error));
    fill(container, whenLoaded(runLinesQuery("printMsg", { topic: DEAD + name, newest: 200 }).then((found) => messageTable(found, (row, checked) => {
      if (checked) chosen.add(row.offsetMessageId); else chosen.delete(row.offsetMessageId);
      submitButton.disabled = chosen.size === 0;
    })), none));
  };
  const send = () => openDialog({
    title: t("Redeliver"),
    text: `${t("Dead letters")}: ${number(chosen.size)}. ${t("They are redelivered to this group only, and remain in this list.")}`,
    fields: [el("label", {}, el("input", { type: "checkbox", name: "toTopic" }), " ", t("Send to the original topic instead, where all its groups receive them (for ordered or pop consumers)"))],
    act: ({ toTopic }) => change("redeliver", { group: name, msgId: [...chosen].join(","), "to-topic": toTopic === "on" || undefined }),
    done: load,
  });
  load();
  const node = el("div", {}, el("h1", {}, t("Dead letters"), " ", el("a", { href: link("group", name) }, name)),
    section("", el("div", { class: "bar" }, submitButton, el("span", { class: "soft" }, t("the newest 200"))), container));
  return { node, title: name };
}
