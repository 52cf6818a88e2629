// The settings of topics and groups. Brokers may differ, so a form sends only the fields that the user edited, and
// starts with a value only if every broker is known to have it.
import { el, fill, field, choice, pairs, number, storedText, errorNote, causeLines } from "./parts.js";
import { openDialog } from "./dialogs.js";
import { t } from "./words.js";
import { runQuery, change, clusters, brokers as allBrokers } from "./ask.js";
import { parseExact, stringifyExact } from "./exact.js";

const yesOrNo = () => [[true, t("yes")], [false, t("no")]];

/** Each field is `[key, title, type, initial value]`. The type is a list of choices, "json" or a number's minimum. */
const FIELDS = {
  topic: () => [
    ["writeQueueNums", t("Write queues"), 0, 8],
    ["readQueueNums", t("Read queues"), 0, 8],
    ["perm", t("Permission"), [[6, t("read and write")], [4, t("read only")], [2, t("write only")], [0, t("none")]], 6],
    ["order", t("Ordered (fixed queues on the name servers)"), yesOrNo(), false],
    ["topicSysFlag", t("Unit flags"), 0, 0],
  ],
  group: () => [
    ["consumeEnable", t("Consumption enabled"), yesOrNo(), true],
    ["consumeMessageOrderly", t("Ordered delivery"), yesOrNo(), false],
    ["consumeBroadcastEnable", t("Broadcasting allowed"), yesOrNo(), true],
    ["consumeFromMinEnable", t("May start from the oldest message"), yesOrNo(), true],
    ["notifyConsumerIdsChangedEnable", t("Notify consumers of membership changes"), yesOrNo(), true],
    ["retryMaxTimes", t("Maximum retries"), -1, 16],
    ["retryQueueNums", t("Retry queues"), 0, 1],
    ["consumeTimeoutMinute", t("Consume timeout (minutes)"), 0, 15],
    ["brokerId", t("Broker ID to read from"), 0, 0],
    ["whichBrokerWhenConsumeSlowly", t("Broker ID to read from when lagging"), 0, 1],
    ["groupRetryPolicy", t("Retry policy (JSON)"), "json", { type: "CUSTOMIZED" }],
  ],
};

/** Returns the settings on each broker that has this topic or group, or that failed to respond. */
export const loadSettings = (kind, name) => runQuery(`${kind}-settings`, { name });

/** The clusters that have a topic or group, from the result of `loadSettings`. */
export const clustersOf = (brokers) => [...new Set(brokers.filter(({ config }) => config).map(({ clusterName }) => clusterName))];

export const nounOf = (kind) => (kind === "topic" ? t("Topic") : t("Group"));

/** Of several clusters, none is preselected. */
export function clusterField(known, more = []) {
  const input = choice("clusterName", [...(known.length > 1 ? [["", t("Choose a cluster")]] : []), ...known.map((name) => [name, name]), ...more]);
  input.required = true;
  return field(t("Cluster"), input);
}

const TTL = "message.ttl";
/** The attributes that have their own field or button. */
const MANAGED = /^(message\.ttl|consume\.(paused|excluded)|lane\..*)$/;

const units = () => [[1, t("seconds")], [60, t("minutes")], [3600, t("hours")], [86400, t("days")]];
const unitOf = (seconds) => units().findLast(([size]) => seconds % size === 0) ?? units()[0];
const expiryText = (seconds) => (seconds ? `${number(seconds / unitOf(seconds)[0])} ${unitOf(seconds)[1]}` : t("never"));

const attributeLines = ({ attributes }) => Object.entries(attributes).filter(([key]) => key !== TTL).map(([key, value]) => el("div", {}, storedText(`${key}=${value}`)));

