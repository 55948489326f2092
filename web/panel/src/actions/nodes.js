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
  const empty = async () => (await import("./moves.js")).askToEvacuate(name);
  return evacuated
    ? { label: "Restore", name: `Restore ${name}`, reason, run: () => send("POST", `/nodes/${name}/restore`) }
    : { label: "Empty…", name: `Empty ${name}…`, reason, run: empty };
}

/** @param {ClusterNode} node */
function askToRemove({ name }) {
  const vms = store.vms.filter((vm) => vm.node === name);
  const loss = vms.length ? `The cluster gives up ${count(vms.length, "VM")} with all disks.` : "It has no VMs.";
  ask({
    title: `Remove ${name}?`,
    text: `${loss} The machine can only return by joining as a new node.`,
    lines: vms.length ? vms.map((vm) => [vm.name, disksText(vm)]) : undefined,
    confirm: vms.length ? name : undefined,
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
