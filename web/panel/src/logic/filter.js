// The filter language for VMs, as in `filter.rs` of waifud-api. It runs in the page, so that the list follows each key
// and still works while the node is unreachable. In addition, a word of digits and dots matches the start of an address,
// names match in any case, and a label needs no `label.` before it.
import { parseLabels } from "./labels.js";

const STATES = "pending fetching preparing running paused stopping stopped crashed failed deleting unknown".split(" ");
/** The worst first. */
export const SAFETY_STATES = ["short", "healing", "none", "safe"];

/** What the node has said about the safety of the VMs. @typedef {{lines?: readonly Api.VmSafety[], problem?: Problem}} Safety */

/** Splits at spaces outside quotes, and removes the quotes. @param {string} text */
function words(text) {
  const quoted = /"((?:[^"\\]|\\.)*)"/gs;
  if (text.replace(quoted, "").includes('"')) throw new Error('a " is missing in the filter');
  const found = text.match(/(?:[^\s"]|"(?:[^"\\]|\\.)*")+/gs) ?? [];
  return found.map((word) => word.replace(quoted, (_, inner) => inner.replace(/\\(.)/gs, "$1")));
}

/** @param {string} pattern @param {string} name */
function matchesName(pattern, name) {
  const [first, ...middle] = pattern.split("*");
  const last = middle.pop();
  if (last === undefined) return name.includes(pattern);
  if (!name.startsWith(first)) return false;
  let position = first.length;
  for (const part of middle) {
    const found = name.indexOf(part, position);
    if (found < 0) return false;
    position = found + part.length;
  }
  return name.slice(position).endsWith(last);
}

/** The state by which a VM is filtered. @param {Vm} vm */
export const filterState = (vm) => (vm.status.silent ? "unknown" : vm.status.state);

/** One label as it is stored, or a list. @param {string} text @returns {(vm: Vm) => boolean} */
function hasLabels(text) {
  const [key, value] = text.split(/=(.*)/);
  /** @type {[string, string][]} */
  let wanted = [[key, value]];
  try {
    wanted = Object.entries(parseLabels(text));
  } catch {
    // Such a text can still be the value of one label, as the links in the list give it.
  }
  return ({ labels }) => labels[key] === value || wanted.every(([key, value]) => labels[key] === value);
}

/** Whether a filter needs the safety of the VMs. @param {string} text */
export const asksForSafety = (text) => /(^|\s)"?safety=/.test(text);

/** @param {string} state @param {Safety} safety @returns {(vm: Vm) => boolean} */
function hasSafety(state, { lines, problem }) {
  if (!SAFETY_STATES.includes(state)) throw new Error("safety: give safe, healing, short or none");
  if (!lines) throw new Error(`the safety of the VMs is not known${problem ? `: ${problem.detail}` : " yet"}`);
  const ids = new Set(lines.filter((line) => line.state === state).map(({ id }) => id));
  return ({ id }) => ids.has(id);
}

/** @param {string} word @param {Safety} safety @returns {(vm: Vm) => boolean} */
function term(word, safety) {
  const at = word.indexOf("=");
  if (at < 0 && /^\d+\.[\d.]*$/.test(word))
    return (vm) => [vm.ip, vm.status.ipv6, ...(vm.status.lan_addresses ?? [])].some((ip) => ip?.startsWith(word));
  if (at < 0) return (vm) => matchesName(word.toLowerCase(), vm.name);
  const key = word.slice(0, at);
  const value = word.slice(at + 1);
  if (key === "node") return (vm) => vm.node === value;
  if (key === "template") return (vm) => vm.template.name === value;
  if (key === "safety") return hasSafety(value, safety);
  if (key.startsWith("label.")) return hasLabels(word.slice("label.".length));
  if (key !== "status") return hasLabels(word);
  if (!STATES.includes(value)) throw new Error(`"${value}" is not a status; there are ${STATES.join(", ")}`);
  return (vm) => filterState(vm) === value;
}

/**
 * The VMs that match, or none and the mistake in the filter.
 * @param {readonly Vm[]} vms @param {string} text @param {Safety} [safety]
 */
export function filterVms(vms, text, safety = {}) {
  try {
    const terms = words(text).map((word) => term(word, safety));
    return { vms: vms.filter((vm) => terms.every((matches) => matches(vm))), mistake: "" };
  } catch (error) {
    return { vms: [], mistake: /** @type {Error} */ (error).message };
  }
}

/** The filter with another status, or with none. @param {string} text @param {string} status */
export function withStatus(text, status) {
  const rest = text.replace(/(^|\s)status=\S*/g, "").trim();
  return status ? `${rest} status=${status}`.trim() : rest;
}
