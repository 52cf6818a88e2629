// Message pages: search by key, ID, time or queue offset, and the timeline of one message.
import { el, fill, section, field, table, pairs, properties, paged, time, span, whenLoaded, link, number, bytes } from "./parts.js";
import { t } from "./words.js";
import { runQuery, runLinesQuery } from "./ask.js";
import { suggestTopics } from "./topics.js";
import { localNow } from "./groups.js";

const SEARCH_MODES = [["key", "Key"], ["id", "Message ID"], ["time", "Time"], ["offset", "Queue offset"]];

export function messages(options) {
  const list = el("datalist", { id: "known-topics" });
  suggestTopics(list);
  const result = el("div");
  const more = el("span", { class: "more" });
  const input = (name, title, attributes = {}) => field(title, el("input", { name, value: options[name] ?? attributes.start ?? "", required: true, ...attributes }));
  const mode = el("select", { name: "by", change: () => showInputs() }, SEARCH_MODES.map(([key, title]) => el("option", { value: key, selected: options.by === key }, t(title))));
  const showInputs = () => fill(more, {
    key: () => input("key", t("Key")),
    id: () => input("id", t("Message ID")),
    time: () => [input("from", t("From"), { type: "datetime-local", step: 1, start: localNow(-600000) }), input("to", t("To"), { type: "datetime-local", step: 1, start: localNow(60000) })],
    offset: () => [input("broker", t("Broker")), input("queue", t("Queue"), { type: "number", min: 0, start: "0" }), input("offset", t("Offset"), { type: "number", min: 0, start: "0" })],
  }[mode.value]());
  showInputs();
  const form = el("form", {
    class: "line",
    submit: (event) => {
      event.preventDefault();
      const values = Object.fromEntries(new FormData(form));
      // Put the search in the URL, so that it can be shared as a link.
      history.replaceState(null, "", link("messages", values));
      search(values);
    },
  },
  field(t("Topic"), el("input", { name: "topic", list: "known-topics", required: true, value: options.topic ?? "" })),
  field(t("Find by"), mode), more, el("button", { class: "main" }, t("Find")), list);
  const search = (values) => fill(result, section(t("Results"), whenLoaded(find(values).then((found) => messageTable(found)))));
  if (options.topic && options.by) search(options);
  else if (options.topic) fill(result, section(t("Newest messages"), whenLoaded(runLinesQuery("printMsg", { topic: options.topic, newest: 50 }).then((found) => messageTable(found)))));
  return { node: el("div", {}, el("h1", {}, t("Messages")), section("", form), result), title: t("Messages") };
}

async function find(values) {
  const { topic, by } = values;
  const ms = (text) => String(new Date(text).getTime());
  if (by === "key") return runQuery("queryMsgByKey", { topic, msgKey: values.key });
  if (by === "time") return runLinesQuery("printMsg", { topic, beginTimestamp: ms(values.from), endTimestamp: ms(values.to), newest: 500 });
  if (by === "offset") return [await runQuery("queryMsgByOffset", { topic, brokerName: values.broker, queueId: values.queue, offset: values.offset })];
  return [await byId(topic, values.id)];
}

/** Tries the ID as a unique ID, then as an offset message ID, because the two look alike. */
async function byId(topic, id) {
  try {
    return await runQuery("queryMsgByUniqueKey", { topic, msgId: id });
  } catch (error) {
    return runQuery("queryMsgById", { topic, msgId: id }).catch(() => { throw error; });
  }
}

/** A table of messages, newest first. With `choose`, each row has a checkbox. */
export function messageTable(found, choose) {
  const rows = [...found].sort((one, other) => other.storeTimestamp - one.storeTimestamp);
  const box = (row) => el("input", { type: "checkbox", "aria-label": t("Select"), change: (event) => choose(row, event.target.checked) });
  return paged(rows, (part) => table([
    choose && [t("Select"), box],
    [t("Stored"), (row) => el("a", { href: link("message", row.topic, row.offsetMessageId) }, time(row.storeTimestamp)), "time"],
    [t("Keys"), (row) => row.keys ?? "–", "key"],
    [t("Tag"), (row) => row.tags ?? "–"],
    [t("Queue"), (row) => row.queueId, "n"],
    [t("Offset"), (row) => number(row.queueOffset), "n"],
    [t("Body"), (row) => el("code", {}, truncate(row.body ?? "", 80))],
  ].filter(Boolean), part, t("No message was found.")), 50);
}

