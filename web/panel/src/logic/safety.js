// The lines of `waifuctl safety`: what would become of each VM if its node died now.
import { vmsWith } from "./addresses.js";
import { backupsTabOf } from "./coverage.js";
import { SAFETY_STATES } from "./filter.js";
import { age, localTimes, sentence, word } from "./format.js";

/** @type {Record<string, string>} */
const SHAPES = { short: "failed", healing: "busy", none: "off", safe: "running" };
/** From the greatest loss to the least. */
const SURVIVORS = [undefined, "backup", "replica", "nfs", "ceph"];

/** @param {string} state @returns {Piece} */
export const stateBadge = (state) => ({ shape: SHAPES[state] ?? "silent", text: word(state) });

/** Ages do not count, so that lines keep their places while replicas are updated. @param {readonly Api.VmSafety[]} lines */
export const worstFirst = (lines) =>
  [...lines].sort(
    (a, b) =>
      SAFETY_STATES.indexOf(a.state) - SAFETY_STATES.indexOf(b.state) ||
      SURVIVORS.indexOf(a.survives_in) - SURVIVORS.indexOf(b.survives_in),
  );

/** How many VMs are in each state, as links to their lists. @param {readonly Api.VmSafety[]} lines @returns {Piece[]} */
export const stateCounts = (lines) =>
  SAFETY_STATES.flatMap((state) => {
    const number = lines.filter((line) => line.state === state).length;
    return number ? { ...stateBadge(state), text: `${word(state)}: ${number}`, href: vmsWith("safety", state) } : [];
  });

/** @param {Api.VmSafety} line @param {number} now */
export function lossText({ survives_in, loses_since }, now) {
  if (!survives_in) return "everything";
  if (survives_in === "nfs") return "nothing (NFS)";
  return survives_in === "ceph" ? "nothing (Ceph)" : `${age(loses_since, now)} (${survives_in})`;
}

/** @param {Api.VmSafety} line */
export function startText({ starts_on, automatic, survives_in, loses_quorum }) {
  if (starts_on) return `on ${starts_on}, by ${automatic ? "itself" : "failover"}`;
  if (survives_in && loses_quorum) return "after waifud recover";
  return survives_in === "backup" ? "by backup restore" : "nowhere";
}

/** @param {string | undefined} time @param {number} now */
export const ago = (time, now) => (time ? `${age(time, now)} ago` : "never");

/** @param {Api.VmSafety} line @param {number} now @returns {Cell} */
export const newestBackup = ({ vm, backup }, now) =>
  backup.newest ? { text: ago(backup.newest.created_at, now), href: backupsTabOf(vm) } : "none";

/** @param {Api.VmSafety} line @param {number} now @returns {Cell} */
export const bootTest = ({ backup }, now) =>
  backup.boot_test?.result === "failed" ? { shape: "failed", text: "Failed" } : ago(backup.booted_at, now);

/** What it lacks, and the one thing to do. @param {Api.VmSafety} line @param {number} now @returns {Piece[]} */
export function advice({ why, to_do }, now) {
  const [words, command] = to_do?.split(/(waifuctl .*)/s) ?? [];
  return [
    ...(why ? [{ text: sentence(localTimes(why, now)), class: "reason" }] : []),
    ...(to_do ? [{ text: `To do: ${words}` }] : []),
    ...(command ? [{ text: command, class: "mono" }] : []),
  ];
}

/** The VMs that a rule covers. @param {Api.ClusterObject} rule */
export const coveredBy = ({ name }) => (name === "@all" ? "all VMs" : name);

/** What a rule asks for. @param {Api.ClusterObject} rule */
export const ruleTerms = ({ spec: { replica, failover, max_loss } }) =>
  [replica && `replica every ${replica}`, failover && `${failover} failover`, max_loss && `max loss ${max_loss}`]
    .filter(Boolean)
    .join(", ");
