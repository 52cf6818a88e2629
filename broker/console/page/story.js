// A message's story: one verdict per group, each with a folded timeline, from `mqadmin message story`.
import { el, fill, time, span, link, number, errorNote, denialNote } from "./parts.js";
import { t } from "./words.js";
import { explained } from "./explain.js";
import { runQuery, isRestricted } from "./ask.js";
import { topicOf, waitingText } from "./results.js";
import "./words-story.js";

/** The page should open quickly, so its first scan is short. */
const FIRST_SCAN_MIB = 16, LATER_SCAN_MIB = 256;
const RETRY = "%RETRY%", DEAD = "%DLQ%";

const verdicts = () => ({
  WAITING: [t("waiting"), "warn"], IN_FLIGHT: [t("being consumed"), ""], CONSUMED: [t("consumed"), "good"], FILTERED_OUT: [t("filtered out"), ""],
  RETRYING: [t("retrying"), "warn"], DEAD_LETTER: [t("dead letter"), "bad"], EXPIRED: [t("expired"), "warn"], LOST: [t("lost"), "bad"],
  IN_LANE: [t("left to its lane"), ""], RETURNED: [t("returned to its base"), "warn"], SKIPPED: [t("skipped"), "warn"],
});

const notes = () => ({
  BROADCASTING: t("The group broadcasts, so each client has its own status."),
  STATIC_TOPIC: t("The offsets of a static topic are not compared."),
  MAY_REPEAT: t("The group's offset has not passed it, so it may be delivered again."),
  NO_OFFSET: t("The group has no offset in this queue. Unless it broadcasts, its start position decides."),
  REWOUND: t("The group had consumed it before its offset moved back."),
  STARTED_LATER: t("The group started after it."),
  RESET: t("A reset moved the group's offset past it."),
  DROPPED: t("It was delivered, and the broker gave up on it without an acknowledgement."),
  UNCOMMITTED: t("A consumer received it and may have processed it, but did not commit it."),
  FILTERS_DIFFERED: t("A consumer received it, but the broker could not confirm that consumer's filter."),
  UNRECORDED: t("The group has passed it, but the broker has no record of a delivery."),
  REDELIVERED: t("Its dead letter was redelivered, but that copy was not found."),
  RETRIES_UNCHECKED: t("The group has passed it, but its retries and dead letters could not all be checked."),
  OFFSET_ONLY: t("The group has passed it. This does not show that a consumer received it."),
  NOT_ONLINE: t("no consumer is connected"), PULL: t("pull consumer; status unknown"), FAILED_BEFORE: t("failed at least once and was sent for retry"),
});

const eventKinds = () => ({
  SENT_BACK: [t("sent back for a retry"), "warn"], RETRY_QUEUED: [t("retry available"), "warn"], DEAD_LETTERED: [t("dead letter"), "bad"],
  DELIVERED: [t("delivered")], INVISIBLE_TIME_CHANGED: [t("invisible time changed")], ACKNOWLEDGED: [t("acknowledged")],
  ACKNOWLEDGED_OR_EXPIRED: [t("acknowledged late, or expired"), "warn"], OFFSET_PASSED: [t("the committed offset passed it")],
  REDELIVERED: [t("dead letter redelivered")], REMOVED: [t("removed without an acknowledgement"), "warn"],
  SKIPPED: [t("skipped without a delivery")], RESET_PAST: [t("the offset was reset past it"), "warn"],
});

/** Lists steps in chronological order. */
const timeline = (steps) => el("ol", { class: "life" }, [...steps].sort((one, other) => one.at - other.at)
  .map(({ at, what, kind }) => el("li", { class: kind }, el("div", { class: "soft" }, time(at)), el("div", {}, what))));

