// The overview: what is wrong now and what to do about it, then the safety of the VMs, nodes and recent events.
import Alpine from "@alpinejs/csp";
import { restoreLost } from "../actions/backups/lost.js";
import { acknowledge } from "../actions/checks.js";
import { canFailOver, failOver } from "../actions/failover.js";
import { problemOf, read } from "../api/client.js";
import { vmsWith } from "../logic/addresses.js";
import { coverageSummary } from "../logic/coverage.js";
import { filterState } from "../logic/filter.js";
import { findings } from "../logic/findings.js";
import { count, sentence, word } from "../logic/format.js";
import { memo } from "../logic/memo.js";
import { hasScope } from "../logic/rights.js";
import { quorumText, stateShape } from "../logic/states.js";
import { coalesce } from "../store/coalesce.js";
import { resource } from "../store/resource.js";
import { followSafety } from "../store/safety.js";
import { store, whyNotAllowed } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { eventList } from "../ui/lists.js";
import { nodeTable } from "../ui/node-table.js";
import { svg } from "../ui/render.js";
import { runningTasks, taskSummary } from "../ui/task-list.js";
import { view } from "../ui/view.js";
import html from "./overview.html";
import { safetySection } from "./overview-safety.js";

const SHAPE_ORDER = ["failed", "silent", "busy", "running", "paused", "off"];

/** The reports outlive the page, so that it does not change its heading each time it is opened. */
const checks = Alpine.reactive({
  reports: /** @type {readonly Api.NodeReport[] | undefined} */ (undefined),
  backups: /** @type {readonly Api.BackupStatus[] | undefined} */ (undefined),
});

/** @param {string} node @returns {Promise<Api.NodeReport>} */
function checkNode(node) {
  return read(`/nodes/${node}/doctor`).catch((error) => ({
    node,
    findings: [
      { check: "other", verdict: "warning", seen: "its checks could not be run", means: problemOf(error).detail },
    ],
  }));
}

const checkNodes = coalesce(async () => {
  if (store.connection === "lost") return;
  checks.reports = Object.freeze(
    await Promise.all(store.nodes.filter((node) => node.alive).map((node) => checkNode(node.name))),
  );
}, 1000);

const found = memo(
  () => [store.vms, store.cluster, checks.reports, checks.backups],
  (vms, cluster, reports, backups) => Object.freeze(findings(vms, cluster, reports ?? [], backups)),
);

const states = memo(
  () => [store.vms],
  (vms) =>
    [...new Set(vms.map(filterState))]
      .map((state) => ({
        badge: { shape: stateShape(state), text: word(state), href: vmsWith("status", state) },
        count: vms.filter((vm) => filterState(vm) === state).length,
      }))
      .sort((a, b) => SHAPE_ORDER.indexOf(a.badge.shape) - SHAPE_ORDER.indexOf(b.badge.shape)),
);

function stateBar() {
  let x = 0;
  return states().map((state) => {
    const width = (state.count / store.vms.length) * 100.6;
    x += width;
    return svg("rect", { class: state.badge.shape, x: x - width, width: Math.max(0.3, width - 0.6), height: 1 });
  });
}

/** @param {import("../logic/findings.js").Finding} finding @returns {Action[]} */
function actionsFor({ silentNode, check, remedy = "" }) {
  if (check) {
    const run = () => Promise.all(check.nodes.map((node) => acknowledge(node, check.name, true))).then(checkNodes);
    return [{ label: "Acknowledge", name: `Acknowledge ${check.name}`, reason: whyNotAllowed("admin"), run }];
  }
  if (!silentNode) return [];
  const vms = store.vms.filter((vm) => vm.node === silentNode);
  return [
    { label: "What to check…", run: () => ask({ title: `${silentNode} is silent`, text: sentence(remedy) }) },
    ...(vms.some(canFailOver) ? [failOver(vms)] : []),
    ...(vms.length ? [restoreLost(silentNode)] : []),
  ];
}

/** @param {readonly Api.VmSafety[]} lines */
function headline(lines) {
  const number = found().length;
  if (number) return `${number === 1 ? "One thing needs" : `${number} things need`} your attention.`;
  if (store.connection === "lost") return "The current state is not known.";
  const short = lines.filter(({ state }) => state === "short").length;
  if (short) return `${short === 1 ? "One VM is" : `${short} VMs are`} not as safe as was asked.`;
  return checks.reports ? "Everything is fine." : "Checking the nodes…";
}

export default view(html, (life) => {
  /** @type {import("../store/resource.js").Resource<Api.Event[]>} */
  const events = resource(life, () => "/events?limit=8");
  /** @type {import("../store/resource.js").Resource<Api.BackupStatus[]>} */
  const statuses = resource(life, () => "/backup-status");
  /** @type {import("../store/resource.js").Resource<Api.BackupTarget[]>} */
  const targets = resource(life, () => (hasScope(store.session) ? "" : "/backup-targets"));
  const safety = followSafety(life);
  life.watch(
    () => statuses.value,
    (backups) => backups && Object.assign(checks, { backups }),
  );
  life.watch(() => `${store.connection} ${store.nodes.map((node) => node.alive)}`, checkNodes);
  life.every(30_000, checkNodes);
  life.watch(states, () => life.root.querySelector(".split")?.replaceChildren(...stateBar()));
  return {
    found,
    headline: () => headline(safety().lines ?? []),
    safety: safetySection(safety),
    actionsFor,
    states,
    events,
    coverage: memo(() => [statuses.value, targets.value, store.vms], coverageSummary),
    coverageProblem: () => statuses.problem,
    nodes: nodeTable(),
    recent: eventList(() => events.value && [...events.value].reverse()),
    quorum: () => quorumText(store.nodes, store.cluster?.quorum ?? false),
    vmsTitle: () => (store.vms.length ? count(store.vms.length, "VM") : "No VMs yet"),
    tasks: () =>
      runningTasks()
        .slice(0, 5)
        .map((task) => [taskSummary(task), task.node]),
  };
});
