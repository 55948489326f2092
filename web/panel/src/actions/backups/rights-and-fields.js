// What the actions for backups share: rights, common fields, and a queue for requests that can take hours.
import { hasScope } from "../../logic/rights.js";
import { enqueue, newLane } from "../../store/queue.js";
import { hosts, store, whyNoChange } from "../../store/store.js";
import { optionsOf } from "../../ui/dialog.js";

/** A lane of their own, so that stopping several VMs never waits for a backup. */
const LANE = newLane(2);

/** @param {string} title @param {() => Promise<string>} run */
export const enqueueLong = (title, run) => enqueue(title, run, LANE);

/** Why the session cannot act on backups now. @param {"operator" | "admin"} need */
export const whyNot = (need) =>
  hasScope(store.session) ? "A token with a scope can only list the backups of its VMs." : whyNoChange(need);

/** Backups of the cluster's state contain all secrets, so they need an admin. @param {{vm?: string}} about */
export const whyNotFor = ({ vm }) => whyNot(vm ? "operator" : "admin");

/** @param {readonly Api.BackupTarget[] | undefined} targets */
export function whyNoTarget(targets) {
  if (!targets) return "The backup targets are not known.";
  return targets.length ? "" : "The cluster has no backup target. An admin can add one on the page Backups.";
}

/** @param {readonly Api.BackupTarget[]} targets @returns {Field} */
export const targetField = (targets) => ({
  name: "target",
  label: "Target",
  kind: "select",
  options: optionsOf(targets.map(({ name }) => name)),
});

/** @returns {Field} */
export const nodeField = () => ({
  name: "node",
  label: "Node",
  kind: "select",
  options: [
    { value: "", label: "Automatic" },
    ...optionsOf(
      hosts()
        .filter(({ alive }) => alive)
        .map(({ name }) => name),
    ),
  ],
});
