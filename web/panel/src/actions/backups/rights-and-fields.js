// What the actions for backups share: rights, common fields, and a queue for requests that can take hours.
import { hasScope } from "../../logic/rights.js";
import { enqueue, newLane } from "../../store/queue.js";
import { hosts, store, whyNoChange } from "../../store/store.js";
import { optionsOf } from "../../ui/dialog.js";

/** @typedef {{name: string}} Target */

/** A lane of their own, so that stopping several VMs never waits for a backup. */
const LANE = newLane(2);

/** @param {string} title @param {() => Promise<string>} run */
export const enqueueLong = (title, run) => enqueue(title, run, LANE);

/** Backups of the cluster's state contain all secrets, so they need an admin. @param {{vm?: string}} about */
export const whyNotFor = ({ vm }) => whyNoChange(vm ? "backups" : "admin");

/** A scope cannot list the targets, but its session names them. @returns {Target[] | undefined} */
export const targetsOfScope = () =>
  hasScope(store.session) ? (store.session?.backup_targets ?? []).map((name) => ({ name })) : undefined;

/** @param {readonly Target[] | undefined} targets */
export function whyNoTarget(targets) {
  if (!targets) return "The backup targets are not known.";
  return targets.length ? "" : "The cluster has no backup target. An admin can add one on the page Backups.";
}

/** @param {readonly Target[]} targets @returns {Field} */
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
