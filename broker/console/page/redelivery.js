// Redelivers selected dead letters of a group, or all in batches. The brokers record each, so any browser can continue.
import { el, fill, pairs, number, openDialog, errorNote, loadingNote, action } from "./parts.js";
import { t } from "./words.js";
import { change, ApiError } from "./ask.js";
import { isUncertain } from "./explain.js";
import { clusterField } from "./settings.js";
import { warningNotes } from "./results.js";
import "./words-dead.js";

const BATCH = 200;

const checkbox = (name, text, required) => el("p", {}, el("label", {}, el("input", { type: "checkbox", name, required }), " ", text));
const toTopicField = () => checkbox("toTopic", t("Send to the original topic instead, where all its groups receive them (for ordered or pop consumers)"));
const effectText = () => `${t("They are redelivered to this group only, and remain in this list.")} ${t("Dead letters that were already redelivered are not sent again.")}`;
const skippedText = (count) => `${t("Skipped, because their original topic is unknown or deleted:")} ${number(count)}`;
const repeatedText = (count) => `${t("Not sent, because they were already redelivered:")} ${number(count)}`;

/** Resolves to the report of a redelivery, even if that did only part of its work. */
const redeliver = (options) => change("redeliver", options).then(JSON.parse, (error) => (error.document?.messages ? error.document : Promise.reject(error)));

/** Opens the dialog for the dead letters with these IDs. `settled` gets the IDs that no longer wait, and `reload` runs after each attempt. */
export function redeliverSelected(group, ids, { settled, reload }) {
  let isRewound = false, sent = 0;
  openDialog({
    title: t("Redeliver"),
    target: [[t("Group"), group], [t("Dead letters"), number(ids.length)]],
    text: effectText(),
    fields: [toTopicField(), checkbox("again", t("Also send those that were redelivered before"))],
    act: async ({ toTopic, again }) => {
      const options = { group, msgId: ids.join(","), "to-topic": Boolean(toTopic) };
      try {
        // As a step of its own, it is not repeated when the response to the sending is lost.
        if (again && !isRewound) await change("redeliver", { ...options, again: true, limit: 0 });
        isRewound ||= Boolean(again);
        const { messages, alreadyRedelivered, skipped, failure } = await redeliver(options);
        const done = [...messages.map((row) => row.offsetMessageId), ...alreadyRedelivered];
        // A broker without a record of them would send them again.
        ids = ids.filter((id) => !done.includes(id));
        sent += messages.length;
        settled(done);
        if (failure) throw new ApiError(failure.cause, failure.fix);
        return [alreadyRedelivered.length > 0 && repeatedText(alreadyRedelivered.length), skipped.length > 0 && skippedText(skipped.length)].filter(Boolean);
      } finally {
        reload();
      }
    },
    outcome: (remarks) => {
      const text = [`${t("Redelivered:")} ${number(sent)}`, ...remarks].join(" · ");
      return remarks.length > 0 ? { warning: text } : text;
    },
  });
}

/** Sends batches until none is left or `run.isStopped`. Updates `run`, and calls `onBatch` after each. */
async function sendBatches(run, { again, ...options }, onBatch) {
  // The first batch fixes the end, because a message that fails again becomes a new dead letter.
  let until;
  do {
    const batch = await redeliver({ ...options, all: true, limit: BATCH, until, again: again && !until });
    until = batch.until;
    run.sent += batch.messages.length;
    run.repeated += batch.alreadyRedelivered.length;
    run.skipped += batch.skipped.length;
    run.remaining = batch.remaining;
    run.warnings.push(...(batch.warnings ?? []));
    if (batch.failure) throw new ApiError(batch.failure.cause, batch.failure.fix);
    onBatch();
  } while (run.remaining > 0 && !run.isStopped);
}

const progressText = ({ clusterName, sent, repeated, skipped, remaining }) => `${clusterName} · ${t("Redelivered:")} ${number(sent)} / ${number(sent + repeated + skipped + remaining)}`;

