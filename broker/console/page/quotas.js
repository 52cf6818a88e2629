// Quotas and their usage on each master.
import { el, fill, section, field, choice, number, bytes, whenLoaded, searchBox, storedText } from "./parts.js";
import { action, openDialog } from "./dialogs.js";
import { list } from "./lists.js";
import { t } from "./words.js";
import { runQuery, change, isRestricted } from "./ask.js";
import { explained } from "./explain.js";
import { ofCluster } from "./users.js";

const kinds = () => ({ topic: t("Topic"), group: t("Group"), user: t("User") });
const directions = () => ({ send: t("send"), consume: t("consume") });
const usage = (show, rate, limit) => `${show(rate ?? 0)} / ${limit === undefined ? "∞" : show(limit)}`;

const limitFields = (quota) => [
  field(t("Messages per second (empty for no limit)"), el("input", { name: "messages", type: "number", min: 1, value: quota?.messagesPerSecond ?? "" })),
  field(t("Bytes per second (empty for no limit)"), el("input", { name: "bytes", type: "number", min: 1, value: quota?.bytesPerSecond ?? "" })),
];

async function update(options) {
  if (!options.messages && !options.bytes) throw new Error(t("Enter at least one limit."));
  await change("quota-update", options);
}

export const quotas = (options) => ofCluster("quotas", t("Quotas"), options, (clusterName) => {
  const container = el("div");
  let all;
  const query = () => runQuery("quota-list", { clusterName });
  const load = () => { all = query(); draw(); };
  const scope = (row) => field(t("Broker"), choice("brokerAddr", [["", t("all brokers")], [row.broker, row.broker]]));
  const select = (row, values) => ({ clusterName: values.brokerAddr ? "" : clusterName, [row.kind]: row.name, direction: row.direction, ...values });
  const targetOf = (row) => [[kinds()[row.kind], row.name], [t("Direction"), directions()[row.direction]], [t("Cluster"), clusterName]];
  const saved = { outcome: () => t("The quota was saved."), reload: load };
  const edit = (row) => openDialog({ title: t("Edit"), target: targetOf(row), fields: [scope(row), limitFields(row)], act: (values) => update(select(row, values)), ...saved });
  const remove = (row) => openDialog({
    title: t("Delete"),
    target: targetOf(row),
    text: t("This quota will no longer limit the traffic."),
    fields: [scope(row)],
    danger: true,
    act: (values) => change("quota-delete", select(row, values)),
    wasDone: (error) => /^no broker has such a quota/.test(error.message),
    outcome: () => t("It was deleted."),
    reload: load,
  });
  const create = () => openDialog({
    title: t("New quota"),
    target: [[t("Cluster"), clusterName]],
    text: t("It is created on every master of the cluster."),
    fields: [field(t("Type"), choice("kind", Object.entries(kinds()))), field(t("Name"), el("input", { name: "name", required: true })), field(t("Direction"), choice("direction", Object.entries(directions()))), limitFields()],
    act: async ({ kind, name, ...values }) => {
      const existing = (await query()).filter((row) => row.kind === kind && row.name === name.trim() && row.direction === values.direction);
      // An equal quota may be from an attempt that missed a master.
      const differs = (row) => Number(row.messagesPerSecond ?? 0) !== Number(values.messages) || Number(row.bytesPerSecond ?? 0) !== Number(values.bytes);
      if (existing.some(differs)) throw new Error(t("This quota already exists. Edit it instead."));
      await update({ clusterName, [kind]: name.trim(), ...values });
    },
    ...saved,
  });
  const view = list("quotas", [
    [t("Name"), (row) => el("span", {}, storedText(row.name), row.inactive && el("div", { class: "warn" }, explained(row.inactive, t("Not in effect:")))), "name", (row) => row.name],
    [t("Type"), (row) => kinds()[row.kind], "", (row) => row.kind],
    [t("Direction"), (row) => directions()[row.direction], "", (row) => row.direction],
    [t("Broker"), (row) => row.broker, "", (row) => row.broker],
    [t("Messages / s"), (row) => usage(number, row.messageRate, row.messagesPerSecond), "n", (row) => row.messageRate],
    [t("Bytes / s"), (row) => usage(bytes, row.byteRate, row.bytesPerSecond), "n", (row) => row.byteRate],
    [t("Delayed"), (row) => number(row.delayed), "n", (row) => row.delayed],
    [t("Refused"), (row) => number(row.refused), "n", (row) => row.refused],
    [t("Dropped"), (row) => number(row.dropped), "n", (row) => row.dropped],
    ["", (row) => !isRestricted() && el("span", {}, action(t("Edit"), () => edit(row), "plain"), action(t("Delete"), () => remove(row), "plain"))],
  ], { whenEmpty: t("No quotas.") });
  const matches = ({ name }) => name.toLowerCase().includes(filter.value.trim().toLowerCase());
  const draw = () => fill(container, whenLoaded(all.then((found) => view.show(found.filter(matches)))));
  const filter = searchBox(t("Filter by name"), draw);
  load();
  return section("", el("div", { class: "bar" }, filter, el("span", { class: "fill" }), action(t("Refresh"), load), !isRestricted() && action(t("New quota"), create, "main")), container);
});
