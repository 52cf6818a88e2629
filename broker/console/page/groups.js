// Consumer group pages: lag per queue, offset reset and settings.
import { el, fill, section, field, table, paged, count, number, time, whenLoaded, openDialog, link, errorNote, action, searchBox } from "./parts.js";
import { t } from "./words.js";
import { runQuery, change, clusters } from "./ask.js";
import { loadSettings, settingsView, createDialog, editDialog, clusterField } from "./settings.js";
import { rateChart } from "./rates.js";
import { clientList } from "./clients.js";

const RETRY = "%RETRY%";
const REFRESH_MS = 5000;

/** The number of groups that one query returns. If there are more, the broker applies the filter. */
const LISTED_MAX = 500;

export function groups() {
  const filter = searchBox(t("Filter by name"), () => search());
  const container = el("div");
  const load = (text) => runQuery("group-summary", { filter: text, limit: LISTED_MAX });
  const all = load();
  let latest = 0;
  const draw = (work) => {
    const own = ++latest;
    work.then(groupList, errorNote).then((node) => own === latest && fill(container, node));
  };
  const search = () => {
    const wanted = filter.value.trim().toLowerCase();
    draw(all.then((summary) => {
      if (wanted && summary.groupCount > summary.groups.length) return load(wanted);
      const groups = summary.groups.filter((row) => row.consumerGroup.toLowerCase().includes(wanted));
      return { ...summary, groups, groupCount: wanted ? groups.length : summary.groupCount };
    }));
  };
  fill(container, el("p", { class: "soft" }, t("Loading…")));
  draw(all);
  const create = action(t("New group"), () => createDialog("group", t("New group"), (result) => { location.hash = link("group", JSON.parse(result).name); }), "main");
  const node = el("div", {}, el("h1", {}, t("Consumer groups")), el("section", {}, el("div", { class: "bar" }, filter, el("span", { class: "fill" }), create), container));
  return { node, title: t("Consumer groups") };
}

function groupList({ groups, groupCount, unreachableMasters }) {
  const omitted = groupCount > groups.length && `. ${t("Only those with the highest lag are listed; filter by name to find others.")}`;
  return [
    unreachableMasters.length > 0 && el("p", { class: "warn" }, `${t("The lag on these unreachable masters is not included:")} ${unreachableMasters.join(", ")}`),
    el("p", { class: "soft" }, count(groupCount, "group", "groups"), omitted),
    paged(groups, (rows) => table([
      [t("Group"), (row) => el("a", { href: link("group", row.consumerGroup) }, row.consumerGroup), "name"],
      [t("Lag"), (row) => number(row.diffTotal), "n"],
      [t("In flight"), (row) => number(row.inflightTotal), "n"],
      [t("Topics"), (row) => number(row.topicCount), "n"],
      [t("Consumed up to"), (row) => time(row.lastTimestamp), "time"],
      [t("Dead letters"), (row) => (row.hasDeadLetterTopic ? el("a", { href: link("dead", row.consumerGroup) }, t("view")) : "–")],
    ], rows)),
  ];
}

/** mqadmin reports a group without offsets as an error, but every new group starts that way. */
const loadProgress = (groupName, cluster) => runQuery("consumerProgress", { groupName, cluster }).catch((error) => {
  if (!error.message.includes("has no committed offsets")) throw error;
  return { queues: [], diffTotal: 0, inflightTotal: 0, consumeTps: 0 };
});

