// Backups: what needs a decision, the targets, the schedules, and the last result of each VM.

import { backUp } from "../../actions/backups/create.js";
import { restoreLost } from "../../actions/backups/lost.js";
import { whyNotFor } from "../../actions/backups/rights-and-fields.js";
import { addSchedule, scheduleTable } from "../../actions/backups/schedules.js";
import { screenActions } from "../../actions/backups/screen.js";
import { query } from "../../logic/addresses.js";
import {
  deadNodes,
  earlierMark,
  hasTrouble,
  lastResult,
  nextRun,
  proofText,
  subjectOf,
  troubleText,
} from "../../logic/backups.js";
import { backupsTabOf } from "../../logic/coverage.js";
import { age, count, sentence } from "../../logic/format.js";
import { memo } from "../../logic/memo.js";
import { hasScope } from "../../logic/rights.js";
import { resource } from "../../store/resource.js";
import { route, setQuery } from "../../store/route.js";
import { store } from "../../store/store.js";
import { longTable } from "../../ui/long-table.js";
import { view } from "../../ui/view.js";
import html from "./backups.html";
import { addTarget, sheetAction, targetTable } from "./targets.js";

/** @template T @typedef {import("../../store/resource.js").Resource<T>} Resource */

const vmsByName = memo(
  () => [store.vms],
  (vms) => new Map(vms.map((vm) => [vm.name, vm])),
);

const isFiltered = () => route.query.only === "trouble";

/** @param {readonly Api.BackupStatus[]} statuses @param {readonly Api.BackupTarget[]} targets */
function alerts(statuses, targets) {
  const ofNodes = deadNodes(statuses, store.nodes).map(({ name, vms }) => ({
    title: `${name} is ${store.nodes.some((node) => node.name === name) ? "silent" : "not in the cluster"}`,
    text: `If it does not come back, ${count(vms, "VM")} can be restored from backups on other nodes.`,
    action: restoreLost(name),
  }));
  const ofTargets = targets
    .filter((target) => !target.sheet_confirmed)
    .map((target) => ({
      title: `The recovery sheet of ${target.name} is not confirmed`,
      text: "If the cluster is lost, the backups in this target can only be read with the sheet.",
      action: { ...sheetAction(target), label: "Save the sheet…", name: `Save the sheet of ${target.name}` },
    }));
  return [...ofNodes, ...ofTargets];
}

/** @param {Api.BackupStatus} status @param {readonly Api.BackupTarget[] | undefined} targets @returns {Action[]} */
function resultActions(status, targets) {
  const { vm: name, newest } = status;
  const vm = vmsByName().get(name ?? "");
  const create = backUp(vm, targets, vm?.status.silent ? `Its node ${vm.node} is silent.` : "");
  const restore = {
    label: "Restore…",
    name: `Restore ${name}`,
    reason: whyNotFor(status),
    run: async () => newest && (await import("../../actions/backups/restore.js")).askToRestore(newest),
  };
  return [
    ...screenActions(status.boot_test, name ?? ""),
    ...(name && newest && !newest.outside_scope ? [restore] : []),
    ...(name && !vm ? [] : [create]),
  ];
}

/** @param {Api.BackupStatus} status @returns {Cell} */
function subjectLink(status) {
  const { vm } = status;
  const href = vm && vmsByName().has(vm) ? backupsTabOf(vm) : `/backups/all${query({ q: vm ?? "cluster's state" })}`;
  return [{ text: subjectOf(status), href }, earlierMark(status.newest)];
}

export default view(html, (life) => {
  const isScoped = hasScope(store.session);
  /** @type {Resource<Api.BackupStatus[]>} */
  const statuses = resource(life, () => "/backup-status");
  /** @type {Resource<Api.BackupTarget[]>} */
  const targets = resource(life, () => (isScoped ? "" : "/backup-targets"));
  /** @type {Resource<Api.BackupSchedule[]>} */
  const schedules = resource(life, () => (isScoped ? "" : "/backup-schedules?times=true"));
  return {
    isScoped,
    statuses,
    targets,
    schedules,
    isFiltered,
    filter: (/** @type {boolean} */ isOn) => setQuery({ only: isOn ? "trouble" : "" }),
    alerts: () => alerts(statuses.value ?? [], targets.value ?? []),
    addTarget: () => addTarget(targets.value),
    addSchedule: () => addSchedule(targets.value),
    targetList: targetTable(() => targets.value),
    scheduleList: scheduleTable(
      () => schedules.value,
      () => targets.value,
    ),
    results: longTable({
      caption: "Last results",
      empty: "There is nothing to list.",
      rows: () => (isFiltered() ? statuses.value?.filter(hasTrouble) : statuses.value),
      key: ({ vm, newest }) => `${vm} ${newest?.former ? newest.id : ""}`,
      columns: [
        { title: "Of", cell: subjectLink },
        { title: "Result", class: "lead", cell: lastResult },
        {
          title: "Last backup",
          class: "nowrap",
          cell: ({ newest }) => (newest ? `${age(newest.created_at, store.now)} ago` : ""),
        },
        { title: "Schedule", class: "names mid", cell: ({ every }) => (every ? `Every ${every}` : "No schedule") },
        { title: "Next, your time", class: "nowrap", isLabelled: true, cell: (status) => nextRun(status, store.now) },
        {
          title: "Last proven restore",
          cell: (status) => (status.verified_at ? proofText(status, store.now) : status.newest ? "Never verified" : ""),
        },
        {
          title: "Details",
          cell: (status) => `${troubleText(status)} ${status.lost ? sentence(status.lost) : ""}`.trim(),
        },
      ],
      actions: (status) => resultActions(status, targets.value),
    }),
  };
});
