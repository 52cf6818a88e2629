// Replica state: the master, epoch, SyncStateSet and lag of each replica group, and the controllers.
import { el, fill, section, table, pairs, bytes, link, errorNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery } from "./ask.js";

const REFRESH_MS = 3000;

export function replicas() {
  const container = el("div", {}, el("p", { class: "soft" }, t("Loading…")));
  let isLoading = false, shown;
  const refresh = async () => {
    if (isLoading) return;
    isLoading = true;
    try {
      const state = await runQuery("cluster-replicas");
      // Redrawing moves the keyboard focus, so skip it if nothing has changed.
      if (JSON.stringify(state) !== shown) fill(container, state.groups.map(replicaGroup), controllerTable(state.controllers));
      shown = JSON.stringify(state);
    } catch (error) {
      shown = undefined;
      fill(container, errorNote(error));
    }
    isLoading = false;
  };
  refresh();
  return { node: el("div", {}, el("h1", {}, t("Replicas")), container), refresh, interval: REFRESH_MS, title: t("Replicas") };
}

const bad = (text) => el("span", { class: "bad" }, text);
const state = (error) => (error ? bad(error) : el("span", { class: "good" }, t("online")));

function replicaGroup({ clusterName, brokerName, masterAddress, masterEpoch, syncStateSetEpoch, replicas }) {
  const inSync = replicas.filter((row) => row.inSyncStateSet).map((row) => row.brokerId).sort((one, other) => one - other);
  const isControlled = masterEpoch !== null;
  return section(brokerName,
    pairs([
      [t("Cluster"), clusterName], [t("Master"), masterAddress ?? bad(t("none"))], [t("Master epoch"), masterEpoch],
      ["SyncStateSet", isControlled ? `{${inSync.join(", ")}}, epoch ${syncStateSetEpoch}` : undefined],
    ]),
    table([
      [t("Address"), (row) => (row.registered ? el("a", { href: link("broker", row.address) }, row.address) : row.address), "name"],
      ["ID", (row) => row.brokerId, "n"],
      [t("Role"), (row) => (row.role === "master" ? t("master") : t("slave"))],
      isControlled && [t("In the SyncStateSet"), (row) => (row.inSyncStateSet ? t("yes") : el("span", { class: "warn" }, t("no")))],
      [t("Replication lag"), (row) => (row.lagBytes === null ? "–" : bytes(row.lagBytes)), "n"],
      [t("State"), (row) => state(row.registered ? row.error : t("not registered"))],
    ].filter(Boolean), replicas));
}

const controllerTable = (controllers) => section(t("Controllers"), table([
  [t("Address"), (row) => row.address, "name"],
  [t("Role"), (row) => (row.leader ? t("leader") : row.error ? "–" : t("follower"))],
  [t("State"), (row) => state(row.error)],
], controllers, t("No responding broker is configured with controllers.")));
