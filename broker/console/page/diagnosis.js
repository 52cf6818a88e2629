// A group's lag: its totals, its causes, its course and its queues, from `mqadmin group diagnose` and `consumerProgress`.
import { el, fill, section, number, count, span, link, errorNote } from "./parts.js";
import { list } from "./lists.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";
import { findingNote } from "./findings.js";
import { Plot } from "./plots.js";
import { rateChart } from "./rates.js";
import { unblockDialog } from "./unblock.js";

/** Each entry has the end of a finding's code, its headline, and the cause that it marks in a queue. */
const kinds = () => [
  ["offline", t("No consumer"), "no_consumer"],
  ["awaits_lock", t("Awaiting a lock"), "awaiting_lock"],
  ["stuck", t("Stuck client"), "stuck_client"],
  ["fifo_head_failing", t("Failing FIFO head"), "failing_fifo_head"],
  ["messages_failing", t("Failing messages"), "failing_messages"],
  ["subscriptions_differ", t("Subscriptions differ"), "subscriptions_differ"],
  ["throttled", t("Limited by a quota"), "quota"],
  ["slow", t("Slower than production"), "slow_consumption"],
  ["awaiting_retry", t("Awaiting retry"), "awaiting_retry"],
  ["forbidden", t("Consumption disabled"), "disabled"],
  ["paused", t("Consumption paused"), "paused"],
  ["no_master", t("Master unavailable"), "no_master"],
  ["subscription_refused", t("Requests refused"), "refused"],
  ["awaits_memory", t("Broker short of memory"), "broker_memory"],
  ["reads_failing", t("Messages cannot be read")],
  ["denied", t("Access denied")],
  ["missing", t("Missing on a broker")],
  ["retries_refused", t("Retries cannot be stored")],
  ["client_id_shared", t("Clients share an ID")],
  ["messages_lost", t("Lost unread")],
];

function headline({ code, fields }) {
  const title = kinds().find(([end]) => code === `consumer_group_${end}`)?.[1];
  const messages = Number(code === "consumer_group_messages_lost" ? fields.count : fields.lag);
  return title && (messages > 0 ? `${title} · ${count(messages, "message", "messages")}` : title);
}

/** mqadmin reports a group without offsets as an error, but every new group starts that way. */
const loadProgress = (groupName, cluster) => runQuery("consumerProgress", { groupName, cluster }).catch((error) => {
  if (!error.message.includes("has no committed offsets")) throw error;
  return { queues: [], diffTotal: 0, inflightTotal: 0, consumeTps: 0 };
});

/** Only the progress lists every queue and its offset, and only the diagnosis has LMQs. */
function merged(queues) {
  const rows = new Map();
  for (const queue of queues) {
    const key = `${queue.topic} ${queue.brokerName} ${queue.queueId}`;
    rows.set(key, { consumerOffset: null, oldestAgeMs: null, ...rows.get(key), ...queue });
  }
  return [...rows.values()];
}

const queueButton = (title, row, click) => el("button", { class: "plain", "aria-label": `${title} ${row.topic} ${row.brokerName} ${row.queueId}`, click: () => click(row) }, title);

function queueList(reset, unblock) {
  let most = 1;
  const queues = list("group-queues", [
    [t("Topic"), (row) => (row.topic.startsWith("%LMQ%") ? row.topic : el("a", { href: link("topic", row.topic) }, row.topic)), "name", (row) => row.topic],
    [t("Broker"), (row) => row.brokerName, "", (row) => row.brokerName],
    [t("Queue"), (row) => row.queueId, "n", (row) => row.queueId],
    [t("Lag"), (row) => el("span", {}, row.diff > 0 && el("meter", { min: 0, max: most, value: row.diff, "aria-hidden": "true" }), " ", number(row.diff)), "n", (row) => row.diff],
    [t("Consumer offset"), (row) => number(row.consumerOffset), "n", (row) => row.consumerOffset],
    [t("Age of oldest"), (row) => (row.oldestAgeMs === null ? "–" : span(row.oldestAgeMs)), "n", (row) => row.oldestAgeMs],
    [t("Consuming client"), (row) => row.clientId ?? "–", undefined, (row) => row.clientId],
    [t("Cause"), (row) => (row.cause ? el("b", { class: "warn", "data-cause": row.cause }, kinds().find((kind) => kind[2] === row.cause)[1]) : "–"), undefined, (row) => row.cause],
    ["", (row) => el("span", {},
      row.cause === "failing_fifo_head" && queueButton(t("Unblock queue"), row, unblock), " ",
      row.consumerOffset !== null && queueButton(t("Reset queue"), row, reset)), "n"],
  ], { size: 32, column: 3, descending: true });
  const show = (rows) => {
    most = rows.reduce((highest, queue) => Math.max(highest, queue.diff), 1);
    queues.show(rows);
  };
  return { node: queues.node, show };
}

