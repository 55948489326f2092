// The button that starts VMs from their replicas or from shared pools. Its dialog is loaded when it is first needed.
import { hasAllDisksShared } from "../logic/shared-pools.js";
import { store, whyNotAllowed } from "../store/store.js";

/** @param {Vm} vm */
export const hasReplica = (vm) => Boolean(vm.status.replica) && vm.phase !== "deleting";

/** @param {Vm} vm */
export const isAllShared = (vm) => hasAllDisksShared(vm, store.nodes);

/** @param {Vm} vm */
export const canFailOver = (vm) => hasReplica(vm) || (isAllShared(vm) && vm.phase !== "deleting");

/** The plan needs neither the VM's node nor a quorum. @param {readonly Vm[]} vms @returns {Action} */
export const failOver = (vms) => ({
  label: "Fail over…",
  reason: whyNotAllowed("vm"),
  run: async () => (await import("./failover-dialog.js")).askToFailOver(vms),
});
