// The overview page (rates, latencies, brokers and doctor findings) and the broker detail page.
import { el, fill, section, pairs, properties, number, milliseconds, span, errorNote, whenLoaded, link, bytes } from "./parts.js";
import { list } from "./lists.js";
import { t } from "./words.js";
import { runQuery, brokers, metrics } from "./ask.js";
import { Plot, Percentiles } from "./plots.js";
import { findingNote } from "./findings.js";
import { explained } from "./explain.js";
import { rateChart } from "./rates.js";

const REFRESH_MS = 3000;
/** Doctor reads every topic and group, so it runs less often than the checks of the servers. */
const DOCTOR_MS = 60000;
/** An age in hours above this means that there are no messages: such a broker reports the Unix epoch. */
const AGE_MAX_HOURS = 400000;
const LATENCY = "rocketmq_rpc_latency_milliseconds";

// Module-level state, so that the latency chart keeps its history while other pages are open.
const sends = new Percentiles([0.5, 0.99, 0.999]);
let latencies;

export function overview() {
  const rates = rateChart();
  latencies ??= new Plot(["p50", "p99", "p99.9"], milliseconds, { log: true });
  const tiles = el("div", { class: "tiles" });
  const known = brokerList(), failure = el("div");
  const health = healthView();
  const refresh = async () => {
    health.refresh();
    try {
      const found = await brokers();
      fill(tiles, summary(found, health));
      fill(failure);
      known.show(found).hidden = false;
      rates.refresh();
    } catch (error) {
      fill(failure, errorNote(error));
      known.node.hidden = true;
    }
    // This metric is missing if enableRemotingMetrics is off.
    const series = await metrics(LATENCY).catch(() => []);
    latencies.add(sends.since(buckets(series)));
  };
  refresh();
  const node = el("div", {}, tiles,
    section(t("Diagnostics"), health.node),
    el("div", { class: "sides" },
      section(t("Messages per second, all brokers"), rates.node),
      section(t("Send latency, this broker"), latencies.node)),
    section(t("Brokers"), failure, known.node));
  return { node, refresh, interval: REFRESH_MS, title: t("Overview") };
}

const sum = (rows, name) => rows.reduce((all, row) => all + (row[name] || 0), 0);

/** Sums the latency buckets of all send request codes, by upper bound. */
function buckets(series) {
  const found = new Map();
  for (const { name, labels, value } of series) {
    if (name !== `${LATENCY}_bucket` || !/^send_(batch_)?message/.test(labels.request_code)) continue;
    const bound = labels.le === "+Inf" ? Infinity : Number(labels.le);
    found.set(bound, (found.get(bound) || 0) + value);
  }
  return found;
}

function summary(found, health) {
  const fullest = Math.max(0, ...found.map((broker) => broker.diskRatio));
  const tile = (value, name, kind) => el("div", { class: "tile" }, el("b", { class: kind }, value), el("span", {}, name));
  return [
    tile(number(sum(found, "inTps")), t("messages in / s")),
    tile(number(sum(found, "outTps")), t("messages out / s")),
    tile(number(sum(found, "inToday")), t("messages in today, since broker start")),
    health.tile,
    tile(`${number(fullest * 100)} %`, t("highest disk usage"), health.has("disk_usage_high") || health.has("disk_full") ? "bad" : ""),
  ];
}

