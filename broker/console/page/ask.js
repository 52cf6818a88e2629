// The API client. Each query or change runs an mqadmin command and returns the output of `mqadmin -o json`.
import { t } from "./words.js";
import { noteGaps } from "./gaps.js";
import { parseExact } from "./exact.js";

/** `message` and `fix` are mqadmin's words. Pages show the `causes` instead, with `errorNote`. */
export class ApiError extends Error {
  constructor(message, fix, status, document = undefined) {
    super(message);
    Object.assign(this, { fix, status, document, done: document?.done });
    this.causes = document?.causes ?? [{ text: message }];
  }
}

const noResponse = () => Object.assign(new Error(t("The broker is not responding.")), { status: 0 });

async function send(path, init) {
  let response, text;
  try {
    response = await fetch(path, { credentials: "same-origin", cache: "no-store", ...init });
    text = await response.text();
  } catch {
    throw noResponse();
  }
  noteGaps(path, response.headers.get("ringmq-warnings"));
  if (response.ok) return text;
  let failure;
  try {
    failure = JSON.parse(text);
  } catch {
    // A reverse proxy's error does not show whether the broker got the request.
    if (response.status >= 500) throw noResponse();
    failure = { error: text };
  }
  // The metrics endpoint has its own authentication, so its 401 says nothing about the session.
  if (response.status === 401 && !path.startsWith("metrics")) window.dispatchEvent(new Event("signed-out"));
  throw new ApiError(failure.error || `HTTP ${response.status}`, failure.fix, response.status, failure);
}

const definedEntries = (options) => Object.entries(options).filter(([, value]) => value !== undefined && value !== null && value !== "");

/** Runs a read-only command and returns its parsed output. */
export async function runQuery(command, options = {}) {
  const query = new URLSearchParams(definedEntries(options));
  return parseExact(await send(`api/ask/${command}?${query}`));
}

/** Runs a mutating command, and returns its output as text, which is empty for some. */
export function change(command, options = {}) {
  return post(`api/do/${command}`, Object.fromEntries(definedEntries(options)));
}

export function post(path, body) {
  return send(path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
}

let current = {};

/** What pages keep while others are open. The next user must not see it. */
export const remembered = new Map();

export async function session() {
  const { user } = current;
  current = JSON.parse(await send("api/session"));
  if (current.user !== user) remembered.clear();
  return current;
}

/** Whether the user may not read the state of the cluster, and sees only its own topics and groups. */
export const isRestricted = () => Boolean(current.restricted);

/** Fetches the named metrics of the broker that serves this page, as a list of `{ name, labels, value }`. */
export async function metrics(...names) {
  const query = new URLSearchParams(names.map((name) => ["name[]", name]));
  const text = await send(`metrics?${query}`);
  const series = [];
  for (const line of text.split("\n")) {
    if (!line || line.startsWith("#")) continue;
    const [, name, labels = "", value] = /^([^{ ]+)(?:\{(.*)\})? (\S+)$/.exec(line) || [];
    if (!name) continue;
    const parsedLabels = {};
    for (const [, key, text] of labels.matchAll(/([a-zA-Z_]\w*)="((?:[^"\\]|\\.)*)"/g)) {
      parsedLabels[key] = text.replace(/\\(.)/g, (_, escaped) => (escaped === "n" ? "\n" : escaped));
    }
    series.push({ name, labels: parsedLabels, value: Number(value) });
  }
  return series;
}

/** Lists all registered brokers. */
export const brokers = () => runQuery("clusterList");

/** Lists the cluster names. */
export const clusters = async () => [...new Set((await brokers()).map((broker) => broker.clusterName))];
