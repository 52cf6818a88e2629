// The dialogs that delete a topic or group, or purge a topic. Each acts in one cluster, and counts what it will remove.
import { el, fill, field, pairs, number, link, localNow } from "./parts.js";
import { openDialog } from "./dialogs.js";
import { t } from "./words.js";
import { runQuery, change } from "./ask.js";
import { loadSettings, clustersOf, clusterField, nounOf } from "./settings.js";
import { isMissingTopic } from "./results.js";

/** The number of a topic's messages on these brokers, as text. */
async function countOn(topic, brokers) {
  try {
    const { queues, warnings = [] } = await runQuery("topicStatus", { topic });
    const isOwn = (row) => brokers.some(({ brokerName }) => brokerName === row.brokerName);
    const count = number(queues.filter(isOwn).reduce((all, queue) => all + queue.messageCount, 0));
    return warnings.some(isOwn) ? t("at least {count}", { count }) : count;
  } catch (error) {
    return isMissingTopic(error) && brokers.every(({ config }) => config) ? number(0) : t("unknown");
  }
}

/** The parts of a dialog that selects a cluster. `contents` lists the title and the topic of each count. */
async function inCluster(kind, name, contents) {
  const brokers = await loadSettings(kind, name), known = clustersOf(brokers);
  const describe = async (cluster) => {
    const own = brokers.filter(({ clusterName }) => clusterName === cluster);
    const counts = await Promise.all(contents.map(async ([title, topic]) => [title, await countOn(topic, own)]));
    return [cluster, el("div", { class: "note warn effect" }, pairs([[t("Brokers"), own.map(({ brokerName }) => brokerName).join(", ")], ...counts]))];
  };
  const effects = new Map(await Promise.all(known.map(describe))), cluster = clusterField(known), effect = el("div");
  const draw = () => fill(effect, effects.get(cluster.control.value));
  cluster.addEventListener("change", draw);
  draw();
  return { known, parts: { target: [[nounOf(kind), name]], fields: [cluster, effect], confirmation: name, danger: true } };
}

/** `reload` shows what is left in other clusters, or after a failure. */
export async function deleteDialog(kind, name, reload) {
  const isTopic = kind === "topic";
  const contents = isTopic ? [[t("Messages retained"), name]] : [[t("Dead letters"), `%DLQ%${name}`], [t("Stored retries"), `%RETRY%${name}`]];
  const { known, parts } = await inCluster(kind, name, contents);
  openDialog({
    ...parts,
    title: isTopic ? t("Delete topic") : t("Delete group"),
    text: isTopic
      ? t("The topic and all its messages will be deleted on every broker of the cluster. This cannot be undone.")
      : t("The group's settings, offsets, pending retries and dead letters will be deleted on every broker of the cluster. This cannot be undone."),
    act: ({ clusterName }) => (isTopic ? change("deleteTopic", { topic: name, clusterName }) : change("deleteSubGroup", { groupName: name, removeOffset: true, clusterName })),
    outcome: (result) => (JSON.parse(result).existed ? t("It was deleted.") : { warning: t("It no longer existed in this cluster.") }),
    done: () => { if (known.length === 1) location.hash = link(`${kind}s`); },
    reload,
  });
}

const purgedCount = (result) => number(JSON.parse(result).brokers.reduce((all, row) => all + row.purgedMessages, 0));

export async function purgeDialog(topic, reload) {
  const { parts } = await inCluster("topic", topic, [[t("Messages retained"), topic]]);
  const time = el("input", { name: "at", type: "datetime-local", step: 1, max: localNow(3600000) }), older = el("div", { role: "status" });
  let latest = 0;
  const countOlder = async () => {
    const own = ++latest, { at, clusterName } = Object.fromEntries(new FormData(time.form));
    const show = (count) => own === latest && fill(older, el("div", { class: "note warn effect" }, pairs([[t("Messages that would be purged"), count]])));
    if (!at || !clusterName) return fill(older);
    show(t("Loading…"));
    show(await change("topic-purge", { topic, clusterName, before: new Date(at).getTime(), "dry-run": true }).then(purgedCount, () => t("unknown")));
  };
  const dialog = openDialog({
    ...parts,
    title: t("Purge topic"),
    text: t("No consumer will receive these messages again. This frees no disk space, and cannot be undone."),
    fields: [parts.fields, field(t("Only messages stored before (empty for all)"), time), older],
    // A repeat keeps the messages that have arrived since the first attempt.
    act: ({ at, clusterName }, earlier) => change("topic-purge", { topic, clusterName, before: at ? new Date(at).getTime() : earlier?.time }),
    outcome: (result) => t("Messages purged: {count}", { count: purgedCount(result) }),
    reload,
  });
  dialog.addEventListener("input", ({ target }) => target.name && countOlder());
}
