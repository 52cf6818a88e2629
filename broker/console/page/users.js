// Users and their ACL rules. A password is only ever sent, in the body of a POST request.
import { el, fill, section, field, choice, pairs, whenLoaded, link, searchBox, storedText } from "./parts.js";
import { action, openDialog } from "./dialogs.js";
import { list } from "./lists.js";
import { t } from "./words.js";
import { runQuery, change, clusters, session, post } from "./ask.js";

const ACTIONS = ["Pub", "Sub", "Get", "List", "Create", "Update", "Delete", "All"];

const types = () => [["Normal", t("normal user")], ["Super", t("super user")]];
const statuses = () => [["enable", t("enabled")], ["disable", t("disabled")]];
const titleOf = (choices, value) => choices.find(([own]) => own === value)?.[1] ?? value;
/** The values of a field in the versions of a user that the masters have. */
const valuesOf = (versions, key) => [...new Set(versions.map((version) => version[key]))];
const ruleKey = ({ policyType, resource, actions, sourceIps, decision }) => JSON.stringify([policyType, resource, actions.toSorted(), (sourceIps ?? []).toSorted(), decision]);

/** If the masters differ, the user must choose. */
function userField(title, key, choices, versions) {
  const values = valuesOf(versions, key);
  const input = values.length === 1 ? choice(key, choices, values[0]) : choice(key, [["", t("differs between brokers")], ...choices]);
  input.required = true;
  return field(title, input);
}

const password = (required) => el("input", { name: "password", type: "password", autocomplete: "new-password", required });

/** Builds a page for the cluster in the URL, or else the first one, with links to the others. */
export function ofCluster(view, title, options, build) {
  const content = clusters().then(async (known) => {
    const cluster = options.cluster ?? known[0];
    const links = known.map((name) => (name === cluster ? el("b", {}, name) : el("a", { href: link(view, { cluster: name }) }, name)));
    return [known.length > 1 && el("div", { class: "bar" }, el("span", { class: "soft" }, t("Cluster")), links), cluster ? await build(cluster) : t("No broker is registered.")];
  });
  return { node: el("div", {}, el("h1", {}, title), whenLoaded(content)), title };
}

export const users = (options) => ofCluster("users", t("Users"), options, async (clusterName) => {
  if (!(await session()).signsIn) return section("", el("p", { class: "soft" }, t("Authentication is disabled on this broker. Set authenticationEnabled=true to manage users.")));
  const container = el("div");
  let all;
  const draw = () => fill(container, whenLoaded(all.then((found) => {
    const wanted = filter.value.trim().toLowerCase();
    return list("users", [
      [t("User"), (row) => el("a", { href: link("user", clusterName, row.username) }, storedText(row.username)), "name", (row) => row.username],
      [t("Type"), (row) => titleOf(types(), row.userType), "", (row) => row.userType],
      [t("State"), (row) => titleOf(statuses(), row.userStatus), "", (row) => row.userStatus],
    ]).show(found.filter(({ username }) => username.toLowerCase().includes(wanted)));
  })));
  const load = () => { all = runQuery("listUser", { clusterName }); draw(); };
  const filter = searchBox(t("Filter by name"), draw);
  const create = () => openDialog({
    title: t("New user"),
    target: [[t("Cluster"), clusterName]],
    text: t("It is created on every master of the cluster."),
    fields: [field(t("Name"), el("input", { name: "username", required: true, autocomplete: "off" })), field(t("Password (secret key)"), password(true)), field(t("Type"), choice("userType", types()))],
    act: (values) => change("createUser", { clusterName, ...values }),
    outcome: (_result, { username }) => t("User {username} was created.", { username }),
    reload: load,
  });
  load();
  return section("", el("div", { class: "bar" }, filter, el("span", { class: "fill" }), el("button", { class: "main", click: create }, t("New user"))), container);
});

