// One form for several VMs: their names, and the requests that check and create them.
import { ApiError, problemOf, send } from "../../api/client.js";
import { putVm } from "../../store/store.js";

/** @typedef {import("../../logic/recipe.js").VmRequest} VmRequest */

const COUNT_MAX = 100;

/** Several VMs are named as by `create --count`. @param {VmRequest} vm @param {string} typed their number */
export function copiesOf(vm, typed) {
  const length = Number(typed);
  if (!Number.isInteger(length) || length < 1 || length > COUNT_MAX)
    throw new Error(`the number of VMs must be from 1 to ${COUNT_MAX}`);
  if (length === 1) return [vm];
  if (vm.forwards)
    throw new Error("several VMs cannot each have the same port; give them a label, and forward to that label");
  if (vm.address) throw new Error("only one VM can have an address; empty the field “Address”");
  return Array.from({ length }, (_, at) => ({ ...vm, name: vm.name && `${vm.name}-${at + 1}` }));
}

/**
 * Tries all of them. Each dry run counts the VMs of the earlier ones.
 * @param {VmRequest[]} vms @param {() => boolean} isWanted whether the answer is still needed
 */
export async function tryAll(vms, isWanted = () => true) {
  const series = {};
  /** @type {Api.PlacementPreview[]} */
  const plans = [];
  for (const vm of vms) if (isWanted()) plans.push(await send("POST", "/vms?dry_run=true", vm, { series }));
  return { ...plans[0], nodes: [...new Set(plans.map(({ placement }) => placement.node))].sort() };
}

/** Creates none if the dry run of one fails. @param {VmRequest[]} vms @returns {Promise<string[]>} their names */
export async function createAll(vms) {
  if (vms.length > 1) await tryAll(vms);
  const names = [];
  for (const wanted of vms) {
    try {
      const { vm } = await send("POST", "/vms", wanted);
      putVm(vm);
      names.push(vm.name);
    } catch (error) {
      if (!names.length) throw error;
      const problem = problemOf(error);
      throw new ApiError({ ...problem, detail: `created ${names.join(", ")}, but no more: ${problem.detail}` });
    }
  }
  return names;
}
