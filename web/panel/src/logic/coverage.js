// How well backups cover the VMs, for the overview. Many VMs with the same trouble share one line.
import { count, sentence } from "./format.js";

/** A line names at most this many VMs. */
const NAMES_MAX = 5;

export const CLUSTER_STATE = "The cluster's state";

/** @param {string} vm */
export const backupsTabOf = (vm) => `/vms/${encodeURIComponent(vm)}/backups`;

/** Links to the first few. @param {readonly Api.BackupStatus[]} statuses @returns {Cell[]} */
function named(statuses) {
  const links = statuses
    .slice(0, NAMES_MAX)
    .flatMap(({ vm }, index) => [index ? ", " : "", vm ? { text: vm, href: backupsTabOf(vm) } : "the cluster's state"]);
  return statuses.length > NAMES_MAX ? [...links, ` and ${statuses.length - NAMES_MAX} more`] : links;
}

/** Leaves out VMs that are gone. @param {readonly Api.BackupStatus[]} statuses @param {readonly Vm[]} vms */
function ofPresent(statuses, vms) {
  const names = new Set(vms.map((vm) => vm.name));
  return statuses.filter(({ vm }) => !vm || names.has(vm));
}

/**
 * One finding for each kind of trouble.
 * @param {readonly Api.BackupStatus[]} statuses @param {readonly Vm[]} vms @returns {import("./findings.js").Finding[]}
 */
export function backupFindings(statuses, vms) {
  const present = ofPresent(statuses, vms);
  const failed = present.filter(({ failure }) => failure);
  const overdue = present.filter(({ failure, state }) => !failure && state === "overdue");
  const link = { text: "Show the backups", href: "/backups?only=trouble" };
  /** @type {import("./findings.js").Finding[]} */
  const found = [];
  if (failed.length) {
    const text = `${failed.length > 1 ? "The first reason: " : ""}${sentence(failed[0].failure ?? "")}`;
    found.push({ level: "bad", title: ["The last backup failed for ", named(failed)], text, link });
  }
  for (const why of new Set(present.flatMap(({ unreachable }) => unreachable ?? []))) {
    const text = "Until it is back, the backups in it cannot be restored there, and new ones may fail.";
    found.push({ level: "bad", title: [why], text, link });
  }
  const unbootable = present.filter(({ boot_test }) => boot_test?.result === "failed");
  if (unbootable.length) {
    const text = "A restore may give a guest that does not start.";
    found.push({ level: "bad", title: ["The boot test failed for ", named(unbootable)], text, link });
  }
  const partial = present.filter(({ newest, left_out }) => newest && left_out?.length);
  if (partial.length) {
    const text = "A restore would not bring back the data of the host's disks and directories.";
    found.push({ level: "warn", title: ["Backups leave out devices of ", named(partial)], text, link });
  }
  if (overdue.length) {
    const text = "A restore would lose everything that has changed since the last backup.";
    found.push({ level: "warn", title: ["A backup is overdue for ", named(overdue)], text, link });
  }
  return found;
}

/**
 * A few calm sentences. A VM without any backup is named here and is not a finding, because that may be intended.
 * @param {readonly Api.BackupStatus[] | undefined} statuses empty if the cluster cannot make backups yet
 * @param {readonly Api.BackupTarget[] | undefined} targets undefined if the session cannot read them
 * @param {readonly Vm[]} vms @returns {Cell[]}
 */
export function coverageSummary(statuses, targets, vms) {
  if (!statuses?.length) return [];
  if (targets?.length === 0) return [["Nothing is backed up. ", { text: "Set up backups", href: "/backups" }]];
  const all = ofPresent(statuses, vms).filter(({ vm }) => vm);
  if (!all.length) return [];
  const recent = all.filter(({ state }) => ["ok", "partial", "unproven", "unbootable"].includes(state)).length;
  const none = all.filter(({ state }) => state === "none");
  return [
    `${recent} of ${count(all.length, "VM")} ${recent === 1 ? "has" : "have"} a recent backup.`,
    ...(none.length ? [["Without any backup: ", named(none), "."]] : []),
  ];
}
