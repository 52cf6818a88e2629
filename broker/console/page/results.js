// Lists of messages: the table, warnings about partial results, paging by cursor and export.
import { el, fill, table, time, link, number, errorNote, loadingNote, denialNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";
import { explained } from "./explain.js";
import { bodyPreview, download, withWholeBody } from "./body.js";
import { stringifyExact } from "./exact.js";
import "./words-messages.js";

const PAGE_SIZE = 50, EXPORT_PAGE_SIZE = 1000;

/** A message that awaits its delivery is stored in a system topic. */
export const topicOf = (row) => (row.waiting && row.properties.REAL_TOPIC) || row.topic;
export const waitingText = (row) => ({ timer: t("timer message"), delayed: t("delayed message"), half: t("half message") })[row.waiting];
export const isMissingTopic = (error) => Boolean(error.fix?.includes("mqadmin topicList"));

/** A table of messages in the given order. `selectBox` returns the checkbox of a row. */
export function rowTable(rows, selectBox, whenEmpty = t("No message was found."), moreColumns = []) {
  const stored = (row) => el("span", {}, el("a", { href: link("message", topicOf(row), row.offsetMessageId) }, time(row.storeTimestamp)),
    row.waiting && el("div", { class: "warn" }, waitingText(row)));
  return table([
    selectBox && [t("Select"), selectBox],
    [t("Stored"), stored, "time"],
    [t("Keys"), (row) => row.keys ?? "–"],
    [t("Tag"), (row) => row.tags ?? "–"],
    [t("Broker"), (row) => row.brokerName ?? "–"],
    [t("Queue"), (row) => (row.waiting ? "–" : row.queueId), "n"],
    [t("Offset"), (row) => (row.waiting ? "–" : number(row.queueOffset)), "n"],
    [t("Body"), bodyPreview],
  ].filter(Boolean).concat(moreColumns), rows, whenEmpty);
}

export function warningNotes(warnings) {
  const texts = {
    failed: t("could not be read; its messages are missing."),
    slave: t("has no master that responds; a slave was read, which may lack the newest messages."),
    unchecked: t("could not be checked; this page may be incomplete."),
    pending: t("did not search all pending messages."),
    crowded: t("has more messages with this key in one millisecond than it returns."),
  };
  return warnings.map(({ brokerName, kind, detail }) => denialNote(detail) ?? el("p", { class: "note warn" }, `${brokerName} ${texts[kind] ?? ""}`, el("span", { class: "fix" }, explained(detail, ""))));
}

/** The warnings and messages of a search. An empty result that is incomplete does not claim that there are none. */
export function searchResult({ messages, warnings }, render = rowTable) {
  return [warningNotes(warnings), (messages.length > 0 || warnings.every(({ kind }) => kind !== "failed")) && render(messages)];
}

/** The pages of a search, newest first. `render` returns the content of a page. */
export function searchPages(query, { render = rowTable, whenFailed = loadingNote } = {}) {
  const content = el("div"), label = el("span", { class: "soft", role: "status" });
  // The cursor of each page up to the next one.
  const cursors = [undefined];
  let page = 0, latest = 0;
  const step = (by, title) => el("button", { disabled: true, click: () => show(page + by) }, title);
  const newer = step(-1, t("Newer")), older = step(1, t("Older"));
  const bar = el("div", { class: "bar pager", hidden: true }, newer, older, label);
  async function show(wanted) {
    const own = ++latest;
    try {
      const found = await runQuery("message-search", { ...query, limit: PAGE_SIZE, cursor: cursors[wanted] });
      if (own !== latest) return;
      page = wanted;
      cursors.splice(page + 1, Infinity, found.cursor);
      const hadFocus = bar.contains(document.activeElement);
      [newer.disabled, older.disabled, bar.hidden] = [page === 0, !found.cursor, page === 0 && !found.cursor];
      if (hadFocus && (newer.disabled || older.disabled)) (older.disabled ? newer : older).focus();
      fill(label, `${t("Page")} ${number(page + 1)}`);
      fill(content, searchResult(found, render));
    } catch (error) {
      if (own === latest) fill(content, whenFailed(error));
    }
  }
  fill(content, el("p", { class: "soft" }, t("Loading…")));
  show(0);
  return Object.assign(el("div", {}, bar, content), { reload: () => show(page) });
}

/** A button that saves every message of the searches that `queries` returns as JSON lines. `status` shows the progress. */
export function exportButton(title, name, queries, status) {
  let isRunning = false;
  const run = async () => {
    const parts = [], warnings = new Map();
    let exported = 0, cut = 0;
    for (const query of queries()) {
      let cursor;
      do {
        const found = await runQuery("message-search", { ...query, whole: true, limit: EXPORT_PAGE_SIZE, cursor });
        // Leaving the page cancels the export.
        if (!status.isConnected) return;
        for (const warning of found.warnings) warnings.set(warning.brokerName + warning.kind, warning);
        const lines = [];
        for (const row of found.messages) {
          const whole = await withWholeBody(row, query.topic);
          cut += Number(whole.bodyTruncated);
          lines.push(`${stringifyExact(whole)}\n`);
        }
        // The browser can keep blobs on disk.
        parts.push(new Blob(lines));
        exported += found.messages.length;
        fill(status, el("p", { class: "soft" }, `${t("Exporting:")} ${number(exported)}`));
        cursor = found.cursor;
      } while (cursor);
    }
    download(`${name}${warnings.size || cut ? "-partial" : ""}.jsonl`, parts);
    fill(status, el("p", { class: "soft" }, `${t("Messages exported:")} ${number(exported)}`), warningNotes([...warnings.values()]),
      cut > 0 && el("p", { class: "note warn" }, `${t("Bodies that could not be fully decompressed:")} ${number(cut)}`));
  };
  const click = async () => {
    if (isRunning) return;
    isRunning = true;
    await run().catch((error) => fill(status, errorNote(error)));
    isRunning = false;
  };
  return el("button", { click }, title);
}
