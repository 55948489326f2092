// How the states of VMs and nodes are shown: a shape, a word, and the reason. Unknown states are shown as they come.
import { age, sentence, sizeOf, word } from "./format.js";

/** @type {Record<string, string>} */
const SHAPES = {
  running: "running",
  stopped: "off",
  paused: "paused",
  failed: "failed",
  crashed: "failed",
  pending: "busy",
  fetching: "busy",
  preparing: "busy",
  stopping: "busy",
  deleting: "busy",
};

/** The word for the time between a command and the owner's first report of it. @type {Record<string, string>} */
const TRANSITIONS = {
  "stopped running": "Starting",
  "paused running": "Resuming",
  "running stopped": "Stopping",
  "paused stopped": "Stopping",
  "running paused": "Pausing",
};

/** @param {string} state */
export const stateShape = (state) => SHAPES[state] ?? "silent";

/** @param {Vm} vm @returns {{shape: string, text: string}} */
export function vmState({ status, desired, phase }) {
  if (status.silent) return { shape: "silent", text: "Unknown" };
  if (phase === "deleting") return { shape: "busy", text: "Deleting" };
  if (status.migration) return { shape: "busy", text: "Moving" };
  const transition = status.pending && TRANSITIONS[`${status.state} ${desired}`];
  if (transition) return { shape: "busy", text: transition };
  return { shape: stateShape(status.state), text: word(status.state) };
}

/** Since when `vmState` holds, if that is known. @param {Vm} vm @param {readonly Api.Task[]} tasks */
export function stateSince({ status, phase }, tasks) {
  if (status.silent) return status.silent.since;
  if (status.migration) return tasks.find(({ id }) => id === status.migration?.id)?.started_at;
  // Until the owner reports, `since` belongs to the state before.
  return status.pending || (phase === "deleting" && status.state !== "deleting") ? undefined : status.since;
}

/** @param {Vm} vm */
export const hasFailed = (vm) => vmState(vm).shape === "failed";

/** Whether a replica is stale or has no complete copy. @param {Api.Replica} replica @param {number} now */
export const isBehind = ({ at, stale_at = "" }, now) => !at || now > Date.parse(stale_at);

/** @param {Api.Migration} migration */
function moveText({ to, phase, done, total }) {
  if (phase === "switching") return `The guest is paused until its node and a majority record its move to ${to}.`;
  if (phase === "cancelling") return `Its move to ${to} is being cancelled.`;
  return `It moves to ${to}${total ? `: ${sizeOf(done ?? 0, total)}` : ""}.`;
}

/** Why the VM is in its state, or an empty text if that needs no explanation. @param {Vm} vm */
export function vmReason(vm) {
  const { status } = vm;
  if (status.silent) {
    const deletion = vm.phase === "deleting" ? " It will be deleted when the node is back." : "";
    return `Its node ${vm.node} is silent. The last reported state was “${status.state}”.${deletion}`;
  }
  if (status.protection?.silenced) return status.protection.silenced;
  if (status.migration) return moveText(status.migration);
  if (status.last_error) return sentence(status.last_error.message);
  if (status.held) return sentence(status.held);
  if (status.stays) return sentence(`it stays on ${vm.node}: ${status.stays}`);
  if (status.fetching) return `Fetching its image: ${sizeOf(status.fetching.done, status.fetching.total)}.`;
  if (status.state === "crashed") return "The guest has crashed. Its log may show why.";
  if (status.state === "unknown") return `The hypervisor on ${vm.node} does not answer.`;
  if (status.unseen) return "The guest runs, but has not answered at its address for minutes.";
  if (status.app?.problems?.length) return `Its app has a problem: ${status.app.problems.join("; ")}.`;
  if (status.app?.state === "down" || status.app?.state === "updating") return `Its app is ${status.app.state}.`;
  return status.doing ? sentence(status.doing) : "";
}

/** @param {ClusterNode} node @param {number} now @returns {{shape: string, text: string}} */
export function nodeState(node, now) {
  if (!node.alive) return { shape: "silent", text: node.since ? `Silent for ${age(node.since, now)}` : "Silent" };
  if (node.needs_version) return { shape: "failed", text: "Needs an upgrade" };
  if (node.witness) return { shape: "running", text: "Witness" };
  if (node.evacuated)
    return { shape: "off", text: (node.vms ?? 0) > (node.vms_staying ?? 0) ? "Evacuating" : "Evacuated" };
  return node.cordoned ? { shape: "off", text: "Cordoned" } : { shape: "running", text: "Alive" };
}

/** @param {ClusterNode} node */
export function updatesText({ updates }) {
  if (!updates) return "";
  const { pending, security, kept_back, problem, needs_reboot } = updates;
  const counts = [
    pending && `${pending} pending`,
    security && `${security} for security`,
    kept_back && `${kept_back} kept back`,
  ];
  return (
    [...counts, problem && "apt needs attention", needs_reboot && "needs a reboot"].filter(Boolean).join(", ") || "None"
  );
}

/** Without a quorum, the last known leader leads nothing. @param {ClusterNode} node @param {Api.ClusterStatus | undefined} cluster */
export const roleText = ({ role }, cluster) => word(role === "leader" && !cluster?.quorum ? "voter" : role);

/** @param {readonly ClusterNode[]} nodes */
export function votes(nodes) {
  const voters = nodes.filter((node) => node.role !== "learner");
  return { alive: voters.filter((node) => node.alive).length, all: voters.length };
}

/** The quorum in words. @param {readonly ClusterNode[]} nodes @param {boolean} hasQuorum */
export function quorumText(nodes, hasQuorum) {
  const { alive, all } = votes(nodes);
  const needed = Math.floor(all / 2) + 1;
  if (all === 1) return `The cluster has one voter, and accepts changes ${hasQuorum ? "while" : "again when"} it runs.`;
  const heard = `${alive} of ${all} voters ${alive === 1 ? "is" : "are"} alive.`;
  if (!hasQuorum) return `${heard} Changes need ${needed} that reach each other.`;
  if (alive <= needed) return `${heard} If one more fails, the cluster accepts no changes.`;
  return `${heard} The cluster still accepts changes if ${alive - needed} of them ${alive - needed === 1 ? "fails" : "fail"}.`;
}
