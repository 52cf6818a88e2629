// Every change goes through a dialog of this file. It names the target, asks about dangers, runs once at a time, and
// reports the result even if the user has closed it or left the page meanwhile.
import { el, fill, field, pairs, errorNote, storedText } from "./parts.js";
import { t } from "./words.js";
import { isUncertain } from "./explain.js";
import "./words-actions.js";

const outcomes = document.getElementById("outcomes");
let clockAheadMs = 0;

/** Records the broker's time. The browser's clock may differ, and must not decide which messages a change affects. */
export const noteServerTime = (now) => { clockAheadMs = now - Date.now(); };

/** Shows a result above the page, until the user dismisses it or moves on. `kind` is good, warn or bad. */
export function report(kind, heading, content) {
  const dismiss = el("button", { class: "plain", click: () => note.remove() }, t("Close"));
  const note = el("div", { class: `note outcome ${kind}`, "data-page": location.hash }, el("div", {}, el("b", {}, heading), el("div", {}, content)), dismiss);
  outcomes.append(note);
}

/** Removes the results, except those that were reported on `page`. */
export function clearOutcomes(page) {
  for (const note of [...outcomes.children]) if (note.dataset.page !== page) note.remove();
}

/** A button that ignores clicks while `work` runs, such as the lookup that fills a form, and reports its failure. */
export function action(title, work, kind) {
  let isRunning = false;
  const click = async () => {
    if (isRunning) return;
    isRunning = true;
    try {
      await work();
    } catch (error) {
      clearOutcomes();
      report("bad", title, errorNote(error));
    }
    isRunning = false;
  };
  return el("button", { class: kind, click }, title);
}

function showModal(title, content) {
  const opener = document.activeElement;
  const close = () => {
    dialog.remove();
    // A refresh may have replaced the row whose button opened the dialog.
    if (!opener.isConnected && opener.ariaLabel) document.querySelector(`button[aria-label="${CSS.escape(opener.ariaLabel)}"]`)?.focus();
  };
  const dialog = el("dialog", { "aria-label": title, close }, content);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Opens a dialog with warnings, and resolves to whether the user accepts them. */
const accepts = (title, target, warnings) => new Promise((resolve) => {
  openDialog({ title, target, fields: warnings, danger: true, act: () => resolve(true) }).addEventListener("close", () => resolve(false));
});

const failureNotes = (error, mayHaveChanged) => [errorNote(error), mayHaveChanged && el("p", { class: "note warn" }, t("There was no response, so the change may have been made nevertheless."))];

/**
 * Opens a form dialog, which stays open if its change fails.
 * - `target` lists the names and values of what it changes. If `confirmation` is set, the user must type it.
 * - `check(values, earlier)` resolves to warnings, which the user must accept with a button that is titled `anyway`.
 * - `act(values, earlier)` makes the change. If the same values have failed before, `earlier` has the broker's `time` of
 *   the first attempt, and whether any attempt `isUncertain`.
 * - `wasDone(error, values)` resolves to whether the failure of a repeat shows that an uncertain attempt has made the change.
 * - `outcome(result, values)` returns the text that reports a success, or `{ warning }`.
 * - `done(result, values)` runs after a success. `reload` also runs after a failure, which may have made part of the change.
 * The returned dialog has the method `earlierWith(values)`, for previews.
 */
export function openDialog({ title, target = [], text, fields = [], confirmation, danger, check, anyway, act, wasDone, outcome, done, reload }) {
  const note = el("div"), page = location.hash;
  let isRunning = false, earlier;
  const typed = confirmation && el("input", { autocomplete: "off", input: () => enable() });
  const submitButton = el("button", { class: danger ? "danger" : "main", type: "submit" }, title);
  const cancel = el("button", { type: "button", click: () => dialog.close() }, t("Cancel"));
  const enable = () => { submitButton.disabled = isRunning || Boolean(typed && typed.value !== confirmation); };
  const earlierWith = (values) => (earlier?.key === JSON.stringify(values) ? earlier : undefined);
  const succeed = (heading, values, result, shown) => {
    dialog.close();
    if (location.hash === page) done?.(result, values);
    if (shown) report(shown.warning ? "warn" : "good", heading, shown.warning ?? shown);
  };
  const run = async (values) => {
    const chosen = values.clusterName ? [...target, [t("Cluster"), values.clusterName]] : target;
    const heading = [title, ...chosen.map(([, value]) => value)].join(" · ");
    let time;
    earlier = earlierWith(values);
    try {
      const warnings = await check?.(values, earlier) ?? [];
      if (!dialog.open) return;
      if (warnings.length > 0 && !await accepts(anyway, chosen, warnings)) return fill(note, errorNote(new Error(t("Nothing was changed."))));
      // The request cannot be taken back.
      fill(cancel, t("Close"));
      time = Date.now() + clockAheadMs;
      const result = await act(values, earlier);
      succeed(heading, values, result, outcome?.(result, values));
    } catch (error) {
      if (earlier?.isUncertain && await wasDone?.(error, values)) {
        succeed(heading, values, undefined, t("The change was already made, probably by the earlier attempt."));
      } else {
        // A check that fails has changed nothing, and is no attempt.
        const mayHaveChanged = Boolean(time) && isUncertain(error);
        if (time) earlier = { key: JSON.stringify(values), time, ...earlier, isUncertain: earlier?.isUncertain || mayHaveChanged };
        if (dialog.open) fill(note, failureNotes(error, mayHaveChanged));
        else report("bad", heading, failureNotes(error, mayHaveChanged));
        submitButton.scrollIntoView({ block: "nearest" });
        if (!error.done?.length && !mayHaveChanged) return;
      }
    }
    if (location.hash === page) reload?.();
  };
  const submit = async (event) => {
    event.preventDefault();
    if (submitButton.disabled) return;
    isRunning = true;
    enable();
    fill(note);
    await run(Object.fromEntries(new FormData(form)));
    isRunning = false;
    enable();
    fill(cancel, t("Cancel"));
  };
  const form = el("form", { submit }, el("h2", {}, title), target.length > 0 && el("div", { class: "target" }, pairs(target)), text && el("p", {}, text), fields,
    confirmation && field([t("Type this to confirm:"), " ", storedText(confirmation)], typed), note, el("div", { class: "bar" }, cancel, submitButton));
  enable();
  outcomes.querySelector(".outcome.good")?.remove();
  const dialog = showModal(title, form);
  return Object.assign(dialog, { earlierWith });
}
