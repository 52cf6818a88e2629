// The banner that names the replica groups whose data is missing from the current page.
import { el, fill, causeLines } from "./parts.js";
import { t } from "./words.js";

const NOTICE = "notice:";

/** The `[brokerName, kind]` pairs of the latest response to each command. */
const latest = new Map();
const banner = document.getElementById("gaps");

function render() {
  const texts = {
    failed: t("is missing from this page, entirely or in part."),
    slave: t("has no master that responds; this page shows a slave's data, which may lag."),
    unchecked: t("could not be checked; this page may be incomplete."),
  };
  const [notices, gaps] = [true, false].map((isNotice) => [...latest.values()].flat().filter(([, kind]) => kind.startsWith(NOTICE) === isNotice));
  // Each replica group gets one line, for its worst gap.
  const worst = (same) => Object.keys(texts).find((kind) => same.some(([, own]) => own === kind)) ?? "failed";
  const lines = [...Map.groupBy(gaps, ([name]) => name)].map(([name, same]) => `${name} ${texts[worst(same)]}`);
  const causes = notices.map(([server, kind]) => ({ server, text: kind.slice(NOTICE.length) }));
  fill(banner, [...lines, ...causeLines(causes, t("Note:"))].map((line) => el("div", { class: "note warn" }, line)));
}

/** Records the `ringmq-warnings` header of a response. */
export function noteGaps(path, header) {
  // A group whose master responds is not missing. The overview reports its other replicas, and the rate chart their part.
  latest.set(path.split("?")[0], [...new URLSearchParams(header ?? "")].filter(([, kind]) => kind !== "replica"));
  render();
}

export function clearGaps() {
  latest.clear();
  render();
}
