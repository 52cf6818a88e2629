// Message pages: search by key, ID, time, body or queue offset, and the page of one message.
import { el, fill, section, field, pairs, properties, whenLoaded, errorNote, link, number, localNow, storedText } from "./parts.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";
import { suggestTopics } from "./topics.js";
import { bodySearch } from "./body-search.js";
import { bodyView } from "./body.js";
import { rowTable, searchPages, exportButton, topicOf } from "./results.js";
import { storyView, loadTraces, arrival } from "./story.js";

const SEARCH_MODES = [["key", "Key"], ["id", "Message ID"], ["time", "Time"], ["body", "Text in the body"], ["offset", "Queue offset"]];
const OPTIONAL_TIME = { type: "datetime-local", step: 1, required: false };

export function messages(options) {
  const list = el("datalist", { id: "known-topics" });
  const result = el("div");
  const more = el("span", { class: "more" });
  const input = (name, title, attributes = {}) => field(title, el("input", { name, value: options[name] ?? attributes.start ?? "", required: true, ...attributes }));
  const mode = el("select", { name: "by", change: () => showInputs() }, SEARCH_MODES.map(([key, title]) => el("option", { value: key, selected: options.by === key }, t(title))));
  const showInputs = () => fill(more, {
    key: () => input("key", t("Key")),
    id: () => input("id", t("Message ID")),
    time: () => [input("from", t("From"), { type: "datetime-local", step: 1, start: localNow(-600000) }), input("to", t("To"), { type: "datetime-local", step: 1, start: localNow(60000) })],
    body: () => [input("text", t("Text (case-sensitive)")), input("from", t("From (optional)"), OPTIONAL_TIME), input("to", t("To (optional)"), OPTIONAL_TIME)],
    offset: () => [input("broker", t("Broker")), input("queue", t("Queue"), { type: "number", min: 0, start: "0" }), input("offset", t("Offset"), { type: "number", min: 0, start: "0" })],
  }[mode.value]());
  showInputs();
  const topic = el("input", { name: "topic", list: "known-topics", required: true, value: options.topic ?? "" });
  suggestTopics(topic, list);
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
  field(t("Topic"), topic), field(t("Find by"), mode), more, el("button", { class: "main" }, t("Find")),
  el("button", { type: "button", click: () => { if (topic.reportValidity()) location.hash = link("tail", topic.value.trim()); } }, t("Live tail")), list);
  const search = (values) => fill(result, section(values.by ? t("Results") : t("Newest messages"), find(values)));
  if (options.topic) search(options);
  return { node: el("div", {}, el("h1", {}, t("Messages")), section("", form), result), title: t("Messages") };
}

function find({ topic, by, ...values }) {
  if (by === "offset") {
    const found = runQuery("queryMsgByOffset", { topic, brokerName: values.broker, queueId: values.queue, offset: values.offset });
    return whenLoaded(found.then((one) => rowTable([one])));
  }
  const ms = (text, more = 0) => (text ? new Date(text).getTime() + more : undefined);
  // The form has whole seconds, and its last second is included.
  const criteria = { key: { key: values.key }, id: { msgId: values.id }, time: { beginTimestamp: ms(values.from), endTimestamp: ms(values.to, 1000) } };
  if (by === "body") return bodySearch({ topic, body: values.text, ...criteria.time });
  const query = { topic, ...criteria[by] }, status = el("div", { role: "status" });
  return [el("div", { class: "bar" }, exportButton(t("Export all"), topic, () => [query], status)), status, searchPages(query)];
}

export function message(topic, id) {
  const facts = (one) => pairs([
    [t("Topic"), el("a", { href: link("topic", topicOf(one)) }, topicOf(one))], [t("Broker"), one.brokerName ?? "–"],
    [t("Queue"), one.waiting ? "" : `${one.queueId}, ${t("offset")} ${number(one.queueOffset)}`],
    [t("Message ID"), el("code", {}, storedText(one.messageId ?? "–"))], [t("Offset message ID"), el("code", {}, one.offsetMessageId)],
    [t("Keys"), one.keys ?? "–"], [t("Tag"), one.tags ?? "–"], [t("Retries"), number(one.reconsumeTimes)],
  ]);
  const content = runQuery("queryMsgById", { topic, msgId: id }).then((one) => {
    const traces = loadTraces(one);
    return [
      el("div", { class: "sides" }, section(t("Body"), bodyView(one, topicOf(one))), section(t("Consumption"), whenLoaded(storyView(one, traces)))),
      el("div", { class: "sides" }, section(t("Message trace"), whenLoaded(traces.then((found) => arrival(one, found))), facts(one)),
        section(t("Properties"), properties(Object.entries(one.properties)))),
    ];
  });
  // A message that has expired or was purged has a story, but no contents.
  const storyAlone = async (error) => {
    if (/ belongs to topic /.test(error.message)) throw error;
    const story = await runQuery("message-story", { topic, msgId: id, scan: 0 }).catch(() => Promise.reject(error));
    const one = { topic, offsetMessageId: story.message.offsetMessageId, tracks: [] };
    return [errorNote(error), section(t("Consumption"), whenLoaded(storyView(one, [])))];
  };
  return { node: el("div", {}, el("h1", {}, t("Message")), whenLoaded(content.catch(storyAlone))), title: t("Message") };
}
