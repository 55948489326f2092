// One node: its VMs, checks, pools, drives, devices and facts.
import { restoreLost } from "../actions/backups/lost.js";
import { acknowledge } from "../actions/checks.js";
import { canFailOver, failOver } from "../actions/failover.js";
import { cordon, evacuation, removeNode } from "../actions/nodes.js";
import { sentenceOnVm } from "../actions/vms.js";
import { read, send } from "../api/client.js";
import { onNode, vmsWith } from "../logic/addresses.js";
import { moment, sizeOf, word } from "../logic/format.js";
import { LABELS_HINT, labelPatch, labelsText, parseLabels } from "../logic/labels.js";
import { memo } from "../logic/memo.js";
import { nodeState, roleText, updatesText } from "../logic/states.js";
import { resource } from "../store/resource.js";
import { route } from "../store/route.js";
import { store, whyNoChange, whyNotAllowed } from "../store/store.js";
import { charts } from "../ui/charts.js";
import { ask } from "../ui/dialog.js";
import { factList } from "../ui/lists.js";
import { poolUse } from "../ui/node-table.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./node.html";
import { addDevice, deviceTable } from "./node-devices.js";
import { drivesOf } from "./node-drives.js";
import { evacuationProgress, replicaTable, vmTable } from "./node-vms.js";

/** @type {Record<string, Piece>} */
const VERDICTS = {
  well: { shape: "running", text: "Fine" },
  unknown: { shape: "off", text: "Not checked" },
  warning: { shape: "warn", text: "Warning" },
  acknowledged: { shape: "off", text: "Acknowledged" },
  wrong: { shape: "failed", text: "Failed" },
};
/** @type {Record<string, string>} */
const POOL_SHAPES = { ok: "running", degraded: "warn", low: "warn", full: "failed", unavailable: "failed" };

/** @param {Api.Pool} pool @returns {Cell} */
function allocation({ allocated, capacity }) {
  const text = sizeOf(allocated, capacity);
  return allocated > capacity ? { text: `${text}, overcommitted`, class: "caution" } : text;
}

const node = memo(
  () => [store.nodes, route.parts[1]],
  (nodes, wanted) => nodes.find(({ name }) => name === wanted),
);

/** @param {ClusterNode} node @returns {Action} */
function editLabels({ name, labels }) {
  /** @type {Dialog} */
  const dialog = {
    title: `Labels of ${name}`,
    fields: [
      {
        name: "labels",
        kind: "lines",
        label: "Labels",
        value: labelsText(labels),
        hint: LABELS_HINT,
      },
    ],
    submit: "Save",
    run: (values) => send("PATCH", `/nodes/${name}`, { labels: labelPatch(labels, parseLabels(values.labels)) }),
  };
  return { label: "Edit labels…", reason: whyNoChange("admin"), run: () => ask(dialog) };
}

/** @param {ClusterNode} node @returns {Action} */
const editSettings = (node) => ({
  label: "Settings…",
  reason: whyNoChange("admin"),
  run: async () => (await import("../actions/objects.js")).askToEdit("node", node.name),
});

/** @param {ClusterNode} node @returns {Action[]} */
function failOverAll({ name }) {
  const vms = store.vms.filter((vm) => vm.node === name);
  return vms.some(canFailOver) ? [failOver(vms)] : [];
}

/** @param {ClusterNode | undefined} node @returns {[string, Cell][]} */
function facts(node) {
  if (!node) return [];
  return [
    ["Role", roleText(node, store.cluster)],
    ["Address", node.address],
    ["Panel", { text: `Open on ${node.name}`, href: onNode(node, "/") }],
    ["Version", node.version],
    ["Needs version", node.needs_version ?? ""],
    ["Updates", updatesText(node)],
    ["Packages to update", node.updates?.packages?.join(", ") ?? ""],
    ["Needs a reboot", node.updates?.needs_reboot ?? ""],
    ["Kept back", node.updates?.kept_packages?.join(", ") ?? ""],
    ["apt says", node.updates?.problem ?? ""],
    ...(node.witness ? [] : hostFacts(node)),
    ["Labels", { text: labelsText(node.labels, ", ") || "None", class: "clamp" }],
    ["Joined", moment(node.joined_at, store.now)],
  ];
}

