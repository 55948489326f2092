// Moves of VMs, the evacuation of a node, and updates and reboots of hosts: a form, the plan from dry runs, and then the work.
import { problemOf, read, send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { count, duration, sentence, size } from "../logic/format.js";
import { enqueue, newLane } from "../store/queue.js";
import { hosts, putVm, store } from "../store/store.js";
import { ask, optionsOf } from "../ui/dialog.js";
import { nameOrCount } from "./vms.js";

/** @typedef {Record<string, string | undefined>} Options */
/** @typedef {{vm: Vm, to?: string, text: string}} Planned */

/** @type {Field} */
const RESTART = { name: "restart", kind: "check", label: "Restart the guests that cannot move live" };
const LOOK_EVERY = 500;
/** One move at a time has the whole network. */
const LANE = newLane(1);

/** @param {Vm} vm @param {Options} options @returns {Promise<Api.MigrationPlan>} */
const post = (vm, options, series = {}) =>
  send("POST", `/vms/${vm.id}/migrate${query(options)}`, undefined, { series });

/** @param {Vm} vm */
export const cancel = async (vm) => putVm(await send("DELETE", `/vms/${vm.id}/migration`));

/** @param {Api.MigrationPlan} plan */
function planText({ to, mode, bytes, seconds, left_behind, erases, notes = [], obstacles }) {
  if (!to) return obstacles.map(({ why, remedy }) => sentence(`${why} (${remedy})`)).join(" ");
  const left = left_behind.length ? ` It leaves behind: ${left_behind.join(", ")}.` : "";
  const erased = erases ? ` To make room, ${to} erases ${erases.join(", ")}.` : "";
  const how = mode === "restart" ? "by a restart" : mode;
  const time = seconds ? `, about ${duration(seconds * 1000)}` : "";
  return [`To ${to}, ${how}: ${size(bytes)}${time}.${left}${erased}`, ...notes.map(sentence)].join(" ");
}

/** @param {readonly Vm[]} vms @param {Options} options */
async function planAll(vms, options) {
  /** @type {Planned[]} */
  const plans = [];
  const series = {};
  for (const vm of vms) {
    const planned = await post(vm, { ...options, dry_run: "true" }, series).then(
      (plan) => ({ to: plan.to ?? undefined, text: planText(plan) }),
      (error) => ({ text: sentence(problemOf(error).detail) }),
    );
    plans.push({ vm, ...planned });
  }
  return plans;
}

/** The order in which a node moves its VMs away. @param {readonly Vm[]} vms */
const automaticFirst = (vms) =>
  [...vms].sort((a, b) => Number(b.failover === "automatic") - Number(a.failover === "automatic"));

/** @param {Planned[]} plans @returns {[Cell, Cell][]} */
const linesOf = (plans) => plans.map(({ vm, to, text }) => [{ text: vm.name, shape: to ? "running" : "failed" }, text]);

const pause = () => new Promise((resolve) => setTimeout(resolve, LOOK_EVERY));

/**
 * Waits for the task of a move that has ended. After a restart, it lasts until the guest has started.
 * @param {Api.MigrationPlan["task"]} id @returns {Promise<Api.Task | undefined>} nothing if its node does not answer
 */
async function endOf(id) {
  for (;;) {
    /** @type {Api.Task[]} */
    const tasks = await read(`/tasks?all=true&id=${id}`).catch(() => []);
    const task = tasks.find((one) => one.id === id);
    if (!task || task.result) return task;
    await pause();
  }
}

/** @param {Vm} vm @param {Options} options @param {import("../store/queue.js").Job} job */
async function move(vm, options, job) {
  const { task, from, to } = await post(vm, options);
  job.task = task;
  /** @returns {Promise<Vm>} */
  const look = () => read(`/vms/${vm.id}`);
  while ((await look()).status.migration?.id === task) await pause();
  const ended = await endOf(task);
  const { node } = await look();
  if (ended?.result === "cancelled") {
    job.state = "cancelled";
    return `It stays on ${node}.`;
  }
  if (ended?.error) throw new Error(node === from ? `it is still on ${from}: ${ended.error}` : ended.error);
  if (node === from) throw new Error(`it stays on ${from}; its history says why`);
  if (node !== to) throw new Error(`it is on ${node} instead; its history says why`);
  return `It is on ${node}.`;
}

/** @param {Vm} vm @param {Options} options */
export const enqueueMove = (vm, options) => enqueue(`Migrate ${vm.name}`, (job) => move(vm, options, job), LANE);

/** The options of a select for the node that these VMs, or their replicas, go to. @param {readonly Vm[]} vms */
export function otherNodes(vms) {
  const others = hosts()
    .map(({ name }) => name)
    .filter((name) => vms.some((vm) => vm.node !== name));
  return [{ value: "", label: "Any node" }, ...optionsOf(others)];
}

/** @param {Planned[]} plans @param {Options} options */
function askToConfirm(plans, options) {
  const able = plans.filter(({ to }) => to).map(({ vm }) => vm);
  const what = nameOrCount(able);
  const loss = options.without_snapshots ? " Snapshots that are left behind cannot be restored." : "";
  ask({
    title: able.length ? `Migrate ${what}?` : "Nothing can move",
    text:
      (able.length > 1 ? "They move one after the other. Keep this page open until the last has begun." : "") + loss,
    lines: linesOf(plans),
    submit: able.length ? `Migrate ${what}` : undefined,
    risk: Boolean(loss),
    run() {
      for (const vm of able) enqueueMove(vm, options);
    },
  });
}

/** @param {readonly Vm[]} vms */
export function askToMove(vms) {
  ask({
    title: `Migrate ${nameOrCount(vms)}`,
    text: "A guest keeps running, with its address. The next step shows what will happen.",
    fields: [
      { name: "to", label: "To", kind: "select", options: otherNodes(vms) },
      {
        name: "pool",
        label: "Pool",
        hint: "Optional. By default each disk goes to the pool of the same name. A disk in a pool on Ceph or NFS is then not copied.",
      },
      { name: "restart", kind: "check", label: "Shut the guest down, and start it there" },
      { name: "flat", kind: "check", label: "Leave the snapshots behind" },
    ],
    submit: "Show the plan",
    async run({ to, pool, restart, flat }) {
      const options = { to, pool, restart: restart && "true", without_snapshots: flat && "true" };
      askToConfirm(await planAll(vms, options), options);
    },
  });
}

/** @param {string} name */
export async function askToEvacuate(name) {
  const vms = store.vms.filter((vm) => vm.node === name && vm.phase !== "deleting");
  const plans = await planAll(automaticFirst(vms), {});
  for (const plan of plans) if (plan.vm.desired === "stopped") plan.text += " It stays if you leave stopped VMs here.";
  ask({
    title: `Evacuate ${name}?`,
    text: "It gets no new VMs, and moves its own away. “Bring VMs back” returns them later. You can close this page meanwhile.",
    lines: vms.length ? linesOf(plans) : undefined,
    fields: [RESTART, { name: "leave", kind: "check", label: "Leave stopped VMs here" }],
    submit: `Evacuate ${name}`,
    run: ({ restart, leave }) =>
      send("POST", `/nodes/${name}/evacuate${query({ restart: restart && "true", leave_stopped: leave && "true" })}`),
  });
}

/** @type {Field} */
const STOP = { name: "stop", kind: "check", label: "Let guests that cannot move shut down with their host" };

/** @param {"Reboot" | "Update"} verb @param {Options} options @param {(query: string) => Promise<Api.Reboot>} begin */
async function planTurns(verb, options, begin) {
  const plan = await begin(query({ ...options, dry_run: "true" }));
  const nodes = plan.hosts.map((host) => host.node);
  const reboots = plan.update?.reboot_if_needed ?? true;
  /** @type {[Cell, Cell][]} */
  const lines = [];
  let isPossible = nodes.length > 0;
  for (const { node, reason } of plan.hosts) {
    const running = store.vms.filter((vm) => vm.node === node && vm.phase === "live" && vm.desired !== "stopped");
    const plans = reboots ? await planAll(automaticFirst(running), { restart_if_needed: options.restart }) : [];
    const stay = plans.filter(({ to }) => !to);
    const facts = [reason, reboots && `${count(plans.length - stay.length, "VM")} to move`];
    lines.push([node, facts.filter(Boolean).join("; ")], ...linesOf(stay));
    isPossible &&= Boolean(options.stop) || stay.length === 0;
  }
  const notes = (plan.notes ?? []).map((note) => `${note}.`);
  const when = options.at ? `It begins on the next ${options.at}.` : "You can close this page meanwhile.";
  ask({
    title: isPossible ? `${verb} ${nodes.join(", then ")}?` : `No host is ${plan.update ? "updated" : "rebooted"}`,
    text: [isPossible ? when : "", ...notes].join(" "),
    lines: lines.length ? lines : undefined,
    submit: isPossible ? verb : undefined,
    run: () => begin(query({ ...options, nodes: nodes.join(",") })),
  });
}

export function askToReboot() {
  ask({
    title: "Reboot the hosts",
    text: "One host after the other moves its running VMs away, reboots, and gets them back.",
    fields: [{ name: "needed", kind: "check", label: "Only hosts whose updates need it" }, RESTART, STOP],
    submit: "Show the plan",
    run({ needed, restart, stop }) {
      const options = { if_needed: needed && "true", restart: restart && "true", stop: stop && "true" };
      return planTurns("Reboot", options, (rest) => send("POST", `/cluster/reboot${rest}`));
    },
  });
}

export function askToUpdate() {
  ask({
    title: "Update the hosts",
    text: "One host after the other upgrades its packages, waifud included, while its guests run.",
    fields: [
      { name: "needed", kind: "check", label: "Empty and reboot the hosts that then need it" },
      RESTART,
      STOP,
      { name: "at", label: "Begin at", hint: "Such as sun 04:00, in the cluster's time zone. Empty for now." },
    ],
    submit: "Show the plan",
    run({ needed, restart, stop, at }) {
      const options = { reboot_if_needed: needed && "true", restart: restart && "true", stop: stop && "true", at };
      return planTurns("Update", options, (rest) => send("POST", `/cluster/update${rest}`));
    },
  });
}