const truncate = (text, most) => ([...text.slice(0, most * 2)].length > most ? `${[...text.slice(0, most * 2)].slice(0, most).join("")}…` : text);

export function message(topic, id) {
  const found = runQuery("queryMsgById", { topic, msgId: id });
  const facts = found.then((one) => pairs([
    [t("Topic"), el("a", { href: link("topic", one.topic) }, one.topic)], [t("Queue"), `${one.queueId}, ${t("offset")} ${number(one.queueOffset)}`],
    [t("Message ID"), el("code", {}, one.messageId ?? "–")], [t("Offset message ID"), el("code", {}, one.offsetMessageId)],
    [t("Keys"), one.keys ?? "–"], [t("Tag"), one.tags ?? "–"], [t("Retries"), number(one.reconsumeTimes)],
  ]));
  const body = found.then((one) => [el("p", { class: "soft" }, bytes(new TextEncoder().encode(one.body).length)), el("pre", {}, pretty(one.body))]);
  const node = el("div", {}, el("h1", {}, t("Message")),
    el("div", { class: "sides" }, section(t("Message trace"), whenLoaded(found.then(timeline))), section("", whenLoaded(facts))),
    section(t("Body"), whenLoaded(body)), section(t("Properties"), whenLoaded(found.then((one) => properties(Object.entries(one.properties))))));
  return { node, title: t("Message") };
}

function pretty(text) {
  try { return JSON.stringify(JSON.parse(text), null, 2); } catch { return text; }
}

const TRACKS = {
  CONSUMED: ["consumed", ""], CONSUMED_BUT_FILTERED: ["skipped by the group's tag filter", ""], NOT_CONSUME_YET: ["not consumed yet", "warn"],
  NOT_ONLINE: ["no consumer is connected", "warn"], PULL: ["pull consumer; status unknown", ""], CONSUME_BROADCASTING: ["broadcast to every consumer of the group", ""],
};

/** Builds the timeline of a message: all known events in chronological order. */
async function timeline(one) {
  const steps = [
    { at: one.bornTimestamp, what: `${t("sent by")} ${one.bornHost}` },
    { at: one.storeTimestamp, what: `${t("stored by")} ${one.storeHost}, ${t("after")} ${span(Math.max(0, one.storeTimestamp - one.bornTimestamp))}` },
  ];
  const id = one.messageId;
  // The trace topic exists only if clients have enabled message tracing.
  const traces = id ? await runQuery("queryMsgTraceById", { msgId: id }).catch(() => []) : [];
  for (const trace of traces) {
    const label = trace.kind === "Pub" ? t("producer trace: sent") : t("consumer trace: processed");
    steps.push({ at: trace.timestamp, what: `${label}, ${trace.group} ${trace.clientHost}, ${span(trace.costMs)}, ${trace.status}`, kind: /fail/i.test(trace.status) ? "bad" : "" });
  }
  const groups = (one.tracks || []).map((track) => track.consumerGroup);
  const retries = await Promise.all(groups.flatMap((group) => ["%RETRY%", "%DLQ%"].map(async (kind) => {
    if (!id || one.topic === kind + group) return undefined;
    const found = await runQuery("queryMsgByUniqueKey", { topic: kind + group, msgId: id }).catch(() => undefined);
    const what = kind === "%DLQ%" ? t("moved to the dead-letter queue of") : t("scheduled for retry by");
    return found && { at: found.storeTimestamp, what: [`${what} `, el("a", { href: link("message", found.topic, found.offsetMessageId) }, group)], kind: kind === "%DLQ%" ? "bad" : "warn" };
  })));
  steps.push(...retries.filter(Boolean));
  steps.sort((first, second) => first.at - second.at);
  for (const { consumerGroup, trackType } of one.tracks || []) {
    const [text, kind] = TRACKS[trackType] || [trackType, ""];
    steps.push({ what: [el("a", { href: link("group", consumerGroup) }, consumerGroup), `: ${t(text)}`], kind });
  }
  if (!groups.length) steps.push({ what: t("No group subscribes to this topic."), kind: "warn" });
  return el("ol", { class: "life" }, steps.map(({ at, what, kind }) => el("li", { class: kind }, at && el("div", { class: "soft" }, time(at)), el("div", {}, what))));
}
