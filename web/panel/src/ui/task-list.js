// Everything that is running: the cluster's tasks, VMs that are changing state, and this page's own queue.
import { fraction, percent, word } from "../logic/format.js";
import { memo } from "../logic/memo.js";
import { stateSince, vmState } from "../logic/states.js";
import { isUnfinished, queue } from "../store/queue.js";
import { store } from "../store/store.js";

/** @typedef {Partial<Api.Task> & {id: string, object: string, title: string, canCancel: boolean}} Running */

/** @type {Record<string, string>} */
const VERBS = {
  download: "Downloading",
  snapshot: "Taking a snapshot of",
  merge: "Merging disks of",
  move: "Moving a disk of",
  migration: "Moving",
  replication: "Updating the replica of",
  copy: "Copying",
  backup: "Backing up",
  restore: "Restoring",
  verify: "Verifying",
  prune: "Pruning",
  import: "Importing",
  build: "Building the template",
  app: "Changing the app",
};

/** The tasks of the kind `snapshot` that take none, by their detail. @type {Record<string, string>} */
const SNAPSHOT_VERBS = {
  delete: "Deleting a snapshot of",
  expire: "Deleting expired snapshots of",
  keep: "Keeping a snapshot of",
  note: "Editing the note on a snapshot of",
};

/** The tasks of the kind `app`, by their detail. @type {Record<string, string>} */
const APP_VERBS = {
  check: "Checking files for the app",
  up: "Starting the app",
  update: "Updating the app",
  rollback: "Rolling back the app",
  down: "Stopping the app",
};

/** @param {string} object such as `vm/web-1` */
function objectText(object) {
  const [kind, name] = object.split("/");
  return kind === "backup" ? `backup ${name.slice(0, 8)}` : (name ?? `the ${kind}`);
}

/** @param {Api.Task} task */
export function taskTitle({ kind, detail, object }) {
  const verb = { snapshot: SNAPSHOT_VERBS, app: APP_VERBS }[kind]?.[detail] || VERBS[kind] || word(kind);
  return `${verb} ${objectText(object)}`;
}

/** @param {Partial<Api.Task>} task */
export const starter = ({ started_by }) =>
  store.tokenNames.get(started_by?.replace("token ", "") ?? "") || started_by?.replace(/^uid 0\b/, "root");

/** @type {() => Running[]} */
export const runningTasks = memo(
  () => [store.tasks, store.vms],
  (tasks, vms) => [
    ...tasks.map((task) => ({
      ...task,
      title: taskTitle(task),
      canCancel: true,
    })),
    ...vms
      .filter((vm) => vmState(vm).shape === "busy" && !tasks.some(({ id }) => id === vm.status.migration?.id))
      .map((vm) => ({
        id: vm.status.migration?.id ?? vm.id,
        object: `vm/${vm.name}`,
        title: `${vmState(vm).text} ${vm.name}`,
        node: vm.node,
        started_at: stateSince(vm, tasks),
        canCancel: false,
      })),
  ],
);

/** The jobs of this page, except those that are listed as a running task. */
export const ownJobs = () =>
  queue.jobs.filter((job) => !(job.task && isUnfinished(job) && runningTasks().some(({ id }) => id === job.task)));

/** @param {Running} task */
export function taskSummary({ title, done, total }) {
  const share = fraction(done, total);
  return { shape: "busy", text: share === undefined ? title : `${title}, ${percent(share * 100)}` };
}
