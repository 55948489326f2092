// Backing up a VM or the cluster's state now.
import { send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { shortId, subjectOf } from "../../logic/backups.js";
import { size } from "../../logic/format.js";
import { ask } from "../../ui/dialog.js";
import { enqueueLong, targetField, whyNoTarget, whyNotFor } from "./rights-and-fields.js";

/**
 * It asks only if there are several targets.
 * @param {Vm | undefined} vm undefined for the cluster's state
 * @param {readonly Api.BackupTarget[] | undefined} targets @param {string} obstacle @returns {Action}
 */
export function backUp(vm, targets, obstacle) {
  const title = `Back up ${vm?.name ?? "the cluster's state"}`;
  /** @param {Record<string, string>} values */
  const start = ({ target }) =>
    enqueueLong(title, async () => {
      /** @type {Api.Backup} */
      const backup = await send("POST", `${vm ? `/vms/${vm.id}` : "/cluster"}/backups${query({ target })}`);
      return `Backup ${shortId(backup)} added ${size(backup.added)} to ${backup.target}.`;
    });
  const all = targets ?? [];
  return {
    label: all.length > 1 ? "Back up now…" : "Back up now",
    name: `Back up now: ${subjectOf({ vm: vm?.name })}`,
    reason: whyNotFor({ vm: vm?.name }) || whyNoTarget(targets) || obstacle,
    run: () =>
      all.length > 1
        ? ask({ title, fields: [targetField(all)], submit: "Back up", run: start })
        : start({ target: all[0].name }),
  };
}
