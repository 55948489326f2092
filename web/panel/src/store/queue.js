// The queue for this page's own long or many requests. Each job keeps its result until the user clears it.
import Alpine from "@alpinejs/csp";
import { hooks, problemOf } from "../api/client.js";

/**
 * @typedef {object} Job
 * @property {number} id
 * @property {string} title
 * @property {"waiting" | "running" | "done" | "failed" | "warning"} state
 * @property {string} detail the progress, the result or the problem
 * @property {number} [progress] from 0 to 1
 * @property {() => void} [cancel]
 */

/** Leaves connections free for the event stream and for reads. */
const PARALLEL_MAX = 3;

export const queue = Alpine.reactive({ jobs: /** @type {Job[]} */ ([]), isOpen: false });

/** @type {(() => Promise<void>)[]} */
const waiting = [];
let running = 0;
let lastId = 0;

/** @param {Job} job */
export const isUnfinished = (job) => job.state === "waiting" || job.state === "running";

/** @param {unknown} error */
function failureText(error) {
  const { detail, remedy } = problemOf(error);
  return remedy ? `${detail}. Remedy: ${remedy}` : detail;
}

async function work() {
  if (running === PARALLEL_MAX) return;
  running++;
  for (let next = waiting.shift(); next; next = waiting.shift()) await next();
  running--;
}

/** @param {string} title @param {(job: Job) => Promise<string>} run returns the result as a text */
export function enqueue(title, run) {
  /** @type {Job} */
  const job = Alpine.reactive({ id: ++lastId, title, state: "waiting", detail: "" });
  job.cancel = () => Object.assign(job, { state: "done", detail: "Cancelled before it began.", cancel: undefined });
  queue.jobs.push(job);
  queue.isOpen = true;
  waiting.push(async () => {
    if (job.state !== "waiting") return;
    Object.assign(job, { state: "running", cancel: undefined });
    try {
      job.detail = await run(job);
      job.state = "done";
    } catch (error) {
      job.detail = failureText(error);
      job.state = "failed";
      queue.isOpen = true;
    }
    Object.assign(job, { cancel: undefined, progress: undefined });
  });
  work();
}

/** Lists the result of a request that did not go through the queue. @param {Omit<Job, "id">} result */
function report(result) {
  queue.jobs.push({ id: ++lastId, ...result });
  queue.isOpen = true;
}

/** @param {string} title @param {unknown} error */
export const reportFailure = (title, error) => report({ title, state: "failed", detail: failureText(error) });

hooks.warned = (detail) => report({ title: "A change was made", state: "warning", detail });

export function clearFinished() {
  queue.jobs = queue.jobs.filter(isUnfinished);
  queue.isOpen &&= queue.jobs.length > 0;
}
