// The live tail of a topic. The page keeps the position, so brokers store nothing for it.
import { el, fill, section, field, link, number, errorNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery, remembered } from "./ask.js";
import { rowTable, warningNotes } from "./results.js";

const POLL_MS = 1000;
const KEPT_MAX = 200, POLL_MAX = 100;

export function tail(topic, options) {
  const notes = el("div"), list = el("div"), counts = el("p", { class: "soft" }, t("Loading…")), gaps = el("div", { role: "status" });
  let tags = options?.tags ?? "", isPolling = false;
  // The user returns from a message to the same list, which then catches up.
  const before = remembered.get("tail");
  let { rows = [], cursor, received = 0, skipped = 0, isPaused = false } = before?.topic === topic && before.tags === tags ? before : {};
  const leave = () => remembered.set("tail", { topic, tags, rows, cursor, received, skipped, isPaused });
  const draw = () => {
    fill(counts, `${isPaused ? t("Paused") : t("Live")}. ${t("Received:")} ${number(received)}`, received > KEPT_MAX && `. ${t("The list keeps the newest")} ${KEPT_MAX}`);
    fill(gaps, skipped > 0 && el("p", { class: "note warn" }, `${t("Skipped to keep up:")} ${number(skipped)}. `, el("a", { href: link("messages", { topic }) }, t("Find messages"))));
  };
  const drawRows = () => {
    const focused = list.contains(document.activeElement) && document.activeElement.href;
    fill(list, rowTable(rows, undefined, t("Waiting for new messages.")));
    [...list.querySelectorAll("a")].find((anchor) => anchor.href === focused)?.focus({ preventScroll: true });
  };
  const refresh = async () => {
    if (isPaused || isPolling) return;
    isPolling = true;
    try {
      const used = tags;
      const found = await runQuery("message-tail", { topic, subExpression: used, limit: POLL_MAX, cursor });
      // The cursor stays, so the next poll returns these messages again.
      if (isPaused || used !== tags) return;
      cursor = found.cursor;
      received += found.messages.length;
      skipped += found.skipped;
      rows = [...found.messages.reverse(), ...rows].slice(0, KEPT_MAX);
      fill(notes, warningNotes(found.warnings));
      draw();
      if (found.messages.length) drawRows();
    } catch (error) {
      fill(notes, errorNote(error));
      fill(counts);
    } finally {
      isPolling = false;
    }
  };
  const clear = () => {
    [rows, received, skipped] = [[], 0, 0];
    draw();
    drawRows();
  };
  const toggle = () => {
    isPaused = !isPaused;
    fill(pause, isPaused ? t("Resume") : t("Pause"));
    draw();
  };
  const pause = el("button", { type: "button", class: "main", click: toggle }, isPaused ? t("Resume") : t("Pause"));
  const filter = el("input", { name: "tags", value: tags, placeholder: "TagA || TagB" });
  const submit = (event) => {
    event.preventDefault();
    tags = filter.value.trim();
    history.replaceState(null, "", link("tail", topic, tags ? { tags } : {}));
    clear();
  };
  if (isPaused) draw();
  drawRows();
  refresh();
  const form = el("form", { class: "line", submit }, field(t("Tag"), filter), el("button", {}, t("Apply filter")), pause, el("button", { type: "button", click: clear }, t("Clear")));
  const node = el("div", {}, el("h1", {}, t("Live tail"), " ", el("a", { href: link("topic", topic) }, topic)), section("", form, counts, notes, gaps, list));
  return { node, refresh, leave, interval: POLL_MS, title: t("Live tail") };
}
