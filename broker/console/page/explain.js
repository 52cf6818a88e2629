// Turns the text of a server or of mqadmin into a sentence in the page's language, without request codes or options.
import { t, language, filled } from "./words.js";
import { CAUSES } from "./words-causes.js";

/** How mqadmin introduces the failure of a request: its code, the server, and the response code if there was a response. */
const REQUEST = /[A-Z][A-Z\d_]*\(-?\d+\) to (\S+?)(?: failed with ([A-Z_]+)\(-?\d+\))?: (.*)/s;
/** A clause that only a user of the command line can follow. */
const FOR_SHELLS = /mqadmin|(^|[\s`'])--?[a-z]/i;

/** A placeholder at the start is one word, and one at the end is the rest of its clause. `{cause}` is a further cause. */
function patternOf(template) {
  const parts = template.split(/\{(\w+)\}/).map((part, at, all) => {
    if (at % 2 === 0) return part.replace(/[.*+?^$()[\]{}|\\]/g, "\\$&");
    const isLast = at === all.length - 2 && !all.at(-1);
    return `(?<${part}>${at === 1 && !all[0] ? "\\S+" : !isLast ? ".+?" : part === "cause" ? ".+" : "[^;]+"})`;
  });
  return new RegExp(parts.join(""), "s");
}

const PATTERNS = CAUSES.map(([template, en, zh, kind]) => ({ pattern: patternOf(template), en, zh, kind }));

const byCode = () => ({
  NO_PERMISSION: t("The request is not permitted."),
  INVALID_PARAMETER: t("A value is not valid."),
  MESSAGE_ILLEGAL: t("The message is not valid."),
  SYSTEM_BUSY: t("The server is busy. Try again."),
  SERVICE_NOT_AVAILABLE: t("The server accepts no changes at the moment. Try again."),
});

const withoutCommands = (text) => text.split(/; (?:fix: )?/).filter((clause) => !FOR_SHELLS.test(clause)).join("; ").trim();

/**
 * Returns the `text` to show, and the `server` that it is about. A cause without a translation keeps the server's words
 * as its `detail`, after the text `general`.
 * `kind` is "unavailable" if a server could not do the work, and "unanswered" if it may have done it.
 */
export function explain(original, server = undefined, general = undefined) {
  const [, address, code, remark = original] = REQUEST.exec(original) ?? [];
  // A refusal is the same on any server, unless the command has named the one that differs.
  server ??= code ? undefined : address;
  for (const { pattern, en, zh, kind } of PATTERNS) {
    const match = pattern.exec(remark);
    if (!match) continue;
    const inner = match.groups?.cause && explain(match.groups.cause, server, "");
    return { server, kind, text: filled(language() === "zh" ? zh : en, { ...match.groups, cause: inner?.text }).trim(), detail: inner?.detail };
  }
  if (address && !code) return { server, kind: "unanswered", text: t("The server did not respond.") };
  return { server, text: byCode()[code] ?? general ?? t("The request failed."), detail: withoutCommands(remark) };
}

/** Like `explain`, as one string. */
export function explained(original, general = undefined) {
  const { text, detail } = explain(original, undefined, general);
  return [text, detail].filter(Boolean).join(" ");
}

const kindsOf = (error) => (error.causes ?? []).map(({ text }) => explain(text).kind);

/** Whether mqadmin has refused a change before its first write. */
export const isUnchanged = (error) => Boolean(error.causes) && Boolean(error.message?.startsWith("nothing was changed"));

/** Whether a change that has failed may have been made nevertheless. */
export const isUncertain = (error) => error.status === 0 || (!isUnchanged(error) && kindsOf(error).includes("unanswered"));

/** Whether a request has failed only because of the state of a server. */
export const isOutage = (error) => kindsOf(error).length > 0 && kindsOf(error).every(Boolean);

/** The `resource` and `action` of a denial. */
export const denialIn = (text) => /has no permission to access (?<resource>\S+) .*?it needs (?<action>[^;]+)/.exec(text)?.groups;