export function user(clusterName, username) {
  const subject = `User:${username}`, container = el("div"), target = [[t("User"), username], [t("Cluster"), clusterName]];
  // A rule that any master has is listed, so that its deletion can be repeated.
  const loadRules = async () => {
    const rules = (await runQuery("getAcl", { clusterName, subject }))
      .flatMap((acl) => acl.policies).flatMap(({ policyType, entries }) => entries.map((entry) => ({ ...entry, policyType })));
    return [...new Map(rules.map((rule) => [ruleKey(rule), rule])).values()];
  };
  const titles = (choices, versions, key) => valuesOf(versions, key).map((value) => titleOf(choices, value)).join(" / ");
  const load = () => fill(container, whenLoaded(runQuery("getUser", { clusterName, username }).then((found) => [
    el("div", { class: "bar" }, el("button", { click: () => edit(found) }, t("Edit")), el("span", { class: "fill" }), el("button", { click: remove }, t("Delete"))),
    section("", pairs([[t("Cluster"), clusterName], [t("Type"), titles(types(), found, "userType")], [t("State"), titles(statuses(), found, "userStatus")]])),
    section(t("ACL rules"), el("div", { class: "bar" }, el("button", { class: "main", click: () => editRule() }, t("New rule"))), whenLoaded(loadRules().then(ruleTable))),
  ])));
  const edit = (versions) => openDialog({
    title: t("Edit"),
    target,
    text: t("Every master of the cluster gets these values. Disabling the user, or replacing its password, locks out its clients."),
    fields: [field(t("New password (empty keeps the current one)"), password(false)), userField(t("Type"), "userType", types(), versions), userField(t("State"), "userStatus", statuses(), versions)],
    act: async (values) => {
      // Values that seem unchanged are sent too, because a master that is down may lack them.
      await change("updateUser", { clusterName, username, ...values });
      // The session signs its requests with the previous password.
      if (values.password && (await session()).user === username) await post("api/sign-out", {});
    },
    outcome: () => t("The user was saved."),
    reload: load,
  });
  const remove = () => openDialog({
    title: t("Delete user"),
    target,
    text: t("The user and its ACL rules will be deleted on every broker of the cluster, which locks out its clients."),
    confirmation: username,
    danger: true,
    act: () => change("deleteUser", { clusterName, username }),
    wasDone: (error) => error.message === `user ${username} does not exist`,
    outcome: () => t("It was deleted."),
    reload: load,
    done: () => { location.hash = link("users", { cluster: clusterName }); },
  });
  const editRule = (rule) => {
    const boxes = ACTIONS.map((name) => el("input", { type: "checkbox", value: name, checked: Boolean(rule?.actions.includes(name)) }));
    openDialog({
      title: rule ? t("Edit rule") : t("New rule"),
      target,
      fields: [
        field(t("Resource: Topic:NAME, Group:NAME or Cluster:NAME; a trailing * matches a prefix"), el("input", { name: "resources", required: true, pattern: "[^,]+", readonly: Boolean(rule), value: rule?.resource ?? "" })),
        el("fieldset", {}, el("legend", {}, t("Actions")), boxes.map((box) => el("label", {}, box, " ", box.value))),
        field(t("Source addresses, comma-separated (empty for any)"), el("input", { name: "sourceIp", value: rule?.sourceIps?.join(",") ?? "" })),
        field(t("Decision"), choice("decision", [["Allow", t("allow")], ["Deny", t("deny")]], rule?.decision)),
      ],
      act: async ({ resources, sourceIp, decision }) => {
        const actions = boxes.filter((box) => box.checked).map((box) => box.value);
        if (!actions.length) throw new Error(t("Select at least one action."));
        const isSame = (other) => other.policyType !== "Default" && other.resource.toLowerCase().split(":")[0] === resources.trim().toLowerCase().split(":")[0]
          && other.resource.replace(/^[^:]*/, "") === resources.trim().replace(/^[^:]*/, "");
        const sourceIps = sourceIp.replaceAll(" ", "").split(",").filter(Boolean);
        // An equal rule may be from an attempt that missed a master.
        const conflicts = (other) => isSame(other) && ruleKey(other) !== ruleKey({ ...other, actions, sourceIps, decision });
        if (!rule && (await loadRules()).some(conflicts)) throw new Error(t("This resource already has a rule. Edit it instead."));
        await change("createAcl", { clusterName, subject, resources, actions: actions.join(","), sourceIp: sourceIp.replaceAll(" ", ""), decision });
      },
      outcome: (_result, { resources }) => t("The rule for {resources} was saved.", { resources }),
      reload: load,
    });
  };
  const removeRule = ({ resource, decision }) => openDialog({
    title: t("Delete rule"),
    target: [...target, [t("Resource"), resource]],
    text: decision === "Deny" ? t("The user gains whatever its other rules allow on this resource.") : t("The user loses this access, unless another rule allows it."),
    danger: true,
    act: () => change("deleteAcl", { clusterName, subject, resources: resource }),
    wasDone: (error) => / has no rule for /.test(error.message),
    outcome: () => t("It was deleted."),
    reload: load,
  });
  const ruleTable = (rules) => list("rules", [
    [t("Resource"), (row) => row.resource, "name", (row) => row.resource],
    [t("Actions"), (row) => row.actions.join(", ")],
    [t("Source addresses"), (row) => row.sourceIps?.join(", ") || t("any")],
    [t("Decision"), (row) => (row.decision === "Deny" ? el("span", { class: "bad" }, t("deny")) : t("allow")), "", (row) => row.decision],
    // mqadmin changes only custom policies.
    ["", (row) => (row.policyType === "Default" ? t("default policy") : el("span", {}, action(t("Edit rule"), () => editRule(row), "plain"), action(t("Delete rule"), () => removeRule(row), "plain")))],
  ], { whenEmpty: t("No rules. A normal user is denied everything.") }).show(rules);
  load();
  return { node: el("div", {}, el("h1", {}, t("User"), " ", storedText(username)), container), title: username };
}
