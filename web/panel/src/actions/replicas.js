// The dialogs that give VMs replicas, change their interval, delete them, and leave them to the safety rules.
import { send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { isByRule, ownInterval, REPLICA, replicaFact } from "../logic/origins.js";
import { interval } from "../logic/replicas.js";
import { putVm, store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { canFailOver, failOver, hasReplica, isAllShared } from "./failover.js";
import { otherNodes } from "./moves.js";
import { forEach, nameOrCount } from "./vms.js";

const DEFAULT_EVERY = 60;
const INTERVALS = [10, 30, DEFAULT_EVERY, 300, 900, 3600, 6 * 3600, 24 * 3600];

/** @param {Vm} vm */
const hasReplicaByRule = (vm) => hasReplica(vm) && isByRule(vm, REPLICA);

/**
 * The refusal for one VM stays in the dialog. Several VMs become jobs, each with its own result.
 * @param {readonly Vm[]} vms @param {string} verb @param {string} method @param {string} [search]
 */
async function change(vms, verb, method, search = "") {
  /** @param {Vm} vm */
  async function run(vm) {
    // Even a request that changes nothing would make the rule's interval the VM's own.
    if (method === "PUT" && !search && hasReplicaByRule(vm)) return "It follows the safety rules.";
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
  const present = [...new Set(vms.map((vm) => vm.status.replica?.every ?? ownInterval(vm) ?? DEFAULT_EVERY))];
  const seconds = [...new Set([...INTERVALS, ...present])].sort((a, b) => a - b);
  const label = vms.every(hasReplicaByRule) ? "As the safety rules say" : "As it is, or 1 min for a new replica";
  const unchanged = present.length > 1 || vms.some(hasReplicaByRule) ? [{ value: "", label }] : [];
  return {
    name: "every",
    label: "Interval",
    kind: "select",
    options: [...unchanged, ...seconds.map((every) => ({ value: String(every), label: interval(every) }))],
    value: unchanged.length ? "" : String(present[0]),
    hint: "The time between two rounds. A failover loses the writes since the last round. What you choose wins over safety rules.",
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

/** What the dialogs that may delete replicas share. @param {readonly Vm[]} vms @param {string} text @returns {Partial<Dialog>} */
function deletion(vms, text) {
  const silent = [...new Set(vms.filter((vm) => vm.status.silent && hasReplica(vm)).map(({ node }) => node))];
  const warnings = silent.map((node) => ` The node ${node} is silent, so a replica of its VM may be the last copy.`);
  const confirm = vms.length === 1 ? vms[0].name : String(vms.length);
  return {
    text: text + warnings.join(""),
    lines: vms.map((vm) => [vm.name, replicaFact(vm, store.now)]),
    confirm: silent.length ? confirm : undefined,
    risk: vms.some(hasReplica),
  };
}

/** @param {readonly Vm[]} vms */
function askToFollowRules(vms) {
  ask({
    ...deletion(vms, "If a rule asks for a replica, the VM keeps or gets one. Otherwise its replica is deleted now."),
    title: `Leave the replica${vms.length === 1 ? "" : "s"} of ${nameOrCount(vms)} to the safety rules?`,
    submit: "Follow the rules",
    run: () => change(vms, "Follow the rules for", "DELETE", "?default=true"),
  });
}

/** @param {readonly Vm[]} vms */
function askToDeleteReplicas(vms) {
  const isOne = vms.length === 1;
  const what = isOne ? "the replica" : "the replicas";
  const text =
    "A VM with local disks cannot fail over without a replica. No safety rule gives it another one, and a new replica needs a full copy.";
  ask({
    ...deletion(vms, text),
    title: `Delete ${what} of ${nameOrCount(vms)}?`,
    submit: `Delete ${what}`,
    cancel: isOne ? "Keep it" : "Keep them",
    run: () => change(vms, "Delete the replica of", "DELETE"),
  });
}

/** @param {readonly Vm[]} vms @param {string} [obstacle] why the VMs cannot be changed @returns {Action[]} */
export function replicaActions(vms, obstacle = "") {
  const reason = whyNoChange("vm") || obstacle;
  const local = vms.filter((vm) => !isAllShared(vm));
  const replicated = local.filter(hasReplica);
  const set =
    replicated.length === local.length
      ? { label: "Change replica interval…", reason, run: () => askForInterval(local) }
      : { label: "Replicate…", reason, run: () => askToReplicate(local) };
  const remove = { label: "Delete replica…", risk: true, reason, run: () => askToDeleteReplicas(replicated) };
  const hasRules = (store.cluster?.feature_level ?? 4) >= 5;
  const own = local.filter((vm) => hasRules && ownInterval(vm) !== undefined);
  return [
    ...(local.length ? [set] : []),
    ...(own.length ? [{ label: "Leave replica to the rules…", reason, run: () => askToFollowRules(own) }] : []),
    ...(vms.some(canFailOver) ? [failOver(vms)] : []),
    ...(replicated.length ? [remove] : []),
  ];
}

/** @param {readonly Vm[]} vms */
export const showReplicaMenu = (vms) =>
  ask({ title: `Replicas and failover of ${nameOrCount(vms)}`, menu: () => replicaActions(vms) });
