// The dialog that resets a group's offsets, in a whole topic or in one queue.
import { el, fill, field, choice, pairs, number, localNow, errorNote, causeLines } from "./parts.js";
import { openDialog } from "./dialogs.js";
import { t } from "./words.js";
import { change } from "./ask.js";
import { isOutage } from "./explain.js";
import { loadSettings, clustersOf, clusterField } from "./settings.js";

const DAY_MS = 86400000;

function effectText({ repeated, skipped }) {
  if (repeated === null) return t("The group has no offset in some queues, so the effect is unknown.");
  return `${t("Messages that would repeat")}: ${number(repeated)} · ${t("Messages that would be skipped")}: ${number(skipped)}`;
}

/** The warning about a reset that skips messages, or may do so. `dryRun` resolves to its effect. */
async function warnings(dryRun) {
  const warning = (detail) => [el("div", { class: "note warn", "data-kind": "skips" }, el("b", {}, t("The group will not receive the messages that the reset skips.")), el("span", { class: "fix" }, detail))];
  try {
    const effect = await dryRun;
    return effect.skipped === 0 ? [] : warning(effectText(effect));
  } catch (error) {
    if (!isOutage(error)) throw error;
    return warning([t("Their number is unknown."), causeLines(error.causes)]);
  }
}

/** The scope is either `queue`, a row of the group's progress, or one of `topics`. */
export async function resetDialog(group, { topics, queue }, reload) {
  const targets = [["time", t("a point in time")], queue && ["offset", t("an offset")], ["0", t("the oldest message")], ["now", t("the end (skip the backlog)")]];
  const to = choice("to", targets.filter(Boolean)), detail = el("div");
  const inputs = {
    time: field(t("Time"), el("input", { name: "at", type: "datetime-local", step: 1, required: true, value: localNow(-3600000), max: localNow(DAY_MS) })),
    offset: queue && field(t("Offset of the next message to consume"), el("input", { name: "offset", type: "number", min: 0, required: true })),
  };
  to.addEventListener("change", () => fill(detail, inputs[to.value]));
  fill(detail, inputs.time);
  const topicChoice = () => el("select", { name: "topic", required: true }, topics.length !== 1 && el("option", { value: "" }, t("Choose a topic")), topics.map((topic) => el("option", { value: topic }, topic)));
  const scope = queue
    ? pairs([[t("Consumer offset"), number(queue.consumerOffset)], [t("Broker offset"), number(queue.brokerOffset)]])
    : el("div", { class: "fields" }, clusterField(clustersOf(await loadSettings("group", group))), field(t("Topic"), topicChoice()));
  const run = async ({ topic, clusterName, at, offset }, { earlier, isDry }) => {
    // mqadmin checks a date against the server's clock, but takes any number of milliseconds.
    const date = (time) => time && new Date(time).toISOString();
    // A repeat does not skip the messages that have arrived since the first attempt.
    const timestamp = { time: date(at), offset: 0, now: date(earlier?.time) }[to.value] ?? to.value;
    const place = queue ? { topic: queue.topic, broker: queue.brokerName, queue: queue.queueId } : { topic, cluster: clusterName };
    return JSON.parse(await change("resetOffsetByTime", { group, timestamp, offset, ...place, "dry-run": isDry }));
  };
  const effect = el("p", { role: "status" });
  const preview = async () => {
    const values = () => Object.fromEntries(new FormData(to.form)), asked = JSON.stringify(values());
    if (!to.form.reportValidity()) return;
    const shown = await run(values(), { earlier: dialog.earlierWith(values()), isDry: true }).then(effectText, errorNote);
    // The counts of another target would mislead.
    if (asked === JSON.stringify(values())) fill(effect, shown);
  };
  const dialog = openDialog({
    title: queue ? t("Reset queue") : t("Reset offsets"),
    target: [[t("Group"), group], ...(queue ? [[t("Topic"), queue.topic], [t("Broker"), queue.brokerName], [t("Queue"), queue.queueId]] : [])],
    text: queue
      ? t("Only this queue changes. Later messages are redelivered; earlier messages are skipped.")
      : t("All consumers of the group resume from this position. Later messages are redelivered; earlier messages are skipped."),
    fields: [scope, field(t("Reset to"), to), detail, el("button", { type: "button", click: preview }, t("Preview")), effect],
    danger: true,
    check: (values, earlier) => warnings(run(values, { earlier, isDry: true })),
    anyway: t("Reset anyway"),
    act: (values, earlier) => run(values, { earlier }),
    outcome: ({ offsets }, { topic }) => (queue
      ? t("The group continues at offset {offset}.", { offset: number(offsets.find((row) => row.queueId === queue.queueId)?.offset) })
      : t("Queues of {topic} that were reset: {count}", { topic, count: number(offsets.length) })),
    reload,
  });
  dialog.addEventListener("input", () => fill(effect));
}