function outcome(run, error) {
  const isDone = !error && run.remaining === 0;
  return [
    el("p", { class: isDone && !run.skipped && !run.warnings.length ? "good" : "warn" }, progressText(run), " · ", isDone ? t("Finished.") : t("Stopped. Redeliver all continues with the rest.")),
    error && isUncertain(error) && el("p", { class: "warn" }, t("The last response was lost, so more may have been redelivered.")),
    run.repeated > 0 && el("p", { class: "soft" }, repeatedText(run.repeated)),
    run.skipped > 0 && el("p", { class: "note warn" }, skippedText(run.skipped)),
    ...warningNotes(run.warnings),
    error && errorNote(error),
  ];
}

/** The parts of the dialog that depend on the counts of the chosen cluster. */
const effectFields = ({ count, pending }) => [
  el("div", { class: "note effect" }, pairs([[t("Left to redeliver"), number(pending)]])),
  count > pending && checkbox("again", `${t("Also send those that were redelivered before:")} ${number(count - pending)}`, pending === 0),
];

/** The counts of a group's dead letters, which `loadCounts` resolves to, and the button that redelivers them. `onCounts` gets the latest. */
export function redeliverAll(group, loadCounts, onCounts) {
  const counts = el("div", { class: "fill" }, t("Loading…")), status = el("div", { role: "status", tabindex: -1 });
  let run, latest = 0;
  const refresh = async () => {
    const own = ++latest, loaded = await loadCounts().catch((error) => ({ error })), { count, pending, error } = loaded;
    if (own !== latest) return;
    onCounts(loaded);
    fill(counts, error ? loadingNote(error) : [`${t("Dead letters")}: `, el("b", {}, number(count)), ` · ${t("Left to redeliver")}: `, el("b", {}, number(pending))]);
    button.disabled = Boolean(run) || !count;
  };
  const stop = () => { if (run) run.isStopped = true; };
  const start = async (options, remaining) => {
    if (run) return;
    run = { clusterName: options.clusterName, sent: 0, repeated: 0, skipped: 0, warnings: [], remaining };
    const bar = el("progress", { "aria-label": t("Redeliver all") }), text = el("span", {}, progressText(run));
    const stopButton = el("button", { click: () => { stop(); fill(stopButton, t("Stopping…")); } }, t("Stop"));
    fill(status, el("div", { class: "bar" }, bar, text, stopButton));
    button.disabled = true;
    stopButton.focus();
    const error = await sendBatches(run, options, () => {
      Object.assign(bar, { max: run.sent + run.remaining || 1, value: run.sent });
      fill(text, progressText(run));
      refresh();
    }).catch((failure) => failure);
    if (status.contains(document.activeElement)) status.focus();
    fill(status, outcome(run, error));
    run = undefined;
    refresh();
  };
  const button = action(t("Redeliver all"), async () => {
    const known = (await loadCounts()).clusters.filter(({ count }) => count > 0);
    const cluster = clusterField(known.map(({ clusterName }) => clusterName)), effect = el("div");
    const chosen = () => known.find(({ clusterName }) => clusterName === cluster.control.value);
    const draw = () => fill(effect, chosen() && effectFields(chosen()));
    cluster.addEventListener("change", draw);
    draw();
    openDialog({
      title: t("Redeliver all"),
      target: [[t("Group"), group]],
      text: `${effectText()} ${t("Leaving this page stops the redelivery.")}`,
      fields: [cluster, effect, toTopicField()],
      act: (values) => values,
      done: ({ clusterName, toTopic, again }) => start({ group, clusterName, "to-topic": Boolean(toTopic), again: Boolean(again) }, chosen()[again ? "count" : "pending"]),
    });
  }, "main");
  refresh();
  return { node: el("div", { class: "redelivery" }, el("div", { class: "bar" }, counts, button), status), refresh, stop };
}
