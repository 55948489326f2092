// Which of a VM's replica, failover and max loss a safety rule has given, and which a person has set.
import { duration } from "./format.js";
import { interval, replicaText } from "./replicas.js";
import { valueIn } from "./settings.js";

export const REPLICA = "replica_every";

/** @param {Vm} vm @param {string} field */
export const isByRule = (vm, field) => vm.status.origins?.by_rule?.includes(field) ?? false;

/** @param {Vm} vm @param {string} field */
export const isOff = (vm, field) => vm.status.origins?.off?.includes(field) ?? false;

/** A setting as a request would give it: its default, unless a person has set it. @param {Api.VmSetting} setting @param {Vm} vm */
export function ownValue(setting, vm) {
  const { name } = setting;
  if (isByRule(vm, name)) return setting.default;
  if (name === "failover" && vm.failover !== "automatic") return isOff(vm, name) ? "manual" : setting.default;
  return valueIn(setting, vm);
}

/** The seconds that a person has asked for, null for "no replica", or undefined if the rules decide. @param {Vm} vm */
export function ownInterval(vm) {
  if (isByRule(vm, REPLICA)) return undefined;
  return vm.status.replica?.every ?? vm.status.origins?.awaited_replica ?? (isOff(vm, REPLICA) ? null : undefined);
}

/** @param {string} text @returns {Piece} */
const note = (text) => ({ text, class: "reason soft" });

/** A line below a value that is not simply the VM's own. @param {Vm} vm @param {string} field @returns {Piece[]} */
export function originNote(vm, field) {
  if (isByRule(vm, field)) return [{ ...note("by a rule"), href: "/settings/safety_rule" }];
  return isOff(vm, field) ? [note("switched off for this VM")] : [];
}

/** Its replica with its origin, or an empty text if there is nothing to say. @param {Vm} vm @param {number} now @returns {Cell} */
export function replicaFact(vm, now) {
  const { replica, origins: { awaited_replica, replica_ends_at } = {} } = vm.status;
  const origin = originNote(vm, REPLICA);
  if (awaited_replica) return `It waits for a new replica, every ${interval(awaited_replica)}`;
  if (!replica) return origin.length && !replica_ends_at ? [isOff(vm, REPLICA) ? "None" : "None yet", origin] : "";
  if (!replica_ends_at) return [replicaText(replica, now), origin];
  const text = `No rule asks for it, so it is deleted in ${duration(Date.parse(replica_ends_at) - now)}.`;
  return [replicaText(replica, now), { text, class: "reason caution" }];
}
