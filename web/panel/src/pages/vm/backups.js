// The backups of a VM, its last result, and the schedules that apply to it.
import { backUp } from "../../actions/backups/create.js";
import { backupActions } from "../../actions/backups/one.js";
import { askToUndoRestore } from "../../actions/backups/restore.js";
import { addSchedule, scheduleTable } from "../../actions/backups/schedules.js";
import { whyNotAtOwner } from "../../actions/vms.js";
import { query } from "../../logic/addresses.js";
import { covers, lastResult, proofText, troubleText } from "../../logic/backups.js";
import { memo } from "../../logic/memo.js";
import { hasScope } from "../../logic/rights.js";
import { resource } from "../../store/resource.js";
import { store, whyNoChange } from "../../store/store.js";
import { backupTable } from "../../ui/backup-table.js";
import { view } from "../../ui/view.js";
import html from "./backups.html";

/** @template T @typedef {import("../../store/resource.js").Resource<T>} Resource */

/** @param {Api.BackupStatus | undefined} status @returns {Cell} */
function summary(status) {
  if (!status) return "";
  const proof = status.newest ? `. Last proven restore: ${proofText(status, store.now).toLowerCase()}.` : "";
  const text = troubleText(status);
  return [lastResult(status), proof, text ? { text, class: "reason" } : ""];
}

/** @param {() => Vm} vm */
export function backupsTab(vm) {
  return view(html, (life) => {
    const isScoped = hasScope(store.session);
    /** @type {Resource<Api.Backup[]>} */
    const backups = resource(life, () => `/backups${query({ vm: vm().name })}`);
    /** @type {Resource<Api.BackupStatus[]>} */
    const statuses = resource(life, () => "/backup-status");
    /** @type {Resource<Api.BackupTarget[]>} */
    const targets = resource(life, () => (isScoped ? "" : "/backup-targets"));
    /** @type {Resource<Api.BackupSchedule[]>} */
    const schedules = resource(life, () => (isScoped ? "" : "/backup-schedules?times=true"));
    const status = memo(
      () => [statuses.value, vm().name],
      (all, name) => all?.find((entry) => entry.vm === name),
    );
    return {
      isScoped,
      backups,
      statuses,
      targets,
      schedules,
      status,
      summary: () => summary(status()),
      create: () => backUp(vm(), targets.value, whyNotAtOwner(vm())),
      // A replaced VM has the id of its successor as that of its guest.
      hasReplaced: () =>
        store.vms.some(({ id, passive, guest_id }) => passive && guest_id === vm().id && id !== guest_id),
      undo: () => ({ label: "Undo the restore…", reason: whyNoChange("backups"), run: () => askToUndoRestore(vm()) }),
      schedule: () => addSchedule(targets.value, vm()),
      list: backupTable({ rows: () => backups.value, actions: backupActions, empty: "This VM has no backups." }),
      scheduleList: scheduleTable(
        () => schedules.value?.filter((schedule) => covers(schedule, vm())),
        () => targets.value,
      ),
    };
  });
}
