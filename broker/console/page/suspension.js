// Pausing a consumer group and excluding its clients. Both are attributes in the group's settings on each broker.
import { el, action, openDialog } from "./parts.js";
import { addWords, t } from "./words.js";
import { change } from "./ask.js";
import { clusterField } from "./settings.js";

addWords({
  "Exclude": "隔离",
  "Excluded clients": "已隔离的客户端",
  "Include": "解除隔离",
  "Its queues and messages move to the other clients of the group, and some messages can repeat. It keeps consuming while no other client is connected.": "其队列和消息将转给该组的其他客户端，部分消息可能重复。没有其他客户端在线时，它会继续消费。",
  "It consumes again, if it is still connected.": "如果它仍在线，将重新开始消费。",
  "Pause consumption": "暂停消费",
  "Resume consumption": "恢复消费",
  "Its clients finish the messages that they have, and get no others. Messages can still expire, or fill the disk.": "其客户端会处理完已收到的消息，之后不再收到新消息。消息仍可能过期或写满磁盘。",
  "Its clients continue where they stopped.": "其客户端将从停止的位置继续消费。",
});

const unescape = (word) => word.replaceAll("%2C", ",").replaceAll("%20", " ").replaceAll("%25", "%");

/** `settings` is the result of `loadSettings`. `done` runs after a change. */
export function suspension(groupName, settings, done) {
  const attributes = settings.flatMap(({ config }) => config?.attributes ?? []);
  const paused = attributes.map((all) => all["consume.paused"] === "true");
  const lists = attributes.map((all) => (all["consume.excluded"] ?? "").split(" ").filter(Boolean).map(unescape));
  const clusters = [...new Set(settings.map(({ clusterName }) => clusterName))];
  const ask = (verb, title, text, client) => () => openDialog({
    title,
    text: `${client ?? groupName}: ${text}`,
    fields: [clusterField(clusters)],
    act: (values) => change(`group-${verb}`, { groupName, client, ...values }),
    done,
  });
  const clientButton = (verb, title, text, client) => el("button", { class: "plain", "aria-label": `${title} ${client}`, click: ask(verb, title, text, client) }, title);
  const button = (verb, title, text) => action(title, ask(verb, title, text));
  const excluded = [...new Set(lists.flat())];
  // Where the brokers differ, the user can finish or undo the change.
  return {
    buttons: [
      paused.includes(false) && button("pause", t("Pause consumption"), t("Its clients finish the messages that they have, and get no others. Messages can still expire, or fill the disk.")),
      paused.includes(true) && button("resume", t("Resume consumption"), t("Its clients continue where they stopped.")),
    ],
    column: ["", ({ clientId }) => lists.some((list) => !list.includes(clientId)) && clientButton("exclude", t("Exclude"),
      t("Its queues and messages move to the other clients of the group, and some messages can repeat. It keeps consuming while no other client is connected."), clientId), "n"],
    node: excluded.length > 0 && el("div", { id: "excluded" }, el("h3", {}, t("Excluded clients")), excluded.map((client) => el("p", {},
      el("code", {}, client), " ", clientButton("include", t("Include"), t("It consumes again, if it is still connected."), client)))),
  };
}
