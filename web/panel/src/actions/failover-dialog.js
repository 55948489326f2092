// The failover of VMs: the plan from dry runs, and then the work. A VM whose node answers moves with a restart instead.
import { ApiError, problemOf, send } from "../api/client.js";
import { failoverText } from "../logic/consequences.js";
import { count, sentence } from "../logic/format.js";
import { failureText, report, reportFailure } from "../store/queue.js";
import { store } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { hasReplica } from "./failover.js";
import { enqueueMove } from "./moves.js";
import { nameOrCount } from "./vms.js";

/** @typedef {{vm: Vm, plan: Api.FailoverPlan}} Planned */

const LOSS =
  "The lost writes stay on the old node until it returns. The old guest may still run there, with the same address. Switch that machine off if you can.";

/** @param {readonly Vm[]} vms */
async function planAll(vms) {
  /** @type {Planned[]} */
  const plans = [];
  /** @type {[Cell, Cell][]} */
  const lines = [];
  for (const vm of vms) {
    try {
      /** @type {Api.FailoverPlan} */
      const plan = await send("POST", `/vms/${vm.id}/failover?dry_run=true`);
      plans.push({ vm, plan });
      lines.push([{ text: vm.name, shape: plan.owner_answers ? "running" : "paused" }, failoverText(plan, store.now)]);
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
 */
async function takeOver(planned, isAlone) {
  const { vm, plan } = planned;
  const title = `Fail over ${vm.name}`;
  try {
    await send("POST", `/vms/${vm.id}/failover`);
    report({ title, state: "done", detail: `It is on ${plan.to}.` });
  } catch (error) {
    if (problemOf(error).code === "no_quorum") throw lacksQuorum(planned, problemOf(error));
    if (isAlone) throw error;
    reportFailure(title, error);
  }
}

/** @param {readonly Vm[]} vms those without a replica are only mentioned */
export async function askToFailOver(vms) {
  const { plans, lines } = await planAll(vms.filter(hasReplica));
  const moves = plans.filter(({ plan }) => plan.owner_answers);
  const lossy = plans.filter(({ plan }) => !plan.owner_answers);
  const without = vms.filter((vm) => !vm.status.replica).map(({ name }) => name);
  const what = nameOrCount(plans.map(({ vm }) => vm));
  const confirm = plans.length === 1 ? what : String(plans.length);
  ask({
    title: plans.length ? `Fail over ${what}?` : "Nothing can fail over",
    text: [
      lossy.length && LOSS,
      plans.length && "The old node becomes the replica.",
      moves.length > 1 && "Keep this page open until the last move has begun.",
      without.length && `Without a replica: ${without.length > 5 ? count(without.length, "VM") : without.join(", ")}.`,
    ]
      .filter(Boolean)
      .join(" "),
    lines,
    confirm: lossy.length ? confirm : undefined,
    submit: plans.length ? `Fail over ${what}` : undefined,
    risk: lossy.length > 0,
    async run() {
      // A second attempt continues with the VM that lacked the quorum.
      for (; lossy.length; lossy.shift()) await takeOver(lossy[0], plans.length === 1);
      for (const { vm, plan } of moves) enqueueMove(vm, { to: plan.to, restart: "true" });
    },
  });
}