/** Shows the settings once for all brokers that agree. */
export function settingsView(kind, brokers) {
  const variants = new Map();
  for (const broker of brokers.filter(({ config }) => config)) {
    const key = stringifyExact(broker.config);
    variants.set(key, [...variants.get(key) ?? [], broker]);
  }
  const text = (type, value) => (Array.isArray(type) && type.find(([own]) => own === value)?.[1]) || stringifyExact(value);
  const rows = (config) => [
    ...FIELDS[kind]().map(([key, title, type]) => [title, text(type, config[key])]),
    [t("Messages expire after"), kind === "topic" ? expiryText(config.attributes[TTL]) : ""],
    [t("Attributes"), attributeLines(config).length > 0 ? attributeLines(config) : ""],
  ];
  const causes = brokers.filter(({ error }) => error).map(({ brokerName, error }) => ({ server: brokerName, text: error }));
  return [
    variants.size > 1 && el("p", { class: "warn" }, t("The settings differ between brokers.")),
    [...variants.values()].map((same) => [
      el("h3", {}, same.map(({ clusterName, brokerName }) => `${clusterName} / ${brokerName}`).join(", ")),
      pairs(rows(same[0].config)),
    ]),
    causes.length > 0 && errorNote({ causes }),
  ];
}

/** Stands for the value of an attribute that is not the same on all brokers. */
const MIXED = "…";

/** The inputs for a topic's expiry. `edits()` returns the attribute edits. */
function expiryEditor(configs, differs) {
  const values = new Set(configs.map((config) => config && (config.attributes[TTL] ?? "never")));
  const start = values.size === 1 ? [...values][0] ?? "" : "", size = Number(start) ? unitOf(start)[0] : undefined;
  const options = [...(start ? [] : [["", differs]]), ["never", t("never")], ...units().map(([own, title]) => [String(own), title])];
  const unit = choice("expiryUnit", options, String(size ?? start));
  const amount = el("input", { name: "expiry", type: "number", min: 1, required: true, value: size ? start / size : "", "aria-label": t("Messages expire after") });
  const update = () => { amount.hidden = amount.disabled = !Number(unit.value); };
  unit.addEventListener("change", update);
  update();
  const edits = () => {
    const wanted = amount.disabled ? unit.value : String(amount.value * unit.value);
    return wanted === start ? [] : [wanted === "never" ? `-${TTL}` : `+${TTL}=${wanted}`];
  };
  unit.ariaLabel = t("Messages expire after");
  return { node: field(t("Messages expire after"), el("div", { class: "amount" }, amount, unit)), edits };
}

/**
 * Builds the inputs for these configurations, of which a broker that did not respond has none. `edits()` returns the
 * options for what the user has changed.
 */
function editor(kind, fields, configs) {
  const differs = configs.every(Boolean) ? t("differs between brokers") : t("unknown on some brokers");
  const inputs = fields.map(([key, title, type]) => {
    const values = new Set(configs.map((config) => stringifyExact(config?.[key])));
    const start = values.size === 1 ? [...values][0] : "";
    let input;
    if (Array.isArray(type)) {
      const options = type.map(([value, text]) => [stringifyExact(value), text]);
      input = choice(key, options.some(([value]) => value === start) ? options : [[start, start || differs], ...options], start);
    } else {
      input = el("input", { name: key, value: start, required: start !== "", placeholder: !start && differs, ...(type === "json" ? {} : { type: "number", min: type }) });
    }
    return { key, title, start, input };
  });
  const shown = [...new Set(configs.flatMap((config) => Object.keys(config?.attributes ?? {})))].filter((key) => !MANAGED.test(key)).map((key) => {
    const values = new Set(configs.map((config) => config?.attributes[key]));
    return `${key}=${values.size === 1 ? [...values][0] : MIXED}`;
  });
  const attributes = el("textarea", { name: "attributes", class: "short", value: shown.join("\n") });
  const expiry = kind === "topic" ? expiryEditor(configs, differs) : undefined;
  const edits = () => {
    const edited = inputs.filter(({ input, start }) => input.value !== start);
    const set = Object.fromEntries(edited.map(({ key, title, input }) => {
      try { return [key, parseExact(input.value.replace(/^0+(?=\d)/, ""))]; } catch (error) { throw new Error(`${title}: ${t("This is not valid JSON.")}`, { cause: error }); }
    }));
    const lines = attributes.value.split("\n").map((line) => line.trim()).filter(Boolean);
    const keyOf = (line) => line.split("=")[0];
    const added = lines.filter((line) => !shown.includes(line)).map((line) => `+${line}`);
    const removed = shown.map(keyOf).filter((key) => !lines.map(keyOf).includes(key)).map((key) => `-${key}`);
    return { set: edited.length ? stringifyExact(set) : "", attributes: [...added, ...removed, ...expiry?.edits() ?? []].join(",") };
  };
  const node = [el("div", { class: "fields" }, inputs.map(({ title, input }) => field(title, input)), expiry?.node), field(t("Attributes, one KEY=VALUE per line"), attributes)];
  return { node, edits };
}

