// How the replica of a VM is shown.
import { age, sentence } from "./format.js";
import { isBehind } from "./states.js";

/** The time between two rounds, without rounding: "90 s", "5 min". @param {number} seconds */
export function interval(seconds) {
  if (seconds % 3600 === 0) return `${seconds / 3600} h`;
  return seconds % 60 === 0 ? `${seconds / 60} min` : `${seconds} s`;
}

/** Its node, interval and age, and why its last round failed. @param {Api.Replica} replica @param {number} now @returns {Piece[]} */
export function replicaText(replica, now) {
  const { node, every, at, problem, next_node } = replica;
  const isLate = isBehind(replica, now);
  const state = at ? `${isLate ? "stale, " : ""}${age(at, now)} old` : "no complete copy";
  return [
    { text: `on ${node}, every ${interval(every)}: ` },
    { text: state, class: isLate ? "caution" : "" },
    ...(next_node ? [{ text: `; moving to ${next_node}` }] : []),
    ...(problem ? [{ text: `. ${sentence(`the last round failed: ${problem}`)}` }] : []),
  ];
}

/** Whether a VM would fail over to its replica by itself. @param {Api.Protection} protection @param {number} now @returns {Piece} */
export function protectionText({ why, since, max_loss = 0 }, now) {
  if (!why) return { text: `Ready to fail over; that loses at most ${interval(max_loss)}.` };
  return { text: `Not ready to fail over${since ? ` for ${age(since, now)}` : ""}: ${why}.`, class: "caution" };
}
