// Restoring one backup: a form, the plan from a dry run, and then the restore in the queue.
import { send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { copyName, restoreChoices, restoreQuery } from "../../logic/backup-forms.js";
import { madeAt, restoredText, shortId } from "../../logic/backups.js";
import { putVm, store } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";
import { sentenceOnVm } from "../vms.js";
import { enqueueLong, nodeField } from "./rights-and-fields.js";

/** @param {Api.Backup} backup @param {Record<string, string>} options @returns {Promise<Api.Restored>} */
const post = (backup, options) => send("POST", `/backups/${backup.id}/restore${query(options)}`);

/** @param {Api.Backup} backup @param {Record<string, string>} options @param {Api.Restored} plan */
function askToConfirm(backup, options, { vm, replaced, notes }) {
  const loss = `The present ${vm.name} is switched off and renamed, and keeps its disks and snapshots. Its address and its forwards pass to the restored VM, which has nothing that was written after the backup.`;
  /** @type {[Cell, Cell][]} */
  const lines = [
    ["Backup", `${shortId(backup)}, made ${madeAt(backup, store.now)}`],
    ["Restored as", vm.name],
    ["Node", vm.node],
  ];
  if (replaced) lines.push(["Present VM becomes", replaced]);
  ask({
    title: replaced ? `Replace ${vm.name}?` : `Restore as ${vm.name}?`,
    text: [replaced ? loss : "No other VM changes.", ...notes.map(sentenceOnVm)].join(" "),
    lines,
    submit: replaced ? `Replace ${vm.name}` : "Restore",
    risk: Boolean(replaced),
    run: () =>
      enqueueLong(`Restore ${vm.name}`, async () => {
        // The node is the one that the user has confirmed, even if the cluster would now choose another.
        const restored = await post(backup, { ...options, node: vm.node });
        putVm(restored.vm);
        return restoredText(restored);
      }),
  });
}

/** @param {Api.Backup} backup of a VM */
export function askToRestore(backup) {
  const name = backup.vm ?? "";
  const options = restoreChoices(backup, store.vms);
  const why = options.length === 1 ? ` It is of an earlier VM, so it cannot replace the present ${name}.` : "";
  ask({
    title: `Restore ${name}`,
    text: `The backup was made ${madeAt(backup, store.now)}.${why} The next step shows what will happen.`,
    fields: [
      { name: "how", label: "Restore it", kind: "select", options },
      {
        name: "to",
        label: "Name of the copy",
        value: copyName(name, store.vms),
        hint: "Used only for a copy, which gets its own identity.",
      },
      nodeField(),
      { name: "pool", label: "Pool", hint: "Optional. By default each disk gets the pool that it had." },
      { name: "stopped", label: "Leave it stopped", kind: "check" },
    ],
    submit: "Show the plan",
    async run(values) {
      const chosen = restoreQuery(values);
      askToConfirm(backup, chosen, await post(backup, { ...chosen, dry_run: "true" }));
    },
  });
}

/** Brings back the VM that a restored one has replaced. @param {Vm} vm */
export async function askToUndoRestore(vm) {
  /** @type {(options: Record<string, string>) => Promise<Api.Restored>} */
  const undo = (options) => send("POST", `/vms/${vm.id}/undo-restore${query(options)}`);
  const { notes } = await undo({ dry_run: "true" });
  ask({
    title: `Undo the restore of ${vm.name}?`,
    text: [`The present ${vm.name} is switched off.`, ...notes.map(sentenceOnVm)].join(" "),
    submit: "Undo the restore",
    risk: true,
    run: async () => putVm((await undo({})).vm),
  });
}
