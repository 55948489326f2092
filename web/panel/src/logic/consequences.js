// What deleting VMs, restoring a snapshot or a failover does to disks, as the texts of the dialogs that ask first.
import { age, count, sentence } from "./format.js";

/** The result of a deletion's dry run. @typedef {{name: string, warning?: string, hasFailed?: boolean}} DeletionCheck */

/** @param {readonly DeletionCheck[]} checks one for each VM @param {boolean} lacksRight */
export function deletionText(checks, lacksRight) {
  const warned = checks.filter(({ warning }) => warning);
  const failed = checks.filter(({ hasFailed }) => hasFailed);
  /** @param {readonly DeletionCheck[]} some */
  const named = (some) => (some.length > 3 ? count(some.length, "VM") : some.map(({ name }) => name).join(", "));
  const whose = warned.length ? "The disks of the other VMs" : "They";
  const undo = lacksRight
    ? "With your rights, you cannot restore a deleted VM."
    : `${whose} are kept for a limited time, during which the list of VMs offers to restore them.`;
  return [
    warned.length && `Deleting ${named(warned)} cannot be undone. ${sentence(warned[0].warning ?? "")}`,
    failed.length && `The panel could not check whether deleting ${named(failed)} can be undone.`,
    "These disks are deleted with their snapshots.",
    warned.length + failed.length < checks.length && undo,
  ]
    .filter(Boolean)
    .join(" ");
}

/** @param {Vm} vm @param {Api.Snapshot} snapshot */
export function snapshotRestoreText(vm, { disks }) {
  const guest = vm.desired === "stopped" ? "The VM stays off." : "The guest is stopped and starts from the snapshot.";
  const text = `${guest} Its present disks are kept as a snapshot for seven days.`;
  const lacking = Object.keys(vm.disks).filter((name) => !disks.some((disk) => disk.name === name));
  if (!lacking.length) return text;
  const [noun, subject] = lacking.length > 1 ? ["disks", "They are"] : ["disk", "It is"];
  return `The snapshot lacks the ${noun} ${lacking.join(", ")}. ${subject} detached and kept; see “Unused disks” below the list of VMs. ${text}`;
}

/** @param {Api.FailoverPlan} plan @param {number} now */
export function failoverText({ from, to, owner_answers, at, silent_since, undone, on_ceph, still_runs }, now) {
  if (owner_answers)
    return `Moves to ${to} with a restart. Nothing is lost: ${from} answers, and stops the guest first.`;
  if (still_runs)
    return `Goes to ${to}. Its guest still reaches its pool, or did within the last half minute. Lost: what is in that guest's memory.`;
  if (on_ceph) return `Goes to ${to}. No completed write is lost: its disks are in a shared pool.`;
  const lost = silent_since
    ? `the writes of the ${age(at, Date.parse(silent_since))} until ${from} fell silent, and any since`
    : "the writes since then";
  const changes = undone.length ? ` Undone: ${undone.join("; ")}.` : "";
  return `Goes to ${to}, with its disks of ${age(at, now)} ago. Lost: ${lost}.${changes}`;
}