function eventStep({ timestamp, kind, visibleTimestamp, topic, offsetMessageId }) {
  const [text, style] = eventKinds()[kind] ?? [kind];
  const what = topic ? el("a", { href: link("message", topic, offsetMessageId) }, text) : [text, visibleTimestamp && `, ${t("invisible until")} ${time(visibleTimestamp)}`];
  return { at: timestamp, what, kind: style };
}

function traceStep(trace) {
  const label = trace.kind === "Pub" ? t("producer trace: sent") : t("consumer trace: processed");
  return { at: trace.timestamp, what: `${label}, ${trace.group} ${trace.clientHost}, ${span(trace.costMs)}, ${trace.status}`, kind: /fail/i.test(trace.status) ? "bad" : "" };
}

function groupRow({ consumerGroup, verdict, note, events }, traces, isOpen) {
  const [text, kind] = verdicts()[verdict] ?? [t("unknown"), "soft"];
  const steps = [...events.map(eventStep), ...traces.filter((trace) => trace.kind !== "Pub" && trace.group === consumerGroup).map(traceStep)];
  return el("li", { "data-group": consumerGroup, "data-verdict": verdict },
    el("div", { class: "verdict" }, el("a", { href: link("group", consumerGroup) }, consumerGroup), el("b", { class: kind }, text)),
    note && el("div", { class: "soft" }, notes()[note] ?? note),
    steps.length > 0 && el("details", { open: isOpen }, el("summary", {}, `${t("Timeline")} (${number(steps.length)})`), timeline(steps)));
}

/** What applies to all groups. A story's state is more recent than the record that the page has loaded. */
function stateNote(one, state) {
  if (state === "WITHDRAWN") return t("It is no longer pending, and was not found in its queue.");
  if (state === "ROLLED_BACK") return t("Its transaction was rolled back, by its producer or after the last transaction check. No group receives it.");
  if (state === "RECALLED") return t("Its producer has recalled it. No group receives it.");
  if (state === "UNKNOWN") return t("Only a master knows whether its transaction has ended.");
  if (state === "DELETED") return t("Its topic was deleted.");
  if (one.topic.startsWith(DEAD)) return [el("a", { href: link("dead", one.topic.slice(DEAD.length)) }, one.topic.slice(DEAD.length)), `: ${t("failed; it is a dead letter")}`];
  if (!one.waiting) return null;
  if (state === "QUEUED") return [waitingText(one), `. ${t("It was delivered to its queue.")}`];
  const due = Number(one.properties.TIMER_OUT_MS), level = one.properties.DELAY;
  const when = (one.waiting === "timer" && `, ${t("due at")} ${time(due)}`) || (one.waiting === "delayed" && `, ${t("delay level")} ${level}`);
  return [waitingText(one), when, `. ${t("Consumers receive a copy when it is delivered.")}`];
}

/** Adds the events of the next part of a scan. Every part repeats the retries. */
function continued(story, next) {
  const groups = story.groups.map((group) => {
    const later = next.groups.find((other) => other.consumerGroup === group.consumerGroup)?.events ?? [];
    return { ...group, events: [...group.events, ...later.filter((event) => !event.topic)] };
  });
  return { ...next, groups };
}

