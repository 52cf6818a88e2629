// A message body as exact text, indented JSON or hex, and its download.
import { el, fill, number, storedText } from "./parts.js";
import { action } from "./dialogs.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";
import { indented } from "./exact.js";

/** Browsers become slow with larger blocks of text. */
const TEXT_MAX = 256 << 10, HEX_MAX = 16 << 10;
const PREVIEW_LETTERS = 80;
/** Brokers decompress no more of one body. */
const WHOLE_MAX = 64 << 20;

const fromBase64 = (text) => Uint8Array.fromBase64?.(text) ?? Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
const bytesOf = (row) => (typeof row.bodyBase64 === "string" ? fromBase64(row.bodyBase64) : new TextEncoder().encode(row.body ?? ""));
const hex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

function toBase64(data) {
  let letters = "";
  for (let at = 0; at < data.length; at += 8192) letters += String.fromCharCode(...data.subarray(at, at + 8192));
  return btoa(letters);
}

function textIn(data, isTruncated = false) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data, { stream: isTruncated });
  } catch {
    return undefined;
  }
}

/** Returns the body's text, or undefined if it is not UTF-8. A truncated body may end within a character. */
function textOf(row) {
  if (typeof row.bodyBase64 !== "string") return row.body ?? "";
  return row.bodyUndecodable ? undefined : textIn(bytesOf(row), row.bodyTruncated);
}

/** The start of a body, for a table cell. */
export function bodyPreview(row) {
  const text = textOf(row);
  if (text === undefined) return el("code", { class: "soft" }, `${t("binary")}, ${number(row.bodySize ?? row.storedBodySize)} B: ${hex(bytesOf(row).slice(0, 8))}…`);
  const letters = [...text.slice(0, PREVIEW_LETTERS * 2 + 2)];
  return el("code", {}, storedText(letters.slice(0, PREVIEW_LETTERS).join("")), (letters.length > PREVIEW_LETTERS || row.bodyTruncated) && "…");
}

function hexDump(data) {
  const width = window.innerWidth < 700 ? 8 : 16, lines = [];
  for (let at = 0; at < data.length; at += width) {
    const part = data.subarray(at, at + width);
    const letters = Array.from(part, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(4, "0")} ${hex(part).padEnd(width * 3)}${letters}`);
  }
  return lines.join("\n");
}

function isJson(text) {
  try { return typeof JSON.parse(text) === "object"; } catch { return false; }
}

export function download(name, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  el("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

/** Resolves to the bytes of a body, or to undefined if it is too large or its end is corrupt. A truncated one is read in parts. */
async function wholeBody(row, topic) {
  if (!row.bodyTruncated) return new Blob([bytesOf(row)]);
  for (let whole = new Blob(); whole.size < WHOLE_MAX;) {
    const [part] = (await runQuery("message-search", { topic, msgId: row.offsetMessageId, bodyFrom: whole.size })).messages;
    if (part.bodyUndecodable) break;
    whole = new Blob([whole, bytesOf(part)]);
    if (!part.bodyTruncated) return whole;
  }
  return undefined;
}

/** Completes a row of an export, to what `mqadmin message export` writes. */
export async function withWholeBody(row, topic) {
  const whole = row.bodyTruncated && await wholeBody(row, topic);
  if (!whole) return row;
  const data = new Uint8Array(await whole.arrayBuffer()), body = new TextDecoder("utf-8", { ignoreBOM: true }).decode(data);
  return { ...row, body, bodyBase64: textIn(data) === undefined ? toBase64(data) : null, bodySize: data.length, bodyTruncated: false };
}

export function bodyView(row, topic) {
  const data = bytesOf(row), text = textOf(row), content = el("div");
  const views = [
    text !== undefined && [t("Text"), () => storedText(text.slice(0, TEXT_MAX), true), text.length > TEXT_MAX],
    text?.length <= TEXT_MAX && isJson(text) && [t("Indented JSON"), () => storedText(indented(text), true), false],
    [t("Hex"), () => hexDump(data.subarray(0, HEX_MAX)), data.length > HEX_MAX],
  ].filter(Boolean);
  const show = (chosen) => {
    const [title, render, isPartial] = views[chosen];
    buttons.forEach((button, index) => button.setAttribute("aria-pressed", index === chosen));
    fill(content, (isPartial || row.bodyTruncated) && el("p", { class: "note warn" }, t("Only the start of the body is shown. Download it to see all of it.")),
      el("pre", { class: "body", tabindex: 0, "aria-label": title }, render()));
  };
  const buttons = views.map(([title], index) => el("button", { click: () => show(index) }, title));
  show(0);
  const stored = async () => {
    const { messages } = await runQuery("message-search", { topic, msgId: row.offsetMessageId, whole: true });
    download(`${row.offsetMessageId}.${row.compression.toLowerCase()}`, [fromBase64(messages[0].storedBodyBase64)]);
  };
  const plain = async () => {
    const whole = await wholeBody(row, topic);
    if (!whole) throw new Error(t("The body is corrupt, or larger than 64 MiB. Download it compressed."));
    download(`${row.offsetMessageId}.bin`, [whole]);
  };
  const sizes = [row.bodySize !== null && `${number(row.bodySize)} B`, row.compression && `${t("stored with")} ${row.compression}: ${number(row.storedBodySize)} B`];
  return [
    el("div", { class: "bar" }, buttons, el("span", { class: "soft fill size" }, sizes.filter(Boolean).join(", ")),
      action(t("Download"), plain),
      row.compression && !row.bodyUndecodable && action(t("Download compressed"), stored)),
    row.bodyUndecodable && el("p", { class: "note warn" }, t("The body cannot be decompressed. These are its stored bytes.")),
    content,
  ];
}
