// Shared UI components. All cluster data is inserted as text nodes, so it is never interpreted as markup.
import { t, language } from "./words.js";
import { explain, denialIn, isOutage, isUnchanged } from "./explain.js";

export { action, openDialog } from "./dialogs.js";

/** Creates an element. Functions in `attributes` become event listeners, and string children become text nodes. */
export function el(name, attributes = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(key, value);
    else if (key === "value" || key === "checked" || key === "disabled") element[key] = value;
    else if (value !== undefined && value !== null && value !== false) element.setAttribute(key, value === true ? "" : value);
  }
  put(element, children);
  return element;
}

function put(into, parts) {
  for (const part of parts) {
    if (Array.isArray(part)) put(into, part);
    else if (part !== undefined && part !== null && part !== false) into.append(part instanceof Node ? part : String(part));
  }
}

export function fill(into, ...parts) {
  into.replaceChildren();
  put(into, parts);
}

/** A character that is invisible or moves other text. The blank Braille pattern is in none of the classes. */
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/u.source;
/** Those that are a visible part of an emoji: a presentation selector, that of a keycap, a joiner, and the tags of a flag. */
const IN_EMOJI = [
  /(?<=\p{Extended_Pictographic})[\uFE0E\uFE0F]/u,
  /(?<=[\d#*])\uFE0F\u20E3/u,
  /(?<=[\p{Extended_Pictographic}\p{Emoji_Modifier}]\uFE0F?)\u200D\p{Extended_Pictographic}/u,
  /(?<=\u{1F3F4}[\u{E0061}-\u{E007A}]{0,5})[\u{E0061}-\u{E007A}]{0,5}\u{E007F}/u,
].map(({ source }) => source).join("|");
/** Runs of invisible characters, and spaces that are not single ones between words. */
const HIDDEN = new RegExp(`((?:(?=${INVISIBLE})(?! |${IN_EMOJI})[^])+|^ +|(?<! ) +$| {2,})`, "u");
/** In a block, line breaks and indentation show themselves, except at its ends. */
const HIDDEN_IN_BLOCK = new RegExp(`((?:(?=${INVISIBLE})(?![\\n\\t ]|${IN_EMOJI})[^])+|^[\\n\\t ]+|(?<![\\n\\t ])[\\n\\t ]+$)`, "u");
/** Browsers lay out a text with more marks very slowly. The rest is still exact, in a block of its own. */
const MARKS_MAX = 300;
const SIGNS = { " ": "·", "\t": "⇥", "\n": "↵" };

function mark(run) {
  const sign = (letter) => SIGNS[letter] ?? `‹${letter.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}›`;
  const signs = [...run.slice(0, 16)].map(sign).join("") + (run.length > 16 ? `… ×${run.length}` : "");
  return el("span", { class: "mark", "data-signs": signs }, el("span", {}, run));
}

/** Shows stored text exactly, with a mark for whatever the eye would miss. The marks are not copied with the text. */
export function storedText(text, isBlock = false) {
  const parts = text.split(isBlock ? HIDDEN_IN_BLOCK : HIDDEN), rest = parts.splice(2 * MARKS_MAX).join("");
  return el("bdi", { class: "stored" }, parts.map((part, at) => (at % 2 ? mark(part) : part || null)), rest ? el("span", { class: "rest" }, rest) : null);
}

const valueOf = (value) => (typeof value === "string" && value ? storedText(value) : value);

const locale = () => (language() === "zh" ? "zh-CN" : "en-GB");

/** Formats a count or a rate for the current locale. */
export function number(value, digits = 0) {
  if (value === undefined || value === null || Number.isNaN(value)) return "–";
  return value.toLocaleString(locale(), { maximumFractionDigits: digits });
}

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let at = 0;
  while (value >= 1024 && at < units.length - 1) { value /= 1024; at += 1; }
  return `${number(value, value < 10 && at ? 1 : 0)} ${units[at]}`;
}

/** Formats a duration in milliseconds as µs, ms or s. */
export function milliseconds(value) {
  if (value === undefined || value === null || Number.isNaN(value)) return "–";
  if (value < 1) return `${number(value * 1000)} µs`;
  return value < 1000 ? `${number(value, value < 10 ? 1 : 0)} ms` : `${number(value / 1000, 1)} s`;
}

export function time(ms) {
  if (!ms || ms <= 0) return "–";
  const at = new Date(ms), two = (n) => String(n).padStart(2, "0");
  const day = `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())}`;
  return `${day} ${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}.${String(at.getMilliseconds()).padStart(3, "0")}`;
}

/** Returns the local time plus `more` milliseconds, formatted for a datetime-local input. */
export function localNow(more = 0) {
  const now = new Date(Date.now() + more);
  return new Date(now.getTime() - now.getTimezoneOffset() * 60000).toISOString().slice(0, 19);
}

/** Formats a duration or an age in its largest unit. */
export function span(ms) {
  const units = [["d", 86400000], ["h", 3600000], ["min", 60000], ["s", 1000]];
  const unit = units.find(([, size]) => ms >= size);
  return unit ? `${number(ms / unit[1], ms / unit[1] < 10 ? 1 : 0)} ${t(unit[0])}` : `${number(Math.max(0, ms))} ms`;
}

export const tableRow = (columns, row) => el("tr", {}, columns.map(([title, cell, kind]) => el("td", { class: kind, "data-name": title }, valueOf(cell(row)))));

/** A table, shown as cards where it does not fit. Each column is `[title, row => cell, kind]`, with kind n, name, word or time. */
export function table(columns, rows, whenEmpty = t("No data.")) {
  if (!rows.length) return el("p", { class: "soft" }, whenEmpty);
  const head = columns.map(([title, , kind]) => el("th", { class: kind, scope: "col" }, title));
  const body = rows.map((row) => tableRow(columns, row));
  return el("div", { class: "wide" }, el("table", { class: "cards" }, el("thead", {}, el("tr", {}, head)), el("tbody", {}, body)));
}

/** A list of names and values. Entries without a value are omitted. */
export function pairs(rows) {
  return el("dl", {}, rows.filter(([, value]) => value !== undefined && value !== null && value !== "").map(([name, value]) => [el("dt", {}, name), el("dd", {}, valueOf(value))]));
}

/** Like `pairs`, laid out for many long, machine-generated names. */
export function properties(rows) {
  return el("dl", { class: "properties" }, rows.map(([name, value]) => [el("dt", {}, el("code", {}, storedText(name))), el("dd", {}, storedText(String(value)))]));
}

/** Formats a count with its singular or plural noun. */
export const count = (value, one, more) => `${number(value)} ${t(value === 1 ? one : more)}`;

/** Paginates rows, `size` per page. `show` renders the table of one page. `position` keeps the page across redraws. */
export function paged(rows, show, size = 50, position = { page: 0 }) {
  const content = el("div"), range = el("span", { class: "soft" });
  const last = Math.max(0, Math.ceil(rows.length / size) - 1);
  const step = (by, text, label) => el("button", { type: "button", "aria-label": label, click: () => showPage(position.page + by) }, text);
  const previous = step(-1, "←", t("Previous page")), next = step(1, "→", t("Next page"));
  const showPage = (wanted) => {
    const page = position.page = Math.min(Math.max(0, wanted), last);
    [previous.disabled, next.disabled] = [page === 0, page === last];
    fill(range, `${number(page * size + 1)}–${number(Math.min(rows.length, (page + 1) * size))} / ${number(rows.length)}`);
    fill(content, show(rows.slice(page * size, (page + 1) * size)));
  };
  showPage(position.page);
  return el("div", {}, content, last > 0 && el("div", { class: "bar" }, previous, next, range));
}

/** A select element. Each option is `[value, title]`. */
export function choice(name, options, current) {
  return el("select", { name }, options.map(([value, title]) => el("option", { value, selected: value === current }, title)));
}

const TYPING_PAUSE_MS = 400;

/** Returns an input listener that calls `work` when typing pauses. */
export function afterTyping(work) {
  let timer;
  return () => {
    clearTimeout(timer);
    timer = setTimeout(work, TYPING_PAUSE_MS);
  };
}

export const searchBox = (label, search) => el("input", { type: "search", placeholder: label, "aria-label": label, input: afterTyping(search) });

export function section(title, ...children) {
  return el("section", {}, title && el("h2", {}, title), children);
}

export function field(label, input) {
  return el("label", { class: "field" }, el("span", {}, label), input);
}

/** One line for each distinct cause, with the servers that have it. Each cause is `{ server, text }`, in mqadmin's words. */
export function causeLines(causes, general = undefined) {
  return Map.groupBy(causes.map(({ server, text }) => explain(text, server, general)), ({ text, detail }) => `${text} ${detail}`).values().map((same) => {
    const servers = [...new Set(same.map(({ server }) => server).filter(Boolean))], [{ text, detail }] = same;
    return el("div", {}, servers.length > 0 && [el("b", {}, servers.join(", ")), ": "], text, detail && el("span", { class: "fix", lang: "en" }, detail));
  }).toArray();
}

/** Shows an error in the page's language. An error without `causes` is the page's own, and already translated. */
export function errorNote(error) {
  const done = [...new Set(error.done ?? [])];
  const remedy = error.fix?.startsWith("start the missing brokers") ? t("Start or retire the missing brokers, and repeat it.") : t("Correct the cause, and repeat it.");
  return el("div", { class: "note bad", role: "alert" }, error.causes ? causeLines(error.causes) : error.message,
    isUnchanged(error) && isOutage(error) && el("span", { class: "fix" }, t("Nothing was changed."), " ", remedy),
    done.length > 0 && el("span", { class: "fix" }, t("The change was made only on {servers}. Correct the cause, and repeat it.", { servers: done.join(", ") })));
}

/** Names the missing permission if `text` reports a denial. */
export function denialNote(text) {
  const { resource, action } = denialIn(text) ?? {};
  // Viewing the messages of a topic needs both.
  const actions = action === "Sub" && resource.startsWith("Topic:") ? "Sub, Get" : action;
  return resource && el("p", { class: "note denied" }, t("To see this, ask an administrator for this permission:"), " ", el("code", {}, `${resource} (${actions})`));
}

/** Like `errorNote`, for data that a page only shows. A missing permission is no failure there. */
export const loadingNote = (error) => denialNote(error.message) ?? errorNote(error);

/** Shows a placeholder until the promise `work` settles, then its result or its error. */
export function whenLoaded(work, whenFailed = loadingNote) {
  const container = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  work.then((element) => fill(container, element), (error) => fill(container, whenFailed(error)));
  return container;
}

/** Builds the URL of a view, escaping its path segments and options. */
export function link(...parts) {
  const options = typeof parts.at(-1) === "object" ? parts.pop() : {};
  const query = new URLSearchParams(options).toString();
  return `#/${parts.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}
