// The queue for this page's own long or many requests. Each job keeps its result until the user clears it.
import Alpine from "@alpinejs/csp";
import { hooks, problemOf } from "../api/client.js";
import { localTimes } from "../logic/format.js";
import { store } from "./store.js";

/**
 * @typedef {object} Job
 * @property {number} id
 * @property {string} title
 * @property {"waiting" | "running" | "done" | "failed" | "warning" | "cancelled"} state
 * @property {string} detail the progress, the result or the problem
 * @property {number} [progress] from 0 to 1
 * @property {string} [task] the id of the cluster's task that it waits for
 * @property {() => void} [cancel]
 */

/** Jobs in a lane wait only for each other. @param {number} free how many of them run at the same time */
export const newLane = (free) => ({ free, waiting: /** @type {(() => Promise<void>)[]} */ ([]) });

/** Leaves connections free for the event stream and for reads. */
const MAIN_LANE = newLane(3);

export const queue = Alpine.reactive({ jobs: /** @type {Job[]} */ ([]), isOpen: false });

let lastId = 0;

/** @param {Job} job */
export const isUnfinished = (job) => job.state === "waiting" || job.state === "running";

/** @param {unknown} error */
export function failureText(error) {
  const { detail, remedy } = problemOf(error);
  return remedy ? `${detail}. Remedy: ${remedy}` : detail;
}

/** @param {ReturnType<typeof newLane>} lane */
async function work(lane) {
  if (!lane.free) return;
  lane.free--;
  for (let next = lane.waiting.shift(); next; next = lane.waiting.shift()) await next();
  lane.free++;
}

/** @param {string} title @param {(job: Job) => Promise<string>} run returns the result as a text, and may set another end than "done" */
export function enqueue(title, run, lane = MAIN_LANE) {
  /** @type {Job} */
  const job = Alpine.reactive({ id: ++lastId, title, state: "waiting", detail: "" });
  job.cancel = () => Object.assign(job, { state: "cancelled", detail: "It had not begun.", cancel: undefined });
  queue.jobs.push(job);
  queue.isOpen = true;
  lane.waiting.push(async () => {
    if (job.state !== "waiting") return;
    Object.assign(job, { state: "running", cancel: undefined });
    try {
      job.detail = await run(job);
      if (isUnfinished(job)) job.state = "done";
    } catch (error) {
      job.detail = failureText(error);
      job.state = "failed";
      queue.isOpen = true;
    }
    Object.assign(job, { cancel: undefined, progress: undefined });
  });
  work(lane);
}

/** Lists the result of a request that did not go through the queue. @param {Omit<Job, "id">} result */
export function report(result) {
  queue.jobs.push({ id: ++lastId, ...result });
  queue.isOpen = true;
}

/** @param {string} title @param {unknown} error */
export const reportFailure = (title, error) => report({ title, state: "failed", detail: failureText(error) });

/** What a request has done, by a part of its method and path. @type {[RegExp, string][]} */
const DEEDS = [
  [/schedules/, "Change a schedule of"],
  [/^POST .*\/snapshots(\?|$)/, "Snapshot"],
  [/\/(start|resume)/, "Start"],
  [/\/stop/, "Stop"],
  [/\/pause/, "Pause"],
  [/^DELETE \/vms\/[^/]+$/, "Delete"],
];

hooks.warned = (detail, vmId, request) => {
  const deed = DEEDS.find(([pattern]) => pattern.test(request))?.[1] ?? "Change";
  const what = store.vms.find(({ id }) => id === vmId)?.name ?? "the cluster";
  report({ title: `${deed} ${what}`, state: "warning", detail: localTimes(detail, store.now) });
};

export function cancelWaiting() {
  for (const job of queue.jobs) if (job.state === "waiting") job.cancel?.();
}

export function clearFinished() {
  queue.jobs = queue.jobs.filter(isUnfinished);
  queue.isOpen &&= queue.jobs.length > 0;
}
