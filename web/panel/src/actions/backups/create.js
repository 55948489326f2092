// Backing up a VM or the cluster's state now.

import { read, send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { shortId, subjectOf } from "../../logic/backups.js";
import { size } from "../../logic/format.js";
import { isUnfinished, queue } from "../../store/queue.js";
import { ask } from "../../ui/dialog.js";
import { nameOrCount } from "../vms.js";
import { enqueueLong, targetField, targetsOfScope, whyNoTarget, whyNotFor } from "./rights-and-fields.js";

/** @param {Vm | undefined} vm @param {string} target */
async function create(vm, target) {
  /** @type {Api.Backup} */
  const backup = await (vm
    ? send("POST", `/vms/${vm.id}/backups${query({ target })}`)
    : send("POST", `/cluster/backups${query({ target })}`));
  return `Backup ${shortId(backup)} added ${size(backup.added)} to ${backup.target}.`;
}

/** A double click makes one backup. @param {Vm | undefined} vm @param {string} target */
function begin(vm, target) {
  const title = `Back up ${vm?.name ?? "the cluster's state"} to ${target}`;
  if (!queue.jobs.some((job) => job.title === title && isUnfinished(job))) enqueueLong(title, () => create(vm, target));
}

/** @param {readonly Vm[]} vms */
export async function askToBackUp(vms) {
  const targets = targetsOfScope() ?? (await read("/backup-targets"));
  if (!targets.length) throw new Error(whyNoTarget(targets));
  ask({
    title: `Back up ${nameOrCount(vms)}`,
    fields: [targetField(targets)],
    submit: "Back up",
    run({ target }) {
      for (const vm of vms) begin(vm, target);
    },
  });
}

/**
 * It asks only if there are several targets.
 * @param {Vm | undefined} vm undefined for the cluster's state
 * @param {readonly Api.BackupTarget[] | undefined} targets @param {string} obstacle @returns {Action}
 */
export function backUp(vm, targets, obstacle) {
  const title = `Back up ${vm?.name ?? "the cluster's state"}`;
  const start = (/** @type {Record<string, string>} */ { target }) => begin(vm, target);
  const known = targetsOfScope() ?? targets;
  const all = known ?? [];
  return {
    label: all.length > 1 ? "Back up now…" : "Back up now",
    name: `Back up now: ${subjectOf({ vm: vm?.name })}`,
    reason: whyNotFor({ vm: vm?.name }) || whyNoTarget(known) || obstacle,
    run: () =>
      all.length > 1
        ? ask({ title, fields: [targetField(all)], submit: "Back up", run: start })
        : start({ target: all[0].name }),
  };
}
