// What can be done to a node, for the list of nodes and for the page of one.
import { send } from "../api/client.js";
import { count } from "../logic/format.js";
import { go } from "../store/route.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { disksText } from "./vms.js";

/** @param {ClusterNode} node @returns {Action} */
export function cordon({ name, cordoned }) {
  const label = cordoned ? "Uncordon" : "Cordon";
  return {
    label,
    name: `${label} ${name}`,
    reason: whyNoChange("admin"),
    run: () => send("POST", `/nodes/${name}/${label.toLowerCase()}`),
  };
}

/** @param {ClusterNode} node @returns {Action} */
export function evacuation({ name, evacuated }) {
  const reason = whyNoChange("admin");
  const evacuate = async () => (await import("./moves.js")).askToEvacuate(name);
  const bringBack = () =>
    ask({
      title: `Bring the VMs of ${name} back?`,
      text: "It is uncordoned, and the VMs that its evacuation moved away migrate back. The command is waifuctl node restore.",
      submit: "Bring VMs back",
      run: () => send("POST", `/nodes/${name}/restore`),
    });
  return evacuated
    ? { label: "Bring VMs back…", reason, run: bringBack }
    : { label: "Evacuate…", name: `Evacuate ${name}…`, reason, run: evacuate };
}

/** @param {ClusterNode} node */
function askToRemove({ name, role }) {
  const vms = store.vms.filter((vm) => vm.node === name);
  const loss = vms.length ? `The cluster gives up ${count(vms.length, "VM")} with all disks.` : "It has no VMs.";
  const replicated = store.vms.filter((vm) => vm.status.replica?.node === name);
  /** @type {[Cell, Cell][]} */
  const lines = [];
  for (const vm of vms) lines.push([vm.name, disksText(vm)]);
  for (const vm of replicated)
    lines.push([vm.name, "It loses its replica, and cannot fail over until it has a new one."]);
  const votes =
    role !== "learner" && store.nodes.length === 3 ? " With two nodes, only one votes: changes need that one." : "";
  ask({
    title: `Remove ${name}?`,
    text: `${loss} The machine can only return by joining as a new node.${votes}`,
    lines: lines.length ? lines : undefined,
    confirm: lines.length ? name : undefined,
    submit: `Remove ${name}`,
    cancel: "Keep it",
    risk: true,
    async run() {
      await send("DELETE", `/nodes/${name}${vms.length ? "?force=true" : ""}`);
      go("/nodes");
    },
  });
}

/** @param {ClusterNode} node @returns {Action} */
export function removeNode(node) {
  return {
    label: "Remove…",
    name: `Remove ${node.name}…`,
    risk: true,
    reason: whyNoChange("admin"),
    run: () => askToRemove(node),
  };
}

async function askToShutDown() {
  /** @type {Api.Shutdown} */
  const { nodes, left_out } = await send("POST", "/cluster/shutdown?dry_run=true");
  ask({
    title: "Shut the cluster down?",
    text: `All guests stop, and within five minutes these hosts power off: ${nodes.join(", ") || "none"}. The panel cannot switch them on.`,
    lines: left_out.length ? left_out.map(({ node, reason }) => [node, `Left out: ${reason}.`]) : undefined,
    confirm: "shut down",
    submit: "Shut down",
    risk: true,
    run: () => send("POST", "/cluster/shutdown"),
  });
}

const hasAdvice = (/** @type {string} */ code) => store.cluster?.advice.some((advice) => advice.code === code);

const cancel = () => send("DELETE", "/cluster/reboot");

/** @returns {Action} */
export function update() {
  const reason = whyNoChange("admin");
  if (hasAdvice("updating")) return { label: "Cancel the update", reason, run: cancel };
  if (hasAdvice("update_stopped")) return { label: "Dismiss the update", reason, run: cancel };
  return { label: "Update hosts…", reason, run: async () => (await import("./moves.js")).askToUpdate() };
}

/** @returns {Action} */
export function reboot() {
  const reason = whyNoChange("admin");
  if (hasAdvice("rebooting")) return { label: "Cancel the reboot", reason, run: cancel };
  if (hasAdvice("reboot_stopped")) return { label: "Dismiss the reboot", reason, run: cancel };
  return { label: "Reboot hosts…", reason, run: async () => (await import("./moves.js")).askToReboot() };
}

/** It needs no quorum, so only the server refuses it. @returns {Action} */
export const shutdown = () =>
  hasAdvice("shutting_down")
    ? { label: "Cancel the shutdown", run: () => send("DELETE", "/cluster/shutdown") }
    : { label: "Shut down…", risk: true, run: askToShutDown };
