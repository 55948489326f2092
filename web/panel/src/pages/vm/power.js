// The power buttons of a VM.
import { confirmed, power, whyNoPower } from "../../actions/vms.js";

/** @param {Vm} vm */
export const whyDeleting = (vm) => (vm.phase === "deleting" ? "The VM is being deleted." : "");

/** @param {Vm} vm @param {string} label @param {string} [obstacle] @returns {Action} */
export function powerAction(vm, label, obstacle = "") {
  const reason = whyNoPower([vm]) || whyDeleting(vm) || obstacle;
  return { ...confirmed([vm], label, (query) => power(vm, label, query)), reason };
}

/** @param {Vm} vm */
export const reboot = (vm) => powerAction(vm, "Reboot");

/** @param {Vm} vm */
export function powerActions(vm) {
  if (vm.desired === "paused") return [powerAction(vm, "Resume"), powerAction(vm, "Stop")];
  const isOff = ["stopped", "crashed"].includes(vm.status.state) && !vm.status.pending;
  return vm.desired === "stopped" || isOff ? [powerAction(vm, "Start")] : [reboot(vm), powerAction(vm, "Stop")];
}