/** The findings and the count of expected brokers. They refresh on their own, so a frozen server delays nothing else. */
function healthView() {
  const node = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  const tile = el("div", { class: "tile online" });
  const showCount = (text, kind) => fill(tile, el("b", { class: kind }, text), el("span", {}, t("brokers online")));
  const notes = {}, running = new Set();
  let doctorDue = 0, codes = [], state;
  const update = async (name, query) => {
    if (running.has(name)) return;
    running.add(name);
    notes[name] = await query().then((found) => found.map((finding) => findingNote(finding)), (error) => [errorNote(error)]);
    running.delete(name);
    const all = [...notes.servers || [], ...notes.doctor || []];
    if (!all.length) all.push(notes.servers && notes.doctor ? el("p", { class: "good" }, t("No problems found.")) : el("p", { class: "soft" }, t("Loading…")));
    // Replacing unchanged text would clear the selection of a user who is copying a command.
    if (all.map((note) => note.textContent).join("") !== node.textContent) fill(node, all);
  };
  const checkServers = async () => {
    const { findings, replicaGroups } = await runQuery("cluster-health", { timeout: 2 }).catch((error) => {
      showCount("–", "bad");
      throw error;
    });
    const [online, expected] = ["online", "expected"].map((name) => sum(Object.values(replicaGroups), name));
    showCount(`${number(online)} / ${number(expected)}`, online < expected || !expected ? "bad" : "");
    codes = findings.map(({ code }) => code);
    // After a failure or a failover, doctor's findings and its warnings in the banner are out of date.
    const current = JSON.stringify([replicaGroups, findings.map(({ code, about }) => [code, about])]);
    if (state && state !== current) doctorDue = 0;
    state = current;
    return findings;
  };
  const refresh = () => {
    update("servers", checkServers);
    if (Date.now() < doctorDue || running.has("doctor")) return;
    doctorDue = Date.now() + DOCTOR_MS;
    update("doctor", () => runQuery("doctor", { "no-health": true }));
  };
  showCount("–");
  return { node, tile, refresh, has: (code) => codes.includes(code) };
}

function brokerList() {
  return list("brokers", [
    [t("Broker"), (row) => el("a", { href: link("broker", row.address) }, row.brokerName), "name", (row) => row.brokerName],
    [t("Role"), (row) => (row.brokerId === 0 ? t("master") : `${t("slave")} ${row.brokerId}`), "", (row) => row.brokerId],
    [t("Address"), (row) => row.address, "", (row) => row.address],
    [t("Cluster"), (row) => row.clusterName, "", (row) => row.clusterName],
    [t("In / s"), (row) => number(row.inTps, 1), "n", (row) => row.inTps],
    [t("Out / s"), (row) => number(row.outTps, 1), "n", (row) => row.outTps],
    [t("Disk"), (row) => `${number(row.diskRatio * 100)} %`, "n", (row) => row.diskRatio],
    [t("Oldest message"), (row) => (row.hours > AGE_MAX_HOURS ? "–" : span(row.hours * 3600000)), "n", (row) => (row.hours > AGE_MAX_HOURS ? null : row.hours)],
    [t("State"), (row) => (row.error ? el("span", { class: "bad" }, explained(row.error.split("\n")[0])) : row.active ? t("active") : el("span", { class: "warn" }, t("inactive")))],
  ], { whenEmpty: t("No broker is registered.") });
}

/** The broker detail page: runtime statistics and configuration. */
export function broker(address) {
  const of = (document) => Object.entries(Object.values(document)[0] || {});
  const status = runQuery("brokerStatus", { brokerAddr: address });
  const highlights = status.then((document) => {
    const known = Object.fromEntries(of(document));
    return pairs([
      [t("Version"), known.brokerVersionDesc], [t("Uptime"), span(Date.now() - Number(known.bootTimestamp))], [t("Commitlog"), bytes(Number(known.commitLogMaxOffset) - Number(known.commitLogMinOffset) || 0)],
      [t("Send latency, last minute"), `p99 ${known.putLatency99 ?? "–"} ms, p99.9 ${known.putLatency999 ?? "–"} ms`], [t("Connections"), known.connections],
    ]);
  });
  const node = el("div", {}, el("h1", {}, t("Broker"), " ", address), section("", whenLoaded(highlights)),
    el("div", { class: "sides" },
      section(t("Runtime statistics"), whenLoaded(status.then((document) => properties(of(document))))),
      section(t("Configuration"), whenLoaded(runQuery("getBrokerConfig", { brokerAddr: address }).then((document) => properties(of(document)))))));
  return { node, title: address };
}
