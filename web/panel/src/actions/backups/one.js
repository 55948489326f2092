// What can be done to one backup: restore, verify, copy, read files, keep, delete.
import { read, send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { madeAt, shortId } from "../../logic/backups.js";
import { hasScope } from "../../logic/rights.js";
import { store } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";
import { askToRestore } from "./restore.js";
import { enqueueLong, nodeField, targetField, whyNotFor } from "./rights-and-fields.js";
import { screenActions } from "./screen.js";

/** @type {Field[]} */
const BOOT_FIELDS = [
  {
    name: "boot",
    kind: "check",
    label: "Also boot it",
    hint: "A temporary copy boots without a network, until its agent answers or its console asks for a login.",
  },
  { name: "expect", label: "Text to wait for", hint: "Optional. The boot waits for it on the serial console instead." },
];

/** @param {Api.Backup} backup @param {Record<string, string>} values */
async function verify(backup, { boot, expect, node }) {
  const options = query({ boot: boot && "true", expect, node });
  /** @type {Api.Backup} */
  const { damage } = await send("POST", `/backups/${backup.id}/verify${options}`);
  if (damage) throw new Error(`the backup is damaged: ${damage}`);
  return boot ? "All its data is correct, and its guest boots." : "All its data is correct.";
}

/** @param {Api.Backup} backup */
function askToVerify(backup) {
  ask({
    title: `Verify the backup ${shortId(backup)}`,
    text: "A node reads all its data from the target and checks it.",
    fields: [...(backup.vm ? BOOT_FIELDS : []), nodeField()],
    submit: "Verify",
    run(values) {
      if (values.expect && !values.boot) throw new Error("tick “Also boot it”, or remove the text to wait for");
      enqueueLong(`Verify backup ${shortId(backup)}`, () => verify(backup, values));
    },
  });
}

/** @param {Api.Backup} backup */
async function askToCopy(backup) {
  /** @type {Api.BackupTarget[]} */
  const all = await read("/backup-targets");
  const others = all.filter(({ name, read_only }) => name !== backup.target && !read_only);
  if (!others.length)
    throw new Error("there is no other target that can be written; an admin can add one on the page Backups");
  ask({
    title: `Copy the backup ${shortId(backup)}`,
    text: "Only the data that the other target lacks is sent. The copy stays until you delete it.",
    fields: [targetField(others), nodeField()],
    submit: "Copy",
    run({ target, node }) {
      enqueueLong(`Copy backup ${shortId(backup)}`, async () => {
        /** @type {Api.Backup} */
        const copy = await send("POST", `/backups/${backup.id}/copy${query({ to: target, node })}`);
        return `It is ${shortId(copy)} in ${copy.target}.`;
      });
    },
  });
}

/** @param {Api.Backup} backup */
function askToDelete(backup) {
  ask({
    title: `Delete the backup ${shortId(backup)}?`,
    text: `This backup of ${backup.vm ?? "the cluster's state"} was made ${madeAt(backup, store.now)}. It can then no longer be restored. Its space is freed when ${backup.target} is pruned.`,
    confirm: shortId(backup),
    submit: "Delete the backup",
    cancel: "Keep it",
    risk: true,
    run: () => send("DELETE", `/backups/${backup.id}`),
  });
}

/** @param {Api.Backup} backup @returns {Action[]} */
export function backupActions(backup) {
  if (backup.deleting || backup.outside_scope) return [];
  const id = shortId(backup);
  const reason = whyNotFor(backup);
  const browse = async () => (await import("./files.js")).askToBrowse(backup);
  const ofVm = [
    { label: "Restore…", name: `Restore ${id}`, reason, run: () => askToRestore(backup) },
    { label: "Files…", name: `Files in ${id}`, reason, run: browse },
  ];
  const keep = { label: "Keep", name: `Keep ${id}`, reason, run: () => send("POST", `/backups/${backup.id}/keep`) };
  const remove = { label: "Delete…", name: `Delete ${id}`, reason, run: () => askToDelete(backup) };
  if (hasScope(store.session)) return [...ofVm, ...(backup.by_scope ? [remove] : [])];
  return [
    ...(backup.vm ? ofVm : []),
    { label: "Verify…", name: `Verify ${id}`, reason, run: () => askToVerify(backup) },
    ...screenActions(backup.boot_test, id),
    ...(backup.damage ? [] : [{ label: "Copy…", name: `Copy ${id}`, reason, run: () => askToCopy(backup) }]),
    ...(backup.scheduled ? [keep] : []),
    remove,
  ];
}
