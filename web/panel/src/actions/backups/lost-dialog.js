// Restoring the VMs of a dead node on other nodes, one after the other.
import { read, send } from "../../api/client.js";
import { lostOn, madeAt, restoredText } from "../../logic/backups.js";
import { sentence } from "../../logic/format.js";
import { enqueue, newLane } from "../../store/queue.js";
import { putVm, store, vmIdOf } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";

const LANE = newLane(1);

/**
 * Its turn can come hours later. A VM that is back by then has newer data than its backup.
 * @param {Api.BackupStatus} status @param {string | undefined} id of the VM that had the name when the dialog was opened
 */
async function restoreIfLost({ vm, node = "" }, id) {
  /** @type {Api.BackupStatus[]} */
  const statuses = await read("/backup-status");
  if (statuses.some((status) => status.vm === vm && !status.lost)) {
    throw new Error("nothing was restored, because the VM with this name is no longer lost");
  }
  if ((vmIdOf(vm) ?? id) !== id) throw new Error("nothing was restored, because another VM now has this name");
  const backup = lostOn(statuses, node).find((status) => status.vm === vm)?.newest;
  if (!backup) throw new Error(`nothing was restored, because the VM has left ${node} or has no usable backup`);
  /** @type {Api.Restored} */
  const restored = await send("POST", `/backups/${backup.id}/restore?over=true`);
  putVm(restored.vm);
  return restoredText(restored);
}

/** @param {string} node */
export async function askToRestoreLost(node) {
  /** @type {Api.BackupStatus[]} */
  const statuses = await read("/backup-status");
  const lost = lostOn(statuses, node);
  const ids = new Map(store.vms.map(({ name, id }) => [name, id]));
  const title = `Restore the VMs of ${node}`;
  const without = statuses.filter((status) => status.node === node && !status.newest);
  const missing = without.length ? ` These have no backup: ${without.map(({ vm }) => vm).join(", ")}.` : "";
  if (!lost.length) return ask({ title, text: `No VM of ${node} is both lost and backed up.${missing}` });
  const kept = store.nodes.some(({ name }) => name === node)
    ? ` The VMs on ${node} are renamed and keep their disks; they are switched off when it is back.`
    : "";
  ask({
    title: `${title}?`,
    text: `Each is restored on another node from its newest backup, without anything that was written later.${kept} Keep this browser tab open until the last restore has begun.${missing}`,
    fields: lost.map(({ vm = "", newest, passed_over, lost: why = "" }, index) => ({
      name: `vm-${index}`,
      kind: "check",
      label: vm,
      value: "yes",
      hint: `${sentence(why)} Its backup was made ${newest && madeAt(newest, store.now)}.${passed_over ? ` ${sentence(passed_over)}` : ""}`,
    })),
    submit: "Restore the chosen VMs",
    risk: true,
    run(values) {
      const chosen = lost.filter((_, index) => values[`vm-${index}`]);
      if (!chosen.length) throw new Error("choose at least one VM");
      for (const status of chosen)
        enqueue(`Restore ${status.vm}`, () => restoreIfLost(status, ids.get(status.vm ?? "")), LANE);
    },
  });
}