export function group(name) {
  const lag = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  const container = el("div"), position = { page: 0 };
  let topics = [], ownClusters = [], chart;
  const refresh = async () => {
    if (!chart) return;
    chart.refresh();
    try {
      // A group that never had a consumer has no retry topic, so name its clusters.
      const parts = await Promise.all(ownClusters.map((cluster) => loadProgress(name, cluster)));
      const queues = parts.flatMap((part) => part.queues), sum = (key) => parts.reduce((all, part) => all + part[key], 0);
      topics = [...new Set(queues.map((queue) => queue.topic))].filter((topic) => !topic.startsWith(RETRY));
      fill(lag, progressTable({ queues, diffTotal: sum("diffTotal"), inflightTotal: sum("inflightTotal"), consumeTps: sum("consumeTps") }, position));
    } catch (error) {
      fill(lag, errorNote(error));
    }
  };
  const chooseTopic = () => field(t("Topic"), el("select", { name: "topic", required: true }, topics.map((topic) => el("option", { value: topic }, topic))));
  const reset = () => {
    const to = el("select", { name: "to", change: () => { at.hidden = to.value !== "time"; } },
      el("option", { value: "time" }, t("a point in time")), el("option", { value: "0" }, t("the oldest message")), el("option", { value: "now" }, t("the end (skip the backlog)")));
    const at = field(t("Time"), el("input", { name: "at", type: "datetime-local", step: 1, value: localNow(-3600000) }));
    openDialog({
      title: t("Reset offsets"),
      text: t("All consumers of the group resume from this position. Later messages are redelivered; earlier messages are skipped."),
      fields: [chooseTopic(), field(t("Reset to"), to), at],
      danger: true,
      act: ({ topic, to, at }) => change("resetOffsetByTime", { group: name, topic, timestamp: to === "time" ? String(new Date(at).getTime()) : to }),
      done: refresh,
    });
  };
  const remove = async () => {
    const known = await clusters();
    openDialog({
      title: t("Delete group"),
      text: t("The group's configuration and consumer offsets will be deleted on every broker of the cluster."),
      fields: [clusterField(known)],
      confirmation: name,
      danger: true,
      act: (values) => change("deleteSubGroup", { groupName: name, removeOffset: true, ...values }),
      done: () => { location.hash = "#/groups"; },
    });
  };
  const load = () => fill(container, whenLoaded(loadSettings("group", name).then((settings) => {
    ownClusters = [...new Set(settings.map(({ clusterName }) => clusterName))];
    chart = rateChart({ group: name });
    refresh();
    return [
      el("div", { class: "bar" }, action(t("Reset offsets"), reset), action(t("Edit"), () => editDialog("group", name, load)),
        el("a", { href: link("dead", name) }, t("Dead letters")), el("span", { class: "fill" }), action(t("Delete"), remove)),
      section(t("Consumer progress"), lag),
      section(t("Consumers"), whenLoaded(runQuery("cluster-clients", { group: name }).then(clientList))),
      el("div", { class: "sides" }, section(t("Messages per second"), chart.node), section(t("Settings"), settingsView("group", settings))),
    ];
  })));
  load();
  const node = el("div", {}, el("h1", {}, name), container);
  return { node, refresh, interval: REFRESH_MS, title: name };
}

/** Returns the local time plus `more` milliseconds, formatted for a datetime-local input. */
export function localNow(more = 0) {
  const now = new Date(Date.now() + more);
  return new Date(now.getTime() - now.getTimezoneOffset() * 60000).toISOString().slice(0, 19);
}

function progressTable({ queues, diffTotal, inflightTotal, consumeTps }, position) {
  const byLag = [...queues].sort((one, other) => other.diff - one.diff);
  const most = Math.max(1, ...queues.map((queue) => queue.diff));
  return [
    el("p", {}, el("b", {}, number(diffTotal)), ` ${t("messages in backlog")}, ${number(inflightTotal)} ${t("in flight")}, ${number(consumeTps, 1)} ${t("consumed / s")}`),
    paged(byLag, (rows) => table([
      [t("Topic"), (row) => el("a", { href: link("topic", row.topic) }, row.topic), "name"],
      [t("Broker"), (row) => row.brokerName],
      [t("Queue"), (row) => row.queueId, "n"],
      [t("Lag"), (row) => el("span", {}, row.diff > 0 && el("meter", { min: 0, max: most, value: row.diff, "aria-hidden": "true" }), " ", number(row.diff)), "n"],
      [t("Consumer offset"), (row) => number(row.consumerOffset), "n"],
      [t("Broker offset"), (row) => number(row.brokerOffset), "n"],
      [t("Consumed up to"), (row) => time(row.lastTimestamp), "time"],
    ], rows), 32, position),
  ];
}
