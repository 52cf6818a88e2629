// The application shell: routing, the session and the language switch.
import { el, fill, field, errorNote } from "./parts.js";
import { t, language, setLanguage } from "./words.js";
import { post, session } from "./ask.js";
import { action, clearOutcomes, noteServerTime } from "./dialogs.js";
import { clearGaps } from "./gaps.js";
import { overview, broker } from "./overview.js";
import { topics, topic } from "./topics.js";
import { groups, group } from "./groups.js";
import { dead } from "./dead.js";
import { messages, message } from "./messages.js";
import { tail } from "./tail.js";
import { ownOverview, forOperators } from "./own.js";
import { clients } from "./clients.js";
import { replicas } from "./replicas.js";
import { users, user } from "./users.js";
import { quotas } from "./quotas.js";
import "./layout.js";
import "./words-admin.js";

// Each view builds a page from the path segments and query options of its URL. A page may set `refresh`, a function
// that is called every `interval` milliseconds, and `leave`, which is called when the user leaves it.
const VIEWS = { "": overview, broker, topics, topic, groups, group, dead, messages, message, tail, clients, replicas, users, user, quotas };
const RESTRICTED_VIEWS = { ...VIEWS, "": ownOverview, broker: forOperators, replicas: forOperators, users: forOperators, user: forOperators };
const viewsOf = (auth) => (auth.restricted ? RESTRICTED_VIEWS : VIEWS);
const NAV = [
  ["", "Overview"], ["topics", "Topics"], ["groups", "Groups"], ["messages", "Messages"], ["dead", "Dead letters"],
  ["clients", "Clients"], ["replicas", "Replicas"], ["users", "Users"], ["quotas", "Quotas"],
];
const NAV_PARENT = { user: "users", broker: "", topic: "topics", group: "groups", message: "messages", tail: "messages" };

const main = document.getElementById("main");
let timer, leave, latest = 0, isSignedIn = false;

function currentRoute() {
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  const [name, ...parts] = path.split("/").map(decodeURIComponent);
  return { name, parts, options: Object.fromEntries(new URLSearchParams(query)) };
}

function renderHeader(name, auth) {
  const current = NAV_PARENT[name] ?? name;
  const entries = NAV.filter(([key]) => viewsOf(auth)[key] !== forOperators);
  fill(document.getElementById("nav"), entries.map(([key, title]) => el("a", { href: `#/${key}`, "aria-current": key === current && "page" }, t(title))));
  const other = language() === "zh" ? "English" : "中文";
  fill(document.getElementById("who"),
    auth.user && [auth.user, action(t("Sign out"), signOut, "plain")],
    el("button", { class: "plain", lang: language() === "zh" ? "en" : "zh", click: () => { setLanguage(language() === "zh" ? "en" : "zh"); clearOutcomes(); show(); } }, other));
  document.documentElement.lang = language();
}

async function signOut() {
  await post("api/sign-out", {}).catch(() => { throw new Error(t("The sign-out failed, so you may still be signed in. Try again.")); });
  isSignedIn = false;
  clearOutcomes();
  show();
}

async function show() {
  const own = ++latest;
  clearInterval(timer);
  clearGaps();
  clearOutcomes(location.hash);
  leave?.();
  leave = undefined;
  document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
  let route, auth;
  try {
    route = currentRoute();
    auth = await session();
  } catch (error) {
    return own === latest && fill(main, errorNote(error), el("button", { click: show }, t("Try again")));
  }
  if (own !== latest) return;
  noteServerTime(auth.now);
  renderHeader(route.name, auth);
  if (auth.signsIn && !auth.user) return signIn();
  isSignedIn = Boolean(auth.user);
  const view = viewsOf(auth)[route.name] || viewsOf(auth)[""];
  const page = view(...route.parts, route.options);
  leave = page.leave;
  fill(main, page.node);
  document.title = `${page.title || "RingMQ"} · RingMQ`;
  window.scrollTo(0, 0);
  if (page.refresh) {
    timer = setInterval(() => { if (!document.hidden) page.refresh(); }, page.interval);
  }
}

function signIn() {
  const note = el("div", {}, isSignedIn && el("p", { class: "note warn" }, t("Your session has ended. Sign in again.")));
  const form = el("form", {
    submit: async (event) => {
      event.preventDefault();
      const { accessKey, secretKey } = Object.fromEntries(new FormData(form));
      try {
        await post("api/sign-in", { accessKey, secretKey });
        show();
      } catch (error) {
        fill(note, errorNote(error));
      }
    },
  },
  el("h2", {}, t("Sign in")),
  el("p", { class: "soft" }, t("Use the name and password of a cluster user. The console has that user's permissions.")),
  field(t("User (access key)"), el("input", { name: "accessKey", autocomplete: "username", required: true })),
  field(t("Password (secret key)"), el("input", { name: "secretKey", type: "password", autocomplete: "current-password", required: true })),
  note, el("button", { class: "main" }, t("Sign in")));
  fill(main, el("section", { class: "sign-in" }, form));
}

window.addEventListener("hashchange", show);
// A late response to a page that is gone must not empty the sign-in form.
window.addEventListener("signed-out", () => { if (!main.querySelector("[name=secretKey]")) show(); });
show();
