// Replica state: the master, epoch, SyncStateSet and lag of each replica group, and the controllers.
import { el, fill, section, table, pairs, bytes, link, errorNote } from "./parts.js";
import { t } from "./words.js";
import { runQuery, change } from "./ask.js";
import { action, openDialog } from "./dialogs.js";
import { explained } from "./explain.js";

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
      if (JSON.stringify(state) !== shown) fill(container, state.groups.map((group) => replicaGroup(group, refresh)), controllerTable(state.controllers));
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
const state = (error) => (error ? bad(explained(error)) : el("span", { class: "good" }, t("online")));

/** The request names the successor, so a repeat does not hand the role back. */
const handOverDialog = ({ clusterName, brokerName, masterAddress }, { brokerId, address }, reload) => openDialog({
  title: t("Make master"),
  target: [[t("Cluster"), clusterName], [t("Broker"), brokerName], [t("New master"), address]],
  text: t("The master {masterAddress} hands over to this slave, and becomes a slave. Requests wait for up to 2.5 s. No acknowledged message is lost.", { masterAddress }),
  act: () => change("broker-hand-over", { brokerName, brokerId }),
  outcome: (result) => t("The master is now {masterAddress}.", JSON.parse(result)),
  reload,
});

function replicaGroup(group, reload) {
  const { clusterName, brokerName, masterAddress, masterEpoch, syncStateSetEpoch, replicas } = group;
  const canSucceed = (row) => masterAddress && row.role === "slave" && row.inSyncStateSet && row.registered && !row.error;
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
      [t("State"), (row) => (row.registered ? state(row.error) : bad(t("not registered")))],
      replicas.some(canSucceed) && ["", (row) => canSucceed(row) && action(t("Make master"), () => handOverDialog(group, row, reload), "plain"), "n"],
    ].filter(Boolean), replicas, t("All its brokers are down.")));
}

const controllerTable = (controllers) => section(t("Controllers"), table([
  [t("Address"), (row) => row.address, "name"],
  [t("Role"), (row) => (row.leader ? t("leader") : row.error ? "–" : t("follower"))],
  [t("State"), (row) => state(row.error)],
], controllers, t("No responding broker is configured with controllers.")));
