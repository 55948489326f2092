// The dialogs that give VMs replicas, change their interval, and delete them.
import { send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { interval, replicaText } from "../logic/replicas.js";
import { putVm, store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { canFailOver, failOver, hasReplica, isOnCeph } from "./failover.js";
import { otherNodes } from "./moves.js";
import { forEach, nameOrCount } from "./vms.js";

const DEFAULT_EVERY = 60;
const INTERVALS = [10, 30, DEFAULT_EVERY, 300, 900, 3600, 6 * 3600, 24 * 3600];

/**
 * The refusal for one VM stays in the dialog. Several VMs become jobs, each with its own result.
 * @param {readonly Vm[]} vms @param {string} verb @param {string} method @param {string} [search]
 */
async function change(vms, verb, method, search = "") {
  /** @param {Vm} vm */
  async function run(vm) {
    /** @type {Vm} */
    const changed = await send(method, `/vms/${vm.id}/replica${search}`);
    putVm(changed);
    const { replica } = changed.status;
    if (!replica) return "It has no replica.";
    return `It is replicated to ${replica.next_node ?? replica.node}, every ${interval(replica.every)}.`;
  }
  if (vms.length === 1) await run(vms[0]);
  else forEach(vms, verb, run);
}

/** @param {readonly Vm[]} vms @returns {Field} */
function intervalField(vms) {
  const present = [...new Set(vms.map((vm) => vm.status.replica?.every ?? DEFAULT_EVERY))];
  const seconds = [...new Set([...INTERVALS, ...present])].sort((a, b) => a - b);
  const unchanged = present.length > 1 ? [{ value: "", label: "As it is, or 1 min for a new replica" }] : [];
  return {
    name: "every",
    label: "Interval",
    kind: "select",
    options: [...unchanged, ...seconds.map((every) => ({ value: String(every), label: interval(every) }))],
    value: unchanged.length ? "" : String(present[0]),
    hint: "The time between two rounds. A failover loses the writes since the last round.",
  };
}

/** @param {readonly Vm[]} vms */
function askToReplicate(vms) {
  ask({
    title: `Replicate ${nameOrCount(vms)}`,
    text: "Another node keeps a copy of the disks, and allocates memory for a failover. A replica is no backup: what you delete is gone from it after the next round.",
    fields: [{ name: "to", label: "To", kind: "select", options: otherNodes(vms) }, intervalField(vms)],
    submit: "Replicate",
    run: (values) => change(vms, "Replicate", "PUT", query(values)),
  });
}

/** @param {readonly Vm[]} vms */
function askForInterval(vms) {
  ask({
    title: `Replica interval of ${nameOrCount(vms)}`,
    text: "A replica on another node replaces the present one when it is complete.",
    fields: [
      intervalField(vms),
      {
        name: "to",
        label: "Node",
        kind: "select",
        options: [{ value: "", label: "As it is" }, ...otherNodes(vms).slice(1)],
      },
    ],
    submit: "Save",
    run: (values) => change(vms, "Replicate", "PUT", query(values)),
  });
}

/** @param {readonly Vm[]} vms */
function askToDeleteReplicas(vms) {
  const isOne = vms.length === 1;
  const silent = [...new Set(vms.filter((vm) => vm.status.silent).map(({ node }) => node))];
  const warnings = silent.map((node) => ` The node ${node} is silent, so a replica of its VM may be the last copy.`);
  const what = isOne ? "the replica" : "the replicas";
  const confirm = isOne ? vms[0].name : String(vms.length);
  ask({
    title: `Delete ${what} of ${nameOrCount(vms)}?`,
    text: `A VM with local disks cannot fail over without a replica. A new replica needs a full copy.${warnings.join("")}`,
    lines: vms.map(({ name, status: { replica } }) => [name, replica && replicaText(replica, store.now)]),
    confirm: silent.length ? confirm : undefined,
    submit: `Delete ${what}`,
    cancel: isOne ? "Keep it" : "Keep them",
    risk: true,
    run: () => change(vms, "Delete the replica of", "DELETE"),
  });
}

/** @param {readonly Vm[]} vms @param {string} [obstacle] why the VMs cannot be changed @returns {Action[]} */
export function replicaActions(vms, obstacle = "") {
  const reason = whyNoChange("vm") || obstacle;
  const local = vms.filter((vm) => !isOnCeph(vm));
  const replicated = local.filter(hasReplica);
  const set =
    replicated.length === local.length
      ? { label: "Change replica interval…", reason, run: () => askForInterval(local) }
      : { label: "Replicate…", reason, run: () => askToReplicate(local) };
  const remove = { label: "Delete replica…", risk: true, reason, run: () => askToDeleteReplicas(replicated) };
  return [
    ...(local.length ? [set] : []),
    ...(vms.some(canFailOver) ? [failOver(vms)] : []),
    ...(replicated.length ? [remove] : []),
  ];
}

/** @param {readonly Vm[]} vms */
export const showReplicaMenu = (vms) =>
  ask({ title: `Replicas and failover of ${nameOrCount(vms)}`, menu: () => replicaActions(vms) });
