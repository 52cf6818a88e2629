// The dialog that sends a message.
import { el, field, choice, link } from "./parts.js";
import { openDialog } from "./dialogs.js";
import { t } from "./words.js";
import { runQuery, change } from "./ask.js";
import { loadSettings, clustersOf } from "./settings.js";

const newId = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("").toUpperCase();

/** Returns the message that an unanswered send has stored, if any. */
async function storedBy(topic, id) {
  const { messages, warnings } = await runQuery("message-search", { topic, key: id });
  if (!messages.length && warnings.some(({ kind }) => kind !== "notice")) throw new Error(t("The message was not sent again, because a broker that may have stored it is not available."));
  return messages[0];
}

function outcome(topic, { status, offsetMessageId }) {
  const view = el("a", { href: link("message", topic, offsetMessageId) }, t("View it"));
  if (status === "SEND_OK") return [t("The message is stored."), " ", view];
  const text = {
    SLAVE_NOT_AVAILABLE: t("Only the master has the message, because no slave is available. A failover can lose it, and sending it again can duplicate it."),
    FLUSH_SLAVE_TIMEOUT: t("The master has the message, but no slave confirmed it in time. A failover can lose it, and sending it again can duplicate it."),
    FLUSH_DISK_TIMEOUT: t("The master has the message, but did not flush it in time. A power failure can lose it, and sending it again can duplicate it."),
  }[status] ?? t("The earlier attempt has stored the message, so it was not sent again.");
  return { warning: [text, " ", view] };
}

export async function sendDialog(topic, reload) {
  const hosts = (await loadSettings("topic", topic)).filter(({ config }) => config), isAmbiguous = clustersOf(hosts).length > 1;
  const options = hosts.map(({ clusterName, brokerName }) => [brokerName, `${clusterName} / ${brokerName}`]);
  const broker = choice("broker", [["", isAmbiguous ? t("Choose a broker") : t("any broker of {cluster}", { cluster: hosts[0].clusterName })], ...options]);
  broker.required = isAmbiguous;
  let uniqueId;
  openDialog({
    title: t("Send a message"),
    target: [[t("Topic"), topic]],
    fields: [field(t("Broker"), broker), field(t("Body"), el("textarea", { name: "body", required: true, spellcheck: "false" })),
      el("div", { class: "fields" }, field(t("Key"), el("input", { name: "key" })), field(t("Tag"), el("input", { name: "tags" })))],
    act: async (values, earlier) => {
      if (!earlier) uniqueId = newId();
      return (earlier?.isUncertain && await storedBy(topic, uniqueId)) || JSON.parse(await change("message-send", { topic, uniqueId, ...values }));
    },
    outcome: (result) => outcome(topic, result),
    reload,
  });
}
