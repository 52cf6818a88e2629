// The lanes on a group's page: the group itself if it is one, and otherwise those of which it is the base.
import { el, section, field, table, whenLoaded, openDialog, action, link } from "./parts.js";
import { t } from "./words.js";
import "./words-lanes.js";
import { runQuery, change } from "./ask.js";

const states = () => ({ open: [t("open"), "good"], unfinished: [t("unfinished"), "warn"], closed: [t("closed"), "soft"] });
const groupLink = (name) => el("a", { href: link("group", name) }, name);
const input = (label, name, value, placeholder) => field(label, el("input", { name, value: value ?? "", placeholder, required: true }));

/** `topics` returns the topics that the group consumes. */
export function laneSection(group, topics, done) {
  const open = (row) => openDialog({
    title: t("Open lane"),
    text: t("The lane receives the matching messages, and its base skips them. Start the canary afterwards, with the lane as its group."),
    fields: [
      input(t("Lane"), "lane", row?.lane ?? `${group}_gray`),
      input(t("Topics, separated by commas"), "topic", (row?.topics ?? topics().filter((topic) => !topic.startsWith("%"))).join(",")),
      input(t("Condition (SQL92)"), "where", row?.where, "env = 'gray'"),
    ],
    act: (values) => change("lane-open", { groupName: row?.base ?? group, ...values }),
    done,
  });
  const close = (row) => openDialog({
    title: t("Close lane"),
    text: `${row.lane}: ${t("Its base receives all new messages, and those that the lane has not consumed. Some may arrive twice.")}`,
    act: () => change("lane-close", { lane: row.lane }),
    done,
  });
  const columns = [
    [t("Lane"), (row) => groupLink(row.lane), "name"],
    [t("Base"), (row) => groupLink(row.base), "name"],
    [t("State"), (row) => el("span", { class: states()[row.state][1] }, states()[row.state][0])],
    [t("Brokers"), (row) => row.brokerNames.join(", ")],
    [t("Topics"), (row) => row.topics.join(", ")],
    [t("Condition (SQL92)"), (row) => el("code", {}, row.where)],
    ["", (row) => el("span", {},
      row.state !== "open" && action(t("Open lane"), () => open(row), "plain"),
      row.state !== "closed" && action(t("Close lane"), () => close(row), "plain"))],
  ];
  return section(t("Lanes"), whenLoaded(runQuery("lane-list", { groupName: group }).then(({ lanes }) => [
    table(columns, lanes, t("No lanes.")),
    lanes.every((row) => row.base === group && row.state === "closed") && el("div", { class: "bar" }, action(t("New lane"), () => open())),
  ])));
}
