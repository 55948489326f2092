// The failover of VMs: the plan from dry runs, and then the work. A VM whose node answers moves with a restart instead.
import { ApiError, problemOf, send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { failoverText } from "../logic/consequences.js";
import { count, sentence } from "../logic/format.js";
import { failureText, report, reportFailure } from "../store/queue.js";
import { store } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { canFailOver } from "./failover.js";
import { enqueueMove } from "./moves.js";
import { nameOrCount } from "./vms.js";

/** @typedef {{vm: Vm, plan: Api.FailoverPlan}} Planned */

const LOSS =
  "The writes that a replica lacks stay on the old node until it returns. The old guest may still run there, with the same address. Switch that machine off if you can.";

/** @type {Field} */
const FORCE = {
  name: "force",
  kind: "check",
  label: "Cut off guests that still reach their pool",
  hint: "They lose their disks at once, as in a power cut. Without this, their VMs do not fail over. If the machine has just gone off, wait half a minute instead.",
};

/** @param {readonly Vm[]} vms */
async function planAll(vms) {
  /** @type {Planned[]} */
  const plans = [];
  /** @type {[Cell, Cell][]} */
  const lines = [];
  const series = {};
  for (const vm of vms) {
    try {
      /** @type {Api.FailoverPlan} */
      const plan = await send("POST", `/vms/${vm.id}/failover?dry_run=true`, undefined, { series });
      const obstacles = plan.obstacles?.map(({ why, remedy }) => `${why} (${remedy})`).join("; ");
      if (obstacles && plan.owner_answers) throw new Error(`it cannot move: ${obstacles}`);
      plans.push({ vm, plan });
      const isLossless = plan.owner_answers || (plan.on_ceph && !plan.still_runs);
      lines.push([{ text: vm.name, shape: isLossless ? "running" : "warn" }, failoverText(plan, store.now)]);
      if (obstacles) lines.push([{ text: vm.name, shape: "warn" }, `It may not start: ${obstacles}.`]);
    } catch (error) {
      lines.push([{ text: vm.name, shape: "failed" }, sentence(failureText(error))]);
    }
  }
  return { plans, lines };
}

/** @param {Planned} planned @param {Problem} problem */
const lacksQuorum = ({ vm, plan: { from, to } }, problem) =>
  new ApiError({
    ...problem,
    detail: `the failover of ${vm.name} cannot be recorded, because too few of the nodes that vote are up. If ${from} stays off, run this on ${to}, and then fail over again`,
    remedy: "systemctl stop waifud && waifud recover && systemctl start waifud",
  });

/**
 * A missing quorum affects all VMs, so it ends the work and stays in the dialog.
 * @param {Planned} planned @param {boolean} isAlone whether the dialog is for this VM only, and shows any refusal
 * @param {boolean} mayForce whether the user has agreed to cut off the guests that the plans show as still running
 */
async function takeOver(planned, isAlone, mayForce) {
  const { vm, plan } = planned;
  const title = `Fail over ${vm.name}`;
  const options = {
    to: plan.on_ceph && isAlone ? plan.to : undefined,
    force: plan.still_runs && mayForce ? "true" : undefined,
  };
  try {
    /** @type {Api.FailoverPlan} */
    const done = await send("POST", `/vms/${vm.id}/failover${query(options)}`);
    report({ title, state: "done", detail: `It is on ${done.to}.` });
  } catch (error) {
    if (problemOf(error).code === "no_quorum") throw lacksQuorum(planned, problemOf(error));
    if (isAlone) throw error;
    reportFailure(title, error);
  }
}

/** @param {readonly Vm[]} vms those that cannot fail over are only mentioned */
export async function askToFailOver(vms) {
  const { plans, lines } = await planAll(vms.filter(canFailOver));
  const moves = plans.filter(({ plan }) => plan.owner_answers);
  const takeovers = plans.filter(({ plan }) => !plan.owner_answers);
  const losesWrites = takeovers.some(({ plan }) => !plan.on_ceph);
  const stillRuns = takeovers.some(({ plan }) => plan.still_runs);
  const isAlone = plans.length === 1;
  const without = vms.filter((vm) => !canFailOver(vm) && vm.phase !== "deleting").map(({ name }) => name);
  const what = nameOrCount(plans.map(({ vm }) => vm));
  const confirm = isAlone ? what : String(plans.length);
  ask({
    title: plans.length ? `Fail over ${what}?` : "Nothing can fail over",
    text: [
      losesWrites && LOSS,
      plans.some(({ plan }) => !plan.on_ceph) && "The old node of a replicated VM becomes the replica.",
      takeovers.some(({ plan }) => plan.on_ceph) &&
        "In a shared pool, the old guest is shut out, and can never write again.",
      // Each dry run ignores the other VMs, so the planned nodes may lack the room for all of them.
      !isAlone &&
        plans.some(({ plan }) => plan.on_ceph) &&
        "VMs in shared pools may go to other nodes than those shown.",
      moves.length > 1 && "Keep this page open until the last move has begun.",
      without.length &&
        `Neither replicated nor in a shared pool: ${without.length > 5 ? count(without.length, "VM") : without.join(", ")}.`,
    ]
      .filter(Boolean)
      .join(" "),
    lines,
    fields: stillRuns ? [FORCE] : [],
    confirm: losesWrites ? confirm : undefined,
    submit: plans.length ? `Fail over ${what}` : undefined,
    risk: losesWrites || stillRuns,
    async run({ force }) {
      // A second attempt continues with the VM that lacked the quorum.
      for (; takeovers.length; takeovers.shift()) await takeOver(takeovers[0], isAlone, Boolean(force));
      for (const { vm, plan } of moves)
        enqueueMove(vm, { to: isAlone || !plan.on_ceph ? plan.to : undefined, restart: "true" });
    },
  });
}
