// Asks before a change takes a VM's last firewall rule, an isolation, its last backup schedule or the rule for its
// replica, or opens it to the LAN.
import { send } from "../api/client.js";
import { sentence } from "../logic/format.js";
import { ask } from "../ui/dialog.js";

/** @typedef {{labels?: Record<string, string | null>, bridges?: string[]}} Patch */

/** If the dry run fails, the change itself reports why. @param {Vm} vm @param {Patch} patch @returns {Promise<Api.Loss[]>} */
async function lossesOf(vm, patch) {
  if (!patch.bridges && !Object.keys(patch.labels ?? {}).some((key) => Object.hasOwn(vm.labels, key))) return [];
  const preview = await send("PATCH", `/vms/${vm.id}?dry_run=true`, patch).catch(() => undefined);
  return preview?.losses ?? [];
}

/**
 * @param {readonly Vm[]} vms @param {(vm: Vm) => Patch} patchOf
 * @param {(confirmation: (vm: Vm) => object) => unknown} change adds `confirmation` to each patch
 */
export async function unlessLosing(vms, patchOf, change) {
  const losses = await Promise.all(vms.map((vm) => lossesOf(vm, patchOf(vm))));
  const losing = new Set(vms.filter((_, index) => losses[index].length).map(({ id }) => id));
  const run = () => change(({ id }) => (losing.has(id) ? { confirm_losses: true } : {}));
  if (!losing.size) return run();
  return ask({
    title: "Make this change anyway?",
    lines: losses.flat().map(({ text }) => ["Warning", sentence(text)]),
    isPlan: true,
    submit: "Make the change",
    risk: true,
    run,
  });
}
