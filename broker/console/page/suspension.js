// Pausing a consumer group and excluding its clients. Both are attributes in the group's settings on each broker.
import { el, storedText } from "./parts.js";
import { action, openDialog } from "./dialogs.js";
import { t } from "./words.js";
import { change } from "./ask.js";
import { clusterField, clustersOf } from "./settings.js";

const unescape = (word) => word.replaceAll("%2C", ",").replaceAll("%20", " ").replaceAll("%25", "%");

/** `settings` is the result of `loadSettings`. `reload` runs after a change. */
export function suspension(groupName, settings, reload) {
  const attributes = settings.flatMap(({ config }) => config?.attributes ?? []);
  const paused = attributes.map((all) => all["consume.paused"] === "true");
  const lists = attributes.map((all) => (all["consume.excluded"] ?? "").split(" ").filter(Boolean).map(unescape));
  const outcomes = { pause: t("The group is paused."), resume: t("The group is no longer paused."), exclude: t("The client is excluded."), include: t("The client is no longer excluded.") };
  const ask = (verb, title, text, client) => () => openDialog({
    title,
    target: [[t("Group"), groupName], ...(client ? [[t("Client"), client]] : [])],
    text,
    fields: [clusterField(clustersOf(settings))],
    act: (values) => change(`group-${verb}`, { groupName, client, ...values }),
    outcome: () => outcomes[verb],
    reload,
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
      el("code", {}, storedText(client)), " ", clientButton("include", t("Include"), t("It consumes again, if it is still connected."), client)))),
  };
}