/** A redraw keeps what the user has unfolded, focused or is copying. */
function showFindings(notes, found, errors) {
  if (!getSelection().isCollapsed && notes.contains(getSelection().anchorNode)) return;
  const controls = () => [...notes.querySelectorAll("summary, button")], focused = controls().indexOf(document.activeElement);
  const open = [...notes.querySelectorAll("details[open]")].map((details) => details.parentNode.dataset.code);
  fill(notes, errors.map(errorNote), found && [
    found.causes.length === 0 && el("p", { class: "soft" }, t("No cause of lag found in the listed queues.")),
    [...found.causes, ...found.notices].map((finding) => findingNote(finding, headline(finding))),
  ]);
  for (const details of notes.querySelectorAll("details")) details.open = open.includes(details.parentNode.dataset.code);
  controls()[focused]?.focus({ preventScroll: true });
}

/**
 * Brokers keep no history of lag. The undelivered part has grown by the new messages minus the deliveries, and the
 * messages in flight are taken to be the latest deliveries.
 */
function earlierLag(history, backlog, inFlight) {
  if (!history || history.missingBrokers.length > 0) return [];
  // The browser's clock may differ from the broker's.
  const shift = Date.now() - history.points.at(-1).timestamp;
  return history.points.slice(0, -1).filter((point) => point.inSince !== null).map(({ timestamp, inSince, outSince }) => ({
    now: timestamp + shift, values: [Math.max(0, backlog - inFlight - inSince + outSince) + Math.max(0, inFlight - outSince)],
  }));
}

const tile = (value, name, kind) => el("div", { class: "tile" }, el("b", { class: kind }, value), " ", el("span", {}, name));

/** `clusters` are needed because a group that never had a consumer has no retry topic. `reset` receives a queue's row. */
export function diagnosis(groupName, clusters, reset) {
  const tiles = el("div", { class: "tiles" }), notes = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  const queues = queueList(reset, (row) => unblockDialog(groupName, row, refresh)), lag = new Plot([t("Lag")], (value) => number(value), { historyMs: 3600000 }), rates = rateChart({ group: groupName });
  let isLoading = false, topics = [];
  const refresh = async () => {
    // An unresponsive broker can delay a result beyond the refresh interval.
    if (isLoading) return;
    isLoading = true;
    rates.refresh();
    const history = lag.points.length === 0 && runQuery("cluster-rates", { group: groupName }).catch(() => null);
    const results = await Promise.allSettled([runQuery("group-diagnose", { groupName }), Promise.all(clusters.map((cluster) => loadProgress(groupName, cluster)))]);
    isLoading = false;
    const [found, progress] = results.map((result) => result.value), committed = progress?.flatMap((part) => part.queues) ?? [];
    const sum = (key) => progress?.reduce((all, part) => all + part[key], 0) ?? null;
    const isBroadcasting = found?.notices.some(({ code }) => code === "lag_broadcasting");
    const [backlog, inFlight] = ["diffTotal", "inflightTotal"].map((key) => (isBroadcasting ? null : found?.[key] ?? sum(key)));
    topics = [...new Set(committed.map((queue) => queue.topic))].filter((topic) => !topic.startsWith("%RETRY%"));
    fill(tiles, tile(number(backlog), t("messages in backlog")), tile(number(inFlight), t("in flight")),
      tile(number(sum("consumeTps"), 1), t("consumed / s")), tile(number(found?.lostTotal), t("messages lost unread"), found?.lostTotal > 0 && "bad"));
    showFindings(notes, found, results.flatMap((result) => result.reason ?? []).slice(0, 1));
    if (lag.points.length === 0 && backlog !== null) lag.replace(earlierLag(await history, backlog, Math.min(backlog, inFlight ?? 0)));
    lag.add([backlog]);
    queues.show(merged([...committed, ...found?.queues ?? []]));
  };
  const charts = el("div", { class: "sides" }, section(t("Lag"), el("p", { class: "soft" }, t("The last hour. The time before this page was opened is estimated from the rates.")), lag.node), section(t("Messages per second"), rates.node));
  return { node: el("div", { id: "diagnosis" }, tiles, notes, charts, section(t("Queues"), queues.node)), refresh, topics: () => topics };
}
