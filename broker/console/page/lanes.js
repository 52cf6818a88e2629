// The lanes on a group's page: the group itself if it is one, and otherwise those of which it is the base.
import { el, section, field, table, whenLoaded, link, number, storedText } from "./parts.js";
import { action, openDialog } from "./dialogs.js";
import { clusterField } from "./settings.js";
import { t } from "./words.js";
import "./words-lanes.js";
import { runQuery, change, clusters } from "./ask.js";

/** A topic in several clusters needs its lane in all of them. */
const ALL = "*";

const states = () => ({ open: [t("open"), "good"], unfinished: [t("unfinished"), "warn"], closed: [t("closed"), "soft"] });
const groupLink = (name) => el("a", { href: link("group", name) }, name);
const input = (label, name, value, placeholder) => field(label, el("input", { name, value: value ?? "", placeholder, required: true }));

/** `topics` returns the topics that the group consumes. */
export function laneSection(group, topics, reload) {
  const open = async (row) => openDialog({
    title: t("Open lane"),
    target: [[t("Base"), row?.base ?? group]],
    text: t("The lane receives the matching messages, and its base skips them. Start the canary afterwards, with the lane as its group."),
    fields: [
      await clusters().then((known) => clusterField(known, known.length > 1 ? [[ALL, t("all clusters")]] : [])),
      input(t("Lane"), "lane", row?.lane ?? `${group}_gray`),
      input(t("Topics, separated by commas"), "topic", (row?.topics ?? topics().filter((topic) => !topic.startsWith("%"))).join(",")),
      input(t("Condition (SQL92)"), "where", row?.where, "env = 'gray'"),
    ],
    act: (values) => change("lane-open", { groupName: row?.base ?? group, ...values, clusterName: values.clusterName === ALL ? "" : values.clusterName }),
    outcome: (result) => t("Lane {lane} is open on {brokerNames}.", JSON.parse(result)),
    reload,
  });
  const close = (row) => openDialog({
    title: t("Close lane"),
    target: [[t("Lane"), row.lane], [t("Base"), row.base]],
    text: `${t("It closes on every master of every cluster.")} ${t("Its base receives all new messages, and those that the lane has not consumed. Some may arrive twice.")}`,
    act: () => change("lane-close", { lane: row.lane }),
    outcome: (result) => t("The lane is closed. Messages returned to its base: {count}", { count: number(JSON.parse(result).brokers.reduce((all, one) => all + one.copiedMessages, 0)) }),
    reload,
  });
  const columns = [
    [t("Lane"), (row) => groupLink(row.lane), "name"],
    [t("Base"), (row) => groupLink(row.base), "name"],
    [t("State"), (row) => el("span", { class: states()[row.state][1] }, states()[row.state][0])],
    [t("Brokers"), (row) => row.brokerNames.join(", ")],
    [t("Topics"), (row) => row.topics.join(", ")],
    [t("Condition (SQL92)"), (row) => el("code", {}, storedText(row.where))],
    ["", (row) => el("span", {},
      row.state !== "open" && action(t("Open lane"), () => open(row), "plain"),
      row.state !== "closed" && action(t("Close lane"), () => close(row), "plain"))],
  ];
  return section(t("Lanes"), whenLoaded(runQuery("lane-list", { groupName: group }).then(({ lanes }) => [
    table(columns, lanes, t("No lanes.")),
    lanes.every((row) => row.base === group && row.state === "closed") && el("div", { class: "bar" }, action(t("New lane"), () => open())),
  ])));
}
