// What surrounds every page: navigation, the state of the connection, the task strip and the dialog.
import Alpine from "@alpinejs/csp";
import { problemOf } from "../api/client.js";
import { onNode, query } from "../logic/addresses.js";
import { count, duration } from "../logic/format.js";
import { isUser, missingRight } from "../logic/rights.js";
import { votes } from "../logic/states.js";
import { isUnfinished, queue } from "../store/queue.js";
import { go, route } from "../store/route.js";
import { resumeSession } from "../store/session.js";
import { store } from "../store/store.js";
import { ESSENTIAL } from "../store/sync.js";
import { warnBeforeClosing } from "../store/unsaved.js";
import { openDialog, perform } from "../ui/dialog.js";
import { lazy } from "../ui/lazy.js";
import { ownJobs, runningTasks, taskSummary } from "../ui/task-list.js";
import { view } from "../ui/view.js";
import { listenForKeys } from "./keys.js";
import { PLACES, pageOf, preloadPages } from "./pages.js";
import html from "./shell.html";

const state = Alpine.reactive({
  /** False until the node has said whether the browser has a session. */
  isStarted: false,
  /** The view of the last page that was loaded. */
  page: /** @type {View | undefined} */ (undefined),
  loadedFor: /** @type {import("./pages.js").Page | undefined} */ (undefined),
  problem: /** @type {Problem | undefined} */ (undefined),
});

const isSignIn = () => route.parts[0] === "sign-in";

const seesCluster = () => Boolean(store.session) && !isUser(store.session);

const isReady = () => isSignIn() || (Boolean(store.session) && store.isLoaded);

async function showPage() {
  if (!store.session && !isSignIn()) {
    return go(`/sign-in${query({ next: route.page === "/" ? "" : route.page })}`, { replace: true });
  }
  const page = pageOf(route.parts);
  document.title = [route.parts[1], page?.title, "waifud"].filter(Boolean).join(" · ");
  try {
    if (!page) throw new Error("this address is not a page of the panel");
    const loaded = await page.load();
    if (page !== pageOf(route.parts)) return;
    Object.assign(state, { page: loaded.default, loadedFor: Object.freeze(page), problem: undefined });
  } catch (error) {
    if (page === pageOf(route.parts)) Object.assign(state, { page: undefined, problem: problemOf(error) });
  }
}

function connection() {
  const node = store.cluster?.answered_by ?? "Node";
  if (store.connection === "lost")
    return { shape: "silent", text: `${node}, ${duration(store.now - store.heardAt)} old` };
  return store.connection === "live"
    ? { shape: "running", text: store.cluster ? `${node}, live` : "Live" }
    : { shape: "busy", text: "Connecting" };
}

/** The banner above the page, if there is a reason for one. */
function banner() {
  const node = store.cluster?.answered_by ?? "The node";
  if (store.connection === "lost") {
    return {
      title: `${node} does not answer.`,
      text: "Its VMs most likely keep running. This page shows the last known state and keeps trying to connect. Another node asks you to sign in again.",
    };
  }
  if (store.cluster?.quorum === false) {
    const { alive, all } = votes(store.nodes);
    const text = `You can start and stop the VMs on ${node} and open their consoles. Other changes need a majority of the voters.`;
    return { title: `No quorum: ${alive} of ${all} votes.`, text };
  }
  if (store.stale)
    return { title: `${node} is catching up.`, text: "The latest changes may be missing from this page." };
  const problem = store.isLoaded && readProblem();
  return problem
    ? { title: "Some data may be out of date.", text: `The last read failed: ${problem.detail}.` }
    : undefined;
}

const readProblem = () => ESSENTIAL.map((part) => store.problems[part]).find(Boolean);

function otherNodes() {
  const others = store.nodes.filter((node) => node.name !== store.cluster?.answered_by);
  const likely = [...others].sort((a, b) => Number(b.alive) - Number(a.alive)).slice(0, 3);
  return likely.map((node) => ({ text: `Open on ${node.name}`, href: onNode(node, route.page) }));
}

function limitation() {
  if (store.session?.role === "viewer")
    return "You have the role viewer: you can see the cluster, but not change it or open consoles.";
  return store.session && !isUser(store.session) ? missingRight(store.session, "operator") : "";
}

const loadMenus = () => import("./menus.js");

/** @param {"showAccount" | "showMore"} name */
const fromMenus = (name) => perform({ label: "Menu", run: async () => (await loadMenus())[name]() });

const taskCount = () => runningTasks().length + ownJobs().filter(isUnfinished).length;

export const shell = view(html, (life) => {
  resumeSession().then(
    () => Object.assign(state, { isStarted: true }),
    (error) => Object.assign(state, { problem: problemOf(error) }),
  );
  life.watch(
    () => state.isStarted && `${store.session?.role} ${route.parts}`,
    (wanted) => wanted && showPage(),
  );
  life.watch(
    () => store.isLoaded,
    (isLoaded) => isLoaded && Promise.allSettled([preloadPages(), loadMenus(), import("../actions/power-dialog.js")]),
  );
  // A page that replaces the focused link must not leave the keyboard at the top of the document.
  life.watch(
    () => state.page,
    () => document.activeElement === document.body && life.root.querySelector("main")?.focus({ preventScroll: true }),
  );
  life.watch(
    () => String(route.parts),
    () => Object.assign(queue, { isOpen: false }),
  );
  listenForKeys();
  warnBeforeClosing(() => queue.jobs.some(isUnfinished));
  return {
    shell: state,
    store,
    queue,
    taskList: lazy(async () => (await import("../ui/task-table.js")).taskList),
    places: PLACES,
    dockPlaces: PLACES.filter((place) => place.icon),
    openDialog,
    showAccount: () => fromMenus("showAccount"),
    showMore: () => fromMenus("showMore"),
    connection,
    banner,
    otherNodes,
    limitation,
    readProblem,
    taskCount,
    isReady,
    // A page must never see the address of the next one, which is still being loaded.
    currentPage: () => isReady() && state.loadedFor === pageOf(route.parts) && state.page,
    seesCluster,
    hasStrip: () => seesCluster() && route.parts[0] !== "tasks",
    reload: () => location.reload(),
    /** @param {string} href */
    current: (href) =>
      href === `/${["create", "import", "snapshots"].includes(route.parts[0]) ? "vms" : (route.parts[0] ?? "")}`
        ? "page"
        : null,
    votesText: () => `${votes(store.nodes).alive} of ${count(votes(store.nodes).all, "vote")}`,
    tasksText: () => (taskCount() ? count(taskCount(), "task") : "No tasks"),
    firstTasks: () => runningTasks().slice(0, 2).map(taskSummary),
    failedJobs() {
      const failed = queue.jobs.filter((job) => job.state === "failed").length;
      return failed ? { shape: "failed", text: `${count(failed, "action")} failed` } : "";
    },
  };
});