/** The parts of a dialog that saves settings. Only mqadmin judges their dangers, in a dry run. */
function saving(command, optionsOf) {
  const effects = {
    strands: t("Consumers will not be able to read some stored messages."),
    reorders: t("Messages can be delivered out of order."),
    expires: t("Stored messages can expire, and that cannot be undone."),
    deletes: t("Data will be deleted, and that cannot be undone."),
  };
  const check = async (values) => {
    const { dangers } = JSON.parse(await change(command, { ...optionsOf(values), "dry-run": true }));
    return Object.entries(Object.groupBy(dangers, ({ kind }) => kind)).map(([kind, same]) => el("div", { class: "note warn", "data-kind": kind },
      el("b", {}, effects[kind]), el("span", { class: "fix" }, causeLines(same, ""))));
  };
  const outcome = (result) => {
    const { name, brokers } = JSON.parse(result);
    return t("{name} was saved. Masters that have the change: {count}", { name, count: brokers.length });
  };
  return { check, anyway: t("Save anyway"), act: (values) => change(command, optionsOf(values)), outcome };
}

/** Whether every replica group of a cluster has this topic or group. */
async function existsIn(cluster, kind, name) {
  const [settings, all] = await Promise.all([loadSettings(kind, name), allBrokers()]);
  return all.every(({ clusterName, brokerName }) => clusterName !== cluster || settings.some((row) => row.brokerName === brokerName && row.config));
}

export async function createDialog(kind, title, done) {
  const fields = FIELDS[kind]();
  const { node, edits } = editor(kind, fields, [{ attributes: {}, ...Object.fromEntries(fields.map(([key, , , initial]) => [key, initial])) }]);
  openDialog({
    title,
    text: t("It is created on every master of the cluster."),
    fields: [field(t("Name"), el("input", { name: kind, required: true })), clusterField(await clusters()), node],
    ...saving(`${kind}-add`, (values) => ({ name: values[kind], clusterName: values.clusterName, ...edits() })),
    wasDone: (error, values) => / already exists on /.test(error.message) && existsIn(values.clusterName, kind, values[kind]).catch(() => false),
    done,
  });
}

export async function editDialog(kind, name, reload) {
  const brokers = await loadSettings(kind, name);
  const cluster = clusterField(clustersOf(brokers)), scopes = el("div"), container = el("div");
  let current;
  const draw = (selected, isOneBroker) => {
    // The name servers keep one order configuration for all brokers.
    current = editor(kind, FIELDS[kind]().filter(([key]) => !isOneBroker || key !== "order"), selected.map(({ config }) => config));
    fill(container, selected.length > 0 && current.node);
  };
  const drawScopes = () => {
    const own = brokers.filter(({ clusterName }) => clusterName === cluster.control.value);
    const scope = choice("brokerName", [["", t("all brokers")], ...own.map(({ brokerName }) => [brokerName, brokerName])]);
    const drawFields = () => draw(own.filter(({ brokerName }) => !scope.value || brokerName === scope.value), scope.value);
    scope.addEventListener("change", drawFields);
    fill(scopes, own.length > 0 && field(t("Broker"), scope));
    drawFields();
  };
  cluster.addEventListener("change", drawScopes);
  drawScopes();
  openDialog({
    title: t("Edit"),
    target: [[nounOf(kind), name]],
    text: t("Only the fields that you edit are changed."),
    fields: [el("div", { class: "fields" }, cluster, scopes), container],
    ...saving(`${kind}-edit`, ({ clusterName, brokerName }) => {
      const edits = current.edits();
      if (!edits.set && !edits.attributes) throw new Error(t("No field was edited, so nothing was saved."));
      return { name, clusterName, brokerName, ...edits };
    }),
    reload,
  });
}
