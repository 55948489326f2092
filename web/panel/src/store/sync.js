// Keeps the store current. An event says which part has changed, and that part is read again. Usage, the progress of
// tasks and the quorum have no events, so they are read at intervals. A failed read keeps the last data.
import { hooks, problemOf, read, readWithHeaders } from "../api/client.js";
import { asInRequests, completeNode, completeVm } from "../logic/defaults.js";
import { isUser } from "../logic/rights.js";
import { hasFailed, isBehind } from "../logic/states.js";
import { coalesce } from "./coalesce.js";
import { followEvents } from "./events.js";
import { store } from "./store.js";

/** Lists omit the error of a failed VM and the problem of a replica. They are read for this many VMs. */
const REASONS_MAX = 20;
const PAUSE = 300;

/** The node's clock minus the browser's, so that ages are right on a machine with a wrong clock. */
let clockOffset = 0;

/** @type {(session: Api.Session) => void} */
let restart = () => {};

async function readVms() {
  const { body, headers } = await readWithHeaders("/vms");
  /** @type {Vm[]} */
  const vms = body.map(completeVm);
  const behind = vms.filter(({ status }) => status.replica && !status.silent && isBehind(status.replica, store.now));
  const failed = [...new Set([...vms.filter(hasFailed), ...behind])].slice(0, REASONS_MAX);
  // Without its details, a VM is still listed as failed, and its own page reports the problem.
  const details = await Promise.all(failed.map((vm) => read(`/vms/${vm.id}`).then(completeVm, () => vm)));
  store.vms = Object.freeze(vms.map((vm) => details.find(({ id }) => id === vm.id) ?? vm));
  store.stale = headers.get("waifu-stale") ?? "";
}

/** @type {Record<string, () => Promise<void>>} */
const READERS = {
  // A rule of single sign-on can change the rights of an open session.
  async session() {
    const session = await read("/session");
    if (store.session && JSON.stringify(session) !== JSON.stringify(store.session)) restart(session);
  },
  vms: readVms,
  async nodes() {
    store.nodes = Object.freeze((await read("/nodes")).map(completeNode));
  },
  async cluster() {
    const { body, headers } = await readWithHeaders("/cluster");
    const isUpgraded = body.feature_level !== store.cluster?.feature_level;
    store.cluster = body;
    if (isUpgraded) refresh(["settings"]);
    store.stale = headers.get("waifu-stale") ?? "";
  },
  async templates() {
    store.templates = await read("/templates");
  },
  async settings() {
    /** @type {Api.VmSetting[]} */
    const all = await read("/schema/vm-settings");
    const supported = all.filter(({ since }) => since <= (store.cluster?.feature_level ?? 4));
    store.settings = Object.freeze(supported.map(asInRequests));
  },
  async net() {
    store.net = await read("/net");
  },
  async tasks() {
    const { body, headers } = await readWithHeaders("/tasks?all=true&running=true");
    store.tasks = body;
    store.missingTasks = headers.get("waifu-silent");
  },
  async tokens() {
    /** @type {Api.ApiToken[]} */
    const tokens = store.session?.role === "admin" ? await read("/tokens") : [];
    store.tokenNames = new Map(tokens.map((token) => [token.id, token.description ?? ""]));
  },
};
const ALL = Object.keys(READERS);

/** The parts that an event about each kind of object can change. @type {Record<string, string[]>} */
const AFFECTED = {
  vm: ["vms", "nodes", "templates", "tasks"],
  template: ["templates", "tasks"],
  token: ["tokens", "session"],
  peer: [],
};

/** The parts that pages need before they are shown. */
export const ESSENTIAL = ["vms", "nodes", "cluster", "templates"];
let awaited = new Set(ESSENTIAL);

/** @param {string} part */
async function readPart(part) {
  if (!store.session) return;
  try {
    if (!isUser(store.session) || ["session", "vms"].includes(part)) await READERS[part]();
    store.problems[part] = undefined;
    awaited.delete(part);
    store.isLoaded = awaited.size === 0;
  } catch (error) {
    store.problems[part] = problemOf(error);
  }
}

const requests = Object.fromEntries(ALL.map((part) => [part, coalesce(() => readPart(part), PAUSE)]));
const countChange = coalesce(async () => void store.revision++, PAUSE);

/** @param {string[]} parts */
export function refresh(parts) {
  for (const part of parts) requests[part]();
}

/** @param {string[]} parts */
function changed(parts) {
  refresh(parts);
  countChange();
}

/** @param {string} name @param {unknown} data */
function received(name, data) {
  const { at, kind, subject } = /** @type {{at?: string, kind?: string, subject?: Api.Subject}} */ (data);
  if (name === "heartbeat") clockOffset = Date.parse(at ?? "") - Date.now() || 0;
  else if (name === "event") changed(AFFECTED[subject?.kind ?? ""] ?? ALL);
  else changed(kind === "vm" ? ["vms"] : ALL);
  store.heardAt = Date.now() + clockOffset;
}

/** @param {number} seconds since the start */
function poll(seconds) {
  if (seconds % (store.tasks.length ? 2 : 10) === 0) refresh(["tasks"]);
  if (seconds % 5 === 0) refresh(["cluster", ...ALL.filter((part) => store.problems[part])]);
  if (seconds % 30 === 0) refresh(["vms", "nodes", "templates", "session"]);
}

/** Starts to fill the store, and returns a function that stops it. @param {typeof restart} sessionChanged */
export function startSync(sessionChanged) {
  restart = sessionChanged;
  // Another session may not be allowed to see what the store still has.
  awaited = new Set(ESSENTIAL);
  store.isLoaded = false;
  hooks.changed = () => changed(["vms", "nodes", "templates", "tasks"]);
  const stopEvents = followEvents({
    received,
    opened() {
      store.connection = "live";
      store.heardAt = Date.now() + clockOffset;
      changed(ALL);
    },
    lost() {
      store.connection = "lost";
      // EventSource hides the status. A read finds out whether the session has ended or has other rights.
      refresh([isUser(store.session) ? "vms" : "cluster", "session"]);
    },
  });
  let seconds = 0;
  const timer = setInterval(() => {
    store.now = Date.now() + clockOffset;
    if (!document.hidden && store.connection !== "lost") poll(++seconds);
  }, 1000);
  refresh(ALL);
  return () => {
    stopEvents();
    clearInterval(timer);
  };
}
