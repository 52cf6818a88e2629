// The dialog that moves the head of a blocked ordered queue to the group's dead letters.
import { el } from "./parts.js";
import { openDialog } from "./dialogs.js";
import { t } from "./words.js";
import { change } from "./ask.js";

function nextStep({ kind, inFlight }) {
  const ownCopy = t("A gRPC push consumer may still retry its own copy of the message. Restart it to end that.");
  if (kind === "nextPop") return inFlight > 0 ? `${t("The queue waits for the later messages that the consumer still holds.")} ${ownCopy}` : ownCopy;
  if (kind === "notified") return t("The consumer was told to continue. Restart it if the queue has not moved in a minute.");
  if (kind === "offsetChanged") return t("The group's offset changed meanwhile, so it was kept. The group may have consumed the message.");
  return t("The queue continues with the group's next read. Start or restart its consumer.");
}

/** `queue` is a row of the group's diagnosis. Its offset keeps a late or repeated request from moving another message. */
export function unblockDialog(group, { topic, brokerName, queueId, oldestOffset }, reload) {
  openDialog({
    title: t("Unblock queue"),
    text: t("The first message of this queue becomes a dead letter, and the group continues with the next one."),
    target: [[t("Group"), group], [t("Topic"), topic], [t("Broker"), brokerName], [t("Queue"), queueId], [t("Offset"), String(oldestOffset)]],
    danger: true,
    act: () => change("group-unblock", { group, topic, broker: brokerName, queue: queueId, offset: String(oldestOffset) }),
    outcome: (result) => [el("div", {}, t("The message is a dead letter")), nextStep(JSON.parse(result).continuation)],
    reload,
  });
}
