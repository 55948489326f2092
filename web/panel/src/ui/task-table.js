// The tables of what is running. Every page has the strip that shows them, so they are loaded when it opens.
import { read, send } from "../api/client.js";
import { objectPage, query } from "../logic/addresses.js";
import { age, fraction, moment, sentence, sizeOf, word } from "../logic/format.js";
import { cancelWaiting, clearFinished, isUnfinished, queue } from "../store/queue.js";
import { store, whyNotAllowed } from "../store/store.js";
import { ask } from "./dialog.js";
import { table } from "./table.js";
import { ownJobs, runningTasks, starter } from "./task-list.js";
import html from "./task-table.html";
import { view } from "./view.js";

/** @typedef {import("./task-list.js").Running} Running */

/** @param {Running} task */
async function showLog(task) {
  const { effectText } = await import("../logic/history.js");
  const [kind, name] = task.object.split("/");
  /** @type {Api.History} */
  const history = await read(`/history/${kind}/${name}${query({ limit: "20" })}`);
  const events = history.objects.flatMap((object) => (object.deleted_at ? [] : object.events)).reverse();
  const since = events.filter((event) => !task.started_at || Date.parse(event.at) >= Date.parse(task.started_at));
  /** @type {[Cell, Cell][]} */
  const log = (task.log ?? []).map(({ at, text }) => [text, moment(at, store.now)]);
  ask({
    title: task.title,
    text:
      log.length || since.length ? task.detail : `${task.detail ?? ""} No events have been recorded since it began.`,
    lines: log.concat(since.map((event) => [effectText(event), moment(event.at, store.now)])),
  });
}

/** @param {Running} task @returns {Action[]} */
function taskActions(task) {
  const hasHistory = !/^(backup\/|target\/|cluster$)/.test(task.object);
  const log = hasHistory ? [{ label: "Log", name: `Log of ${task.title}`, run: () => showLog(task) }] : [];
  const run = () => send("DELETE", `/tasks/${task.id}`);
  return task.canCancel
    ? [...log, { label: "Cancel", name: `Cancel ${task.title}`, reason: whyNotAllowed("operator"), run }]
    : log;
}

/**
 * It uses the bar for allocation, because the one for use turns red when it is full.
 * @param {number | undefined} share @param {string} text @returns {Cell}
 */
const progress = (share, text) => (share === undefined ? text : { text, bar: { allocated: share }, class: "progress" });

/** Work that counts no bytes, such as a build, shows its last message. @param {Running} task @returns {Cell} */
const taskProgress = ({ done, total, log }) =>
  done === undefined && log?.length
    ? { text: log.at(-1)?.text, class: "clamp" }
    : progress(fraction(done, total), sizeOf(done, total));

const JOB_SHAPES = {
  waiting: "off",
  running: "busy",
  done: "running",
  failed: "failed",
  warning: "warn",
  cancelled: "off",
};

export const taskList = view(html, () => ({
  store,
  ownJobs,
  clear: { label: "Clear finished", run: clearFinished },
  cancelAll: { label: "Cancel all that wait", run: cancelWaiting },
  hasWaiting: () => queue.jobs.some(({ state }) => state === "waiting"),
  hasFinished: () => !queue.jobs.every(isUnfinished),
  running: table({
    caption: "Running in the cluster",
    rows: runningTasks,
    key: (task) => task.id,
    empty: "Nothing is running in the cluster.",
    columns: [
      {
        title: "Task",
        cell: (task) => ({ text: task.title, href: objectPage(task.object.split("/")[0], task.object.split("/")[1]) }),
      },
      { title: "Progress", cell: taskProgress },
      { title: "Node", cell: (task) => task.node },
      { title: "Started by", cell: starter },
      { title: "For", class: "num", cell: (task) => age(task.started_at, store.now) },
    ],
    actions: taskActions,
  }),
  jobs: table({
    caption: "Your actions",
    rows: () => ownJobs().reverse(),
    key: (job) => job.id,
    columns: [
      { title: "Action", cell: (job) => job.title },
      { title: "State", class: "lead", cell: (job) => ({ shape: JOB_SHAPES[job.state], text: word(job.state) }) },
      {
        title: "Result",
        cell: (job) => progress(job.progress, job.state === "failed" ? sentence(job.detail) : job.detail),
      },
    ],
    actions: ({ title, cancel }) => (cancel ? [{ label: "Cancel", name: `Cancel ${title}`, run: cancel }] : []),
  }),
}));
