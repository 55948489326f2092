// The table of backup targets. Its dialogs are loaded when they are first needed.
import { enqueueLong } from "../../actions/backups/rights-and-fields.js";
import { send } from "../../api/client.js";
import { age, count, sentence } from "../../logic/format.js";
import { store, whyNoChange, whyNotAllowed } from "../../store/store.js";
import { table } from "../../ui/table.js";

const dialogs = () => import("./target-dialogs.js");

/** @param {readonly Api.BackupTarget[] | undefined} targets @returns {Action} */
export const addTarget = (targets) => ({
  label: "Add a target…",
  reason: whyNoChange("admin") || (targets ? "" : "The present targets are not known."),
  run: async () => (await dialogs()).askToAdd(targets ?? []),
});

/** It needs no quorum: a cluster in trouble is when the sheet matters most. @param {Api.BackupTarget} target @returns {Action} */
export const sheetAction = (target) => ({
  label: "Sheet",
  name: `Sheet of ${target.name}`,
  reason: whyNotAllowed("admin"),
  run: async () => (await dialogs()).showSheet(target),
});

/** @param {string} name */
async function prune(name) {
  /** @type {Api.BackupTarget} */
  const { problem, backups, deleting } = await send("POST", `/backup-targets/${name}/prune`);
  if (problem) throw new Error(problem);
  return `It has ${count(backups, "backup")}${deleting ? `, and still keeps ${deleting} that were deleted` : ""}.`;
}

/** @param {Api.BackupTarget} target @returns {Action[]} */
function targetActions(target) {
  const { name } = target;
  const reason = whyNoChange("admin");
  return [
    sheetAction(target),
    {
      label: "Prune",
      name: `Prune ${name}`,
      reason: whyNoChange("operator"),
      run: () => enqueueLong(`Prune ${name}`, () => prune(name)),
    },
    { label: "Edit…", name: `Edit ${name}`, reason, run: async () => (await dialogs()).askToEdit(target) },
    { label: "Remove…", name: `Remove ${name}`, reason, run: async () => (await dialogs()).askToRemove(target) },
  ];
}

/** @param {Api.BackupTarget} target @returns {Piece} */
function targetState({ unreachable, problem, pruning, sheet_confirmed }) {
  if (unreachable) return { shape: "failed", text: "Unreachable" };
  if (pruning) return { shape: "busy", text: `Pruning on ${pruning}` };
  if (problem) return { shape: "failed", text: "Pruning failed" };
  return sheet_confirmed ? { shape: "running", text: "Fine" } : { shape: "warn", text: "Sheet not confirmed" };
}

/** @param {() => readonly Api.BackupTarget[] | undefined} rows */
export function targetTable(rows) {
  // Loaded now, so that they still open after the node has failed. A failure is reported when one is opened.
  Promise.allSettled([dialogs()]);
  return table({
    caption: "Targets",
    empty: "None yet. A target keeps encrypted backups in a directory, in an S3 bucket or on a restic REST server.",
    rows,
    key: ({ name }) => name,
    columns: [
      { title: "Name", cell: ({ name }) => name },
      { title: "State", class: "lead", cell: targetState },
      {
        title: "Location",
        cell: ({ location, unreachable, problem }) => {
          const text = unreachable ?? (problem && sentence(problem));
          return [location, text ? { text, class: "reason" } : ""];
        },
      },
      {
        title: "Backups",
        isLabelled: true,
        cell: ({ backups, deleting }) => (deleting ? `${backups}, and ${deleting} deleted` : backups),
      },
      {
        title: "Pruned",
        class: "mid nowrap",
        cell: ({ pruned_at }) => (pruned_at ? `${age(pruned_at, store.now)} ago` : "Never"),
      },
    ],
    actions: targetActions,
  });
}
