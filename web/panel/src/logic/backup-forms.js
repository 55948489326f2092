// Turns the values of the forms for backups into requests. Values that contradict each other are refused.
import { parseLabels } from "./labels.js";

/** @param {string} location */
export const targetKind = (location) => /^(s3|rest):/.exec(location)?.[1] ?? "directory";

/**
 * Empty credentials are left out, so that an existing target keeps them.
 * @param {string} kind @param {Record<string, string>} values
 */
export function targetRequest(kind, { location, password, user, secret, region, ca, rate }) {
  const needsPrefix = kind !== "directory" && /^https?:/.test(location);
  const access = {
    location: needsPrefix ? `${kind}:${location}` : location,
    password,
    user: user || undefined,
    secret: secret || undefined,
    region: region || undefined,
    ca: ca || undefined,
  };
  return { access, rate: rate || undefined };
}

/** What a new schedule is for. @param {Record<string, string>} values @returns {Api.BackupSchedule} */
export function scheduleFor({ what, labels: text }) {
  const labels = parseLabels(text);
  const hasLabels = Object.keys(labels).length > 0;
  if (what === "labels" && !hasLabels) throw new Error("enter at least one label, or choose “All VMs”");
  if (what !== "labels" && hasLabels) throw new Error("remove the labels, or choose “VMs with these labels”");
  return what === "cluster" ? { cluster: true } : { labels };
}

/** The ways to restore a backup. It never replaces a VM that is another guest. @param {Api.Backup} backup @param {readonly Vm[]} vms */
export function restoreChoices({ vm, former }, vms) {
  if (!vms.some(({ name }) => name === vm)) {
    return [
      { value: "again", label: "With its own name and identity" },
      { value: "beside", label: "As a copy with a new identity" },
    ];
  }
  const beside = { value: "beside", label: "Beside it, under another name" };
  return former ? [beside] : [beside, { value: "over", label: "Over it, in its place" }];
}

/** The query of a restore. `how` is `beside`, `over`, or `again` for a VM that is gone. @param {Record<string, string>} values */
export function restoreQuery({ how, to, node, pool, stopped }) {
  if (how === "beside" && !to) throw new Error("a copy needs a name");
  return {
    to: how === "beside" ? to : "",
    over: how === "over" ? "true" : "",
    node,
    pool,
    stopped: stopped && "true",
  };
}

/** A free name for a restored copy, of at most 63 characters. @param {string} name @param {readonly Vm[]} vms */
export function copyName(name, vms) {
  const taken = new Set(vms.map((vm) => vm.name));
  for (let number = 1; ; number++) {
    const suffix = number === 1 ? "-restored" : `-restored-${number}`;
    const candidate = name.slice(0, 63 - suffix.length) + suffix;
    if (!taken.has(candidate)) return candidate;
  }
}
