// Backups, their schedules and the results of restores as text. Unknown states are shown as they come.
import { CLUSTER_STATE } from "./coverage.js";
import { age, clock, moment, sentence, word } from "./format.js";
import { labelsText } from "./labels.js";

/** @type {Record<string, Piece>} */
const STATES = {
  ok: { shape: "running", text: "Fine" },
  partial: { shape: "warn", text: "Partial" },
  unproven: { shape: "warn", text: "Not verified" },
  unbootable: { shape: "failed", text: "Does not boot" },
  overdue: { shape: "warn", text: "Overdue" },
  none: { shape: "off", text: "No backup" },
};

/** The beginning of the id, as restic and waifuctl show it. @param {Api.Backup} backup */
export const shortId = ({ id }) => id.slice(0, 8);

/** @param {{vm?: string}} about */
export const subjectOf = ({ vm }) => vm ?? CLUSTER_STATE;

/** Marks a backup of another cluster, or whose guest is in no present VM. @param {Api.Backup | undefined} backup @returns {Cell} */
export function earlierMark(backup) {
  const text = backup?.foreign ? "other cluster" : backup?.former && "earlier VM";
  return text ? { text, class: "reason small soft" } : "";
}

/** Always with the time of day, which distinguishes the backups of one day. @param {Api.Backup} backup @param {number} now */
export function madeAt({ created_at }, now) {
  const day = moment(created_at, now);
  const time = Date.parse(created_at);
  return Number.isNaN(time) ? day : `${day === clock(time) ? "today" : day} at ${clock(time)}`;
}

/** @param {Api.BackupStatus} status @returns {Piece} */
export function lastResult({ state, failure, unreachable }) {
  if (failure) return { shape: "failed", text: "Failed" };
  if (unreachable) return { shape: "warn", text: "Target unreachable" };
  return STATES[state] ?? { shape: "silent", text: word(state) };
}

/** @param {Api.BootTest} test @param {number} now */
export const bootTestText = ({ result, at, reason }, now) =>
  `The boot test ${result === "skipped" ? "was " : ""}${result} ${age(at, now)} ago${reason ? `: ${reason}` : ""}.`;

/** What is wrong with its backups, as sentences. @param {Api.BackupStatus} status */
export function troubleText({ failure, unreachable, boot_test, left_out = [] }) {
  const leftOut = `Backups leave out ${left_out.join(", ")}. If that is intended, say so in the VM's settings, under “Back up without”.`;
  const unbooted = boot_test?.reason && `Boot test ${boot_test.result}: ${boot_test.reason}.`;
  return [failure && sentence(failure), unreachable && `${unreachable}.`, unbooted, left_out.length && leftOut]
    .filter(Boolean)
    .join(" ");
}

/** @param {Api.BackupStatus} status */
export const hasTrouble = ({ state, failure, lost, boot_test }) =>
  state !== "ok" || Boolean(failure || lost || boot_test?.reason);

/** A boot also verifies the data. @param {{verified_at?: string, booted_at?: string}} proof @param {number} now */
export function proofText({ verified_at, booted_at }, now) {
  const booted = booted_at ? `booted ${age(booted_at, now)} ago` : "";
  const isBootNewest = !verified_at || Date.parse(booted_at ?? "") >= Date.parse(verified_at);
  if (isBootNewest) return word(booted || "never");
  return `Verified ${age(verified_at, now)} ago${booted && `, ${booted}`}`;
}

/** "1d at 03:00". @param {{every?: string, at?: string}} schedule */
export const everyText = ({ every, at }) => (at ? `${every} at ${at}` : every);

/** Follows a time of day of a schedule. @param {Api.ClusterSettings | undefined} settings */
export const inZone = (settings) => ` in ${settings ? settings.time_zone || "UTC" : "the cluster's time zone"}`;

/** In the browser's time zone. @param {{next_at?: string}} schedule @param {number} now */
export function nextRun({ next_at }, now) {
  if (!next_at) return "";
  const [time, day] = [clock(Date.parse(next_at)), moment(next_at, now)];
  return Date.parse(next_at) <= now ? "Now" : day === time ? time : `${day}, ${time}`;
}

/** @param {Api.BackupSchedule} schedule */
export function scheduleSubject({ vm, labels = {}, cluster }) {
  if (cluster) return CLUSTER_STATE;
  return vm ?? (Object.keys(labels).length ? `VMs with ${labelsText(labels, ", ")}` : "All VMs");
}

/** Whether two schedules are for the same VMs and target. @param {Api.BackupSchedule} one @param {Api.BackupSchedule} other */
export function isSameSchedule(one, other) {
  const key = (/** @type {Api.BackupSchedule} */ { vm, labels = {}, cluster = false, target }) =>
    JSON.stringify([vm, Object.entries(labels).sort(), cluster, target]);
  return key(one) === key(other);
}

/** @param {Api.BackupSchedule} schedule @param {Vm} vm */
export function covers({ vm: name, labels = {}, cluster }, vm) {
  if (cluster) return false;
  return name ? name === vm.name : Object.entries(labels).every(([key, value]) => vm.labels[key] === value);
}

/** The VMs of a node that need a restore and can get one. @param {readonly Api.BackupStatus[]} statuses @param {string} node */
export const lostOn = (statuses, node) =>
  statuses.filter((status) => status.vm && status.node === node && status.lost && status.newest);

/**
 * The nodes that are silent or removed and have such VMs, each with their number.
 * @param {readonly Api.BackupStatus[]} statuses @param {readonly ClusterNode[]} nodes
 */
export function deadNodes(statuses, nodes) {
  const alive = new Set(nodes.filter((node) => node.alive).map((node) => node.name));
  const names = new Set(statuses.flatMap(({ node, lost }) => (lost && node && !alive.has(node) ? [node] : [])));
  return [...names].map((name) => ({ name, vms: lostOn(statuses, name).length })).filter(({ vms }) => vms);
}

/** @param {Api.Restored} restored */
export function restoredText({ vm, replaced, notes }) {
  const kept = replaced ? [`The replaced VM is now called ${replaced}.`] : [];
  return [`Restored as ${vm.name} on ${vm.node}.`, ...kept, ...notes.map(sentence)].join(" ");
}