/** @param {ClusterNode} node @returns {[string, Cell][]} */
function hostFacts(node) {
  return [
    ["Subnet", node.subnet],
    ["CPUs allocated", [node.reserved.cpus, " of ", node.capacity.cpus]],
    ["Memory allocated", sizeOf(node.reserved.memory, node.capacity.memory)],
    ["Memory counts for", node.overcommit?.running_only ? "Running VMs" : "All VMs"],
    ["CPU threads", node.threads],
    ["Virtualisation", node.kvm ? "KVM" : "Emulated"],
    ["Instruction set", node.arch],
    ["CPU model", node.cpu_model ?? ""],
    ["CPU features", node.cpu_features?.replaceAll(",", ", ") ?? ""],
    ["Machine type", node.machine],
    ["Bridges", node.bridges.join(", ") || "None"],
  ];
}

export default view(html, (life) => {
  /** @type {import("../store/resource.js").Resource<Api.NodeReport>} */
  const report = resource(life, () => (node() ? `/nodes/${node()?.name}/doctor` : ""), { followsChanges: false });
  /** @param {boolean} areFine */
  const checks = (areFine) =>
    report.value?.node === node()?.name
      ? report.value?.findings.filter(({ verdict }) => (verdict === "well") === areFine)
      : undefined;
  /** @param {string} caption @param {() => Api.Finding[] | undefined} rows */
  const checkTable = (caption, rows) =>
    table({
      caption,
      rows,
      key: ({ check, topic, seen }) => `${check} ${topic} ${seen}`,
      columns: [
        { title: "Check", cell: ({ check, topic }) => topic ?? check },
        {
          title: "Result",
          class: "lead",
          cell: ({ verdict, acknowledged }) => VERDICTS[acknowledged ? "acknowledged" : verdict] ?? verdict,
        },
        {
          title: "Details",
          cell: ({ seen, means, remedy }) =>
            [seen, means, remedy && `Remedy: ${remedy}`]
              .flatMap((text) => (text ? [sentenceOnVm(text)] : []))
              .join(" "),
        },
      ],
      actions({ check, topic, verdict, acknowledged }) {
        async function run() {
          await acknowledge(route.parts[1], topic ?? check, !acknowledged);
          report.value = await read(`/nodes/${route.parts[1]}/doctor`);
        }
        const label = acknowledged ? "Count it again" : "Acknowledge";
        return verdict === "warning" ? [{ label, reason: whyNotAllowed("admin"), run }] : [];
      },
    });
  return {
    route,
    node,
    report,
    state: (/** @type {ClusterNode} */ shown) => nodeState(shown, store.now),
    actions: (/** @type {ClusterNode} */ shown) => [
      ...failOverAll(shown),
      ...(shown.alive || shown.witness ? [] : [restoreLost(shown.name)]),
      editLabels(shown),
      ...(shown.witness ? [] : [editSettings(shown), cordon(shown), evacuation(shown)]),
      removeNode(shown),
    ],
    charts: charts(() => ({
      path: `/nodes/${route.parts[1]}/usage`,
      cpus: node()?.threads,
      note: "Disk and network are the sums of its guests.",
    })),
    evacuationProgress,
    vmTable,
    replicaTable,
    vmsLink: () => vmsWith("node", route.parts[1]),
    addDevice,
    devices: deviceTable(node),
    ...drivesOf(life, node),
    facts: factList(() => facts(node())),
    pools: table({
      caption: "Pools",
      empty: "This node reports no pools.",
      rows: () => node()?.pools,
      key: (pool) => pool.name,
      columns: [
        { title: "Name", cell: (pool) => pool.name },
        {
          title: "State",
          class: "lead",
          cell: ({ health }) => ({
            shape: POOL_SHAPES[health] ?? "silent",
            text: health === "ok" ? "Fine" : word(health),
          }),
        },
        { title: "Kind", cell: (pool) => pool.source ?? pool.kind },
        { title: "Allocated", class: "num", isLabelled: true, cell: allocation },
        { title: "Used", class: "num", isLabelled: true, cell: (pool) => poolUse([pool]) },
      ],
    }),
    checks: checkTable("Checks", () => checks(false)),
    fineChecks: checkTable("Checks that are fine", () => checks(true)),
    fineCount: () => checks(true)?.length ?? 0,
  };
});
