// Consumer group pages: lag per queue, offset reset and settings.
import { el, fill, section, field, table, paged, count, number, time, whenLoaded, openDialog, link, errorNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery, change, brokers } from "./ask.js";

const RETRY = "%RETRY%";
const REFRESH_MS = 5000;

/** The number of groups that one query returns. If there are more, the broker applies the filter. */
const LISTED_MAX = 500;
/** How long typing must pause before the filter is sent to the broker. */
const TYPING_PAUSE_MS = 400;

export function groups() {
  const filter = el("input", { type: "search", placeholder: t("Filter by name"), "aria-label": t("Filter by name"), input: () => search() });
  const container = el("div");
  const load = (text) => runQuery("group-summary", { filter: text, limit: LISTED_MAX });
  const all = load();
  let timer, latest = 0;
  const draw = (work) => {
    const own = ++latest;
    work.then(groupList, errorNote).then((node) => own === latest && fill(container, node));
  };
  const search = () => {
    const wanted = filter.value.trim().toLowerCase();
    clearTimeout(timer);
    timer = setTimeout(() => draw(all.then((summary) => {
      if (wanted && summary.groupCount > summary.groups.length) return load(wanted);
      const groups = summary.groups.filter((row) => row.consumerGroup.toLowerCase().includes(wanted));
      return { ...summary, groups, groupCount: wanted ? groups.length : summary.groupCount };
    })), TYPING_PAUSE_MS);
  };
  fill(container, el("p", { class: "soft" }, t("Loading…")));
  draw(all);
  const node = el("div", {}, el("h1", {}, t("Consumer groups")), el("section", {}, el("div", { class: "bar" }, filter), container));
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

export function group(name) {
  const lag = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  let topics = [];
  const refresh = async () => {
    try {
      const progress = await runQuery("consumerProgress", { groupName: name });
      topics = [...new Set(progress.queues.map((queue) => queue.topic))].filter((topic) => !topic.startsWith(RETRY));
      fill(lag, progressTable(progress));
    } catch (error) {
      fill(lag, errorNote(error));
    }
  };
  refresh();
  const clients = runQuery("consumerConnection", { consumerGroup: name }).then(clientTable);
  const showOffline = (error) => el("p", { class: "warn" }, /^no client of /.test(error.message) ? t("no consumer is connected") : error.message);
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
    const known = [...new Set((await brokers()).map((broker) => broker.clusterName))];
    openDialog({
      title: t("Delete group"),
      text: t("The group's configuration and consumer offsets will be deleted on every broker of the cluster."),
      fields: [field(t("Cluster"), el("select", { name: "clusterName" }, known.map((cluster) => el("option", { value: cluster }, cluster))))],
      confirmation: name,
      danger: true,
      act: (values) => change("deleteSubGroup", { groupName: name, removeOffset: true, ...values }),
      done: () => { location.hash = "#/groups"; },
    });
  };
  const settings = runQuery("getConsumerConfig", { groupName: name }).then((found) => found.map(({ brokerName, config }) => el("details", {},
    el("summary", {}, brokerName), el("pre", {}, JSON.stringify(config, null, 2)))));
  const node = el("div", {}, el("h1", {}, name),
    el("div", { class: "bar" }, el("button", { click: reset }, t("Reset offsets")), el("a", { href: link("dead", name) }, t("Dead letters")),
      el("span", { class: "fill" }), el("button", { click: remove }, t("Delete"))),
    section(t("Consumer progress"), lag),
    el("div", { class: "sides" }, section(t("Consumers"), whenLoaded(clients, showOffline)), section(t("Settings"), whenLoaded(settings))));
  return { node, refresh, interval: REFRESH_MS, title: name };
}

/** Returns the local time plus `more` milliseconds, formatted for a datetime-local input. */
export function localNow(more = 0) {
  const now = new Date(Date.now() + more);
  return new Date(now.getTime() - now.getTimezoneOffset() * 60000).toISOString().slice(0, 19);
}

function progressTable({ queues, diffTotal, inflightTotal, consumeTps }) {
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
    ], rows), 32),
  ];
}

function clientTable(connection) {
  const subscriptions = Object.values(connection.subscriptionTable || {});
  return [
    paged(connection.connectionSet, (rows) => table([
      [t("Client"), (row) => row.clientId, "name"],
      [t("Address"), (row) => row.clientAddr],
      [t("Language"), (row) => row.language],
    ], rows)),
    paged(subscriptions, (rows) => table([[t("Topic"), (row) => row.topic, "name"], [t("Filter expression"), (row) => el("code", {}, row.subString)]], rows)),
  ];
}
