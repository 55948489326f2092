// What can be done to one VM or to several, for the list and for the page of a VM.
import { send } from "../api/client.js";
import { count, sentence, size } from "../logic/format.js";
import { enqueue } from "../store/queue.js";
import { putVm, store, whyNoChange, whyNotAllowed } from "../store/store.js";

/** @param {Vm} vm @param {string} label `Start`, `Stop`, `Reboot`, `Pause` or `Resume` */
export async function power(vm, label, query = "") {
  const verb = label.toLowerCase();
  putVm(await send("POST", `/vms/${vm.id}/${verb}${query}`));
}

/** Asks first if guests would go down. @param {readonly Vm[]} vms @param {string} label @param {(query: string) => unknown} run */
export function confirmed(vms, label, run) {
  if (label !== "Stop" && label !== "Reboot") return { label, run: () => run("") };
  return { label: `${label}…`, run: async () => (await import("./power-dialog.js")).askFirst(vms, label, run) };
}

/** Changes fields of a VM. @param {Vm} vm @param {object} patch @returns {Promise<Vm>} */
export async function changeVm(vm, patch) {
  const changed = await send("PATCH", `/vms/${vm.id}`, patch);
  putVm(changed);
  return changed;
}

/** Without a quorum, a node still takes power commands for its own VMs. @param {readonly Vm[]} vms */
export function whyNoPower(vms) {
  return vms.some((vm) => vm.node === store.cluster?.answered_by) ? whyNotAllowed("power") : whyNoChange("power");
}

/** Why something that only the VM's owner can do is not possible now. @param {Vm} vm */
export function whyNotAtOwner(vm) {
  return whyNotAllowed("vm") || (vm.status.silent ? `Its node ${vm.node} is silent.` : "");
}

/** Queues one job for each VM. @param {readonly Vm[]} vms @param {string} verb @param {(vm: Vm) => Promise<string>} run */
export function forEach(vms, verb, run) {
  for (const vm of vms) enqueue(`${verb} ${vm.name}`, () => run(vm));
}

/** The name of one VM, or "3 VMs". @param {readonly Vm[]} vms */
export const nameOrCount = (vms) => (vms.length === 1 ? vms[0].name : count(vms.length, "VM"));

/** A message of the API as a sentence, which may begin with the name of a VM. @param {string} text */
export function sentenceOnVm(text) {
  const name = store.vms.find((vm) => text.startsWith(`${vm.name} `))?.name ?? "";
  return name + sentence(text.slice(name.length));
}

/** The disks of a VM with their sizes: "root 10 GiB, data 1 TiB". @param {Vm} vm */
export function disksText(vm) {
  return [`root ${size(vm.disk)}`, ...Object.entries(vm.disks).map(([name, bytes]) => `${name} ${size(bytes)}`)].join(
    ", ",
  );
}

/** @param {readonly Vm[]} vms @param {string} reason @returns {Action} */
export function moveVms(vms, reason) {
  const load = () => import("./moves.js");
  return vms.length === 1 && vms[0].status.migration
    ? { label: "Cancel the migration", reason: whyNoChange("vm"), run: async () => (await load()).cancel(vms[0]) }
    : { label: "Migrate…", reason, run: async () => (await load()).askToMove(vms) };
}
