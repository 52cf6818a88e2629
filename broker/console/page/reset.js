// The dialog that resets a group's offsets, in a whole topic or in one queue.
import { el, fill, field, choice, pairs, number, openDialog, localNow, errorNote } from "./parts.js";
import { t } from "./words.js";
import { change } from "./ask.js";

const DAY_MS = 86400000;

function effectText({ repeated, skipped }) {
  if (repeated === null) return t("The group has no offset in some queues, so the effect is unknown.");
  return `${t("Messages that would repeat")}: ${number(repeated)} · ${t("Messages that would be skipped")}: ${number(skipped)}`;
}

/** The scope is either `queue`, a row of the group's progress, or one of `topics`. */
export function resetDialog(group, { topics, queue }, done) {
  const targets = [["time", t("a point in time")], queue && ["offset", t("an offset")], ["0", t("the oldest message")], ["now", t("the end (skip the backlog)")]];
  const to = choice("to", targets.filter(Boolean)), detail = el("div");
  const inputs = {
    time: field(t("Time"), el("input", { name: "at", type: "datetime-local", step: 1, required: true, value: localNow(-3600000), max: localNow(DAY_MS) })),
    offset: queue && field(t("Offset of the next message to consume"), el("input", { name: "offset", type: "number", min: 0, required: true })),
  };
  to.addEventListener("change", () => fill(detail, inputs[to.value]));
  fill(detail, inputs.time);
  const scope = queue
    ? pairs([
      [t("Topic"), queue.topic], [t("Broker"), queue.brokerName], [t("Queue"), queue.queueId],
      [t("Consumer offset"), number(queue.consumerOffset)], [t("Broker offset"), number(queue.brokerOffset)],
    ])
    : field(t("Topic"), el("select", { name: "topic", required: true }, topics.map((topic) => el("option", { value: topic }, topic))));
  const run = ({ topic, at, offset }, more) => {
    // mqadmin checks a date against the server's clock, but takes any number of milliseconds.
    const timestamp = { time: at && new Date(at).toISOString(), offset: 0 }[to.value] ?? to.value;
    const place = queue ? { topic: queue.topic, broker: queue.brokerName, queue: queue.queueId } : { topic };
    return change("resetOffsetByTime", { group, timestamp, offset, ...place, ...more });
  };
  const effect = el("p", { role: "status" });
  const preview = async () => {
    const values = () => Object.fromEntries(new FormData(to.form)), asked = JSON.stringify(values());
    if (!to.form.reportValidity()) return;
    const shown = await run(values(), { "dry-run": true }).then((text) => effectText(JSON.parse(text)), errorNote);
    // The counts of another target would mislead.
    if (asked === JSON.stringify(values())) fill(effect, shown);
  };
  const dialog = openDialog({
    title: queue ? t("Reset queue") : t("Reset offsets"),
    text: queue
      ? t("Only this queue changes. Later messages are redelivered; earlier messages are skipped.")
      : t("All consumers of the group resume from this position. Later messages are redelivered; earlier messages are skipped."),
    fields: [scope, field(t("Reset to"), to), detail, el("button", { type: "button", click: preview }, t("Preview")), effect],
    danger: true,
    act: (values) => run(values),
    done,
  });
  dialog.addEventListener("input", () => fill(effect));
}