/** For a broker or a user without stories: a group's verdict from Apache's status and a search for its copies. */
async function estimate(one, { consumerGroup, trackType }) {
  const topics = one.messageId ? [RETRY + consumerGroup, `${RETRY}${consumerGroup}+${one.topic}`, `${RETRY}${consumerGroup}_${one.topic}`, DEAD + consumerGroup] : [];
  // A search that fails only leaves the verdict unknown.
  const found = await Promise.all(topics.map((topic) => runQuery("message-search", { topic, key: one.messageId }).then(({ messages }) => messages, () => [])));
  const events = found.flat().filter((copy) => copy.offsetMessageId !== one.offsetMessageId).map((copy) => ({
    timestamp: copy.storeTimestamp, topic: topicOf(copy), offsetMessageId: copy.offsetMessageId,
    kind: (copy.topic.startsWith(DEAD) && "DEAD_LETTERED") || (copy.waiting ? "SENT_BACK" : "RETRY_QUEUED"),
  }));
  // A group's offset also passes the messages that it failed to consume.
  const latest = events.toSorted((earlier, later) => earlier.timestamp - later.timestamp).at(-1);
  const ofCopies = latest?.kind === "DEAD_LETTERED" ? ["DEAD_LETTER"] : events.length > 0 && ["UNKNOWN", "FAILED_BEFORE"];
  const [verdict, note] = ofCopies || ({
    CONSUMED: ["UNKNOWN", "OFFSET_ONLY"], CONSUMED_BUT_FILTERED: ["UNKNOWN", "OFFSET_ONLY"], NOT_CONSUME_YET: ["WAITING"],
    CONSUME_BROADCASTING: ["UNKNOWN", "BROADCASTING"],
  }[trackType] ?? ["UNKNOWN", trackType]);
  return { consumerGroup, verdict, note, events };
}

/** The trace topic exists only if clients have enabled message tracing. */
export const loadTraces = async (one) => (one.messageId ? runQuery("queryMsgTraceById", { msgId: one.messageId }).catch(() => []) : []);

/** The steps before any group has the message, and the traces of groups that the story does not list. */
export const arrival = (one, traces) => timeline([
  { at: one.bornTimestamp, what: `${t("sent by")} ${one.bornHost}` },
  { at: one.storeTimestamp, what: `${t("stored by")} ${one.storeHost}, ${t("after")} ${span(Math.max(0, one.storeTimestamp - one.bornTimestamp))}` },
  ...traces.filter((trace) => trace.kind === "Pub" || one.tracks.every((track) => track.consumerGroup !== trace.group)).map(traceStep),
]);

export async function storyView(one, loadingTraces) {
  const node = el("div", { id: "story" }), query = { topic: topicOf(one), msgId: one.offsetMessageId };
  let story = await runQuery("message-story", { ...query, scan: FIRST_SCAN_MIB })
    .catch(async (error) => ({ error, groups: await Promise.all(one.tracks.map((track) => estimate(one, track))) }));
  const traces = await loadingTraces;
  const scanMore = async ({ target }) => {
    target.disabled = true;
    try {
      story = continued(story, await runQuery("message-story", { ...query, scan: LATER_SCAN_MIB, cursor: story.cursor }));
      draw();
    } catch (error) {
      draw(error);
    }
  };
  const draw = (failure) => {
    const open = [...node.querySelectorAll("details[open]")].map((details) => details.parentNode.dataset.group);
    const { error, groups, message, duplicates = [], cursor, scanError } = story, state = stateNote(one, message?.state);
    const none = isRestricted() ? t("None of your groups subscribes to this topic.") : t("No group subscribes to this topic.");
    fill(node,
      state && el("p", { class: "note warn" }, state),
      error && one.tracksError && el("p", { class: "note warn" }, t("The consumption status is unknown."), el("span", { class: "fix" }, explained(one.tracksError, ""))),
      groups.length === 0 && !state && !(error && one.tracksError) && el("p", { class: "soft" }, none),
      el("ul", { class: "verdicts" }, groups.map((group) => groupRow(group, traces, open.includes(group.consumerGroup)))),
      duplicates.length > 0 && el("p", {}, t("Also stored as:"), duplicates.map((id) => [" ", el("a", { href: link("message", query.topic, id) }, el("code", {}, id))])),
      error && (denialNote(error.message) ?? el("p", { class: "soft" }, `${t("Only the status of online push consumers is known:")} ${explained(error.message, "")}`)),
      scanError && el("p", { class: "soft" }, `${t("Some times are missing.")} ${explained(scanError, "")}`),
      cursor && el("div", { class: "bar" }, el("span", { class: "soft" }, t("Some times are missing.")), el("button", { click: scanMore }, t("Scan further"))),
      failure && errorNote(failure));
  };
  draw();
  return node;
}
