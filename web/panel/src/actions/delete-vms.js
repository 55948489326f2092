// The dialog that deletes one VM or several, after a dry run for each.
import { send } from "../api/client.js";
import { deletionText } from "../logic/consequences.js";
import { missingRight } from "../logic/rights.js";
import { putVm, store } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { disksText, forEach, nameOrCount } from "./vms.js";

/** Leaves connections free for the event stream and for reads. */
const CHECKS_AT_ONCE = 3;

/** Asks for the name of one VM, or the number of several. @param {readonly Vm[]} vms @param {() => void} afterwards */
export async function askToDelete(vms, afterwards) {
  const checks = await checkDeletions(vms);
  const isOne = vms.length === 1;
  const what = nameOrCount(vms);
  /** @param {Vm} vm @param {string} now */
  const remove = async (vm, now) => putVm(await send("DELETE", `/vms/${vm.id}${now ? "?now=true" : ""}`));
  ask({
    title: `Delete ${what}?`,
    text: deletionText(checks, Boolean(missingRight(store.session, "backups"))),
    lines: vms.map((vm, index) => {
      const note = vm.protected ? " (protected, so it stays)" : checks[index].warning ? " (cannot be undone)" : "";
      return [vm.name + note, disksText(vm)];
    }),
    fields: [{ name: "now", kind: "check", label: "Erase the disks at once; this cannot be undone" }],
    confirm: isOne ? vms[0].name : String(vms.length),
    submit: `Delete ${what}`,
    cancel: isOne ? "Keep it" : "Keep them",
    risk: true,
    async run({ now }) {
      if (isOne) await remove(vms[0], now);
      else forEach(vms, "Delete", (vm) => remove(vm, now).then(() => `Accepted; ${vm.node} removes it.`));
      afterwards();
    },
  });
}

/** Finds out which deletions could not be undone. @param {readonly Vm[]} vms */
async function checkDeletions(vms) {
  /** @type {(import("../logic/consequences.js").DeletionCheck & {id: string})[]} */
  const checks = vms.map(({ id, name }) => ({ id, name }));
  const waiting = checks.filter((_, index) => !vms[index].protected).values();
  async function work() {
    for (const check of waiting) {
      let warning = "";
      const onWarning = (/** @type {string} */ text) => (warning = text);
      try {
        /** @type {Vm} */
        const planned = await send("DELETE", `/vms/${check.id}?dry_run=true`, undefined, { onWarning });
        if (planned.status.deletion_is_final) check.warning = warning;
      } catch {
        check.hasFailed = true;
      }
    }
  }
  await Promise.all(Array.from({ length: CHECKS_AT_ONCE }, work));
  return checks;
}
