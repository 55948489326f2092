// The button that starts VMs from their replicas or from Ceph. Its dialog is loaded when it is first needed.
import { hasAllDisksOnCeph } from "../logic/ceph.js";
import { store, whyNotAllowed } from "../store/store.js";

/** @param {Vm} vm */
export const hasReplica = (vm) => Boolean(vm.status.replica) && vm.phase !== "deleting";

/** @param {Vm} vm */
export const isOnCeph = (vm) => hasAllDisksOnCeph(vm, store.nodes);

/** @param {Vm} vm */
export const canFailOver = (vm) => hasReplica(vm) || (isOnCeph(vm) && vm.phase !== "deleting");

/** The plan needs neither the VM's node nor a quorum. @param {readonly Vm[]} vms @returns {Action} */
export const failOver = (vms) => ({
  label: "Fail over…",
  reason: whyNotAllowed("vm"),
  run: async () => (await import("./failover-dialog.js")).askToFailOver(vms),
});
