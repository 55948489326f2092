// The actions for the selected VMs. Each VM becomes one job in the queue, with a result of its own.
import { unlessLosing } from "../../actions/losses.js";
import { changeVm, confirmed, forEach, moveVms, power, whyNoPower } from "../../actions/vms.js";
import { read, send } from "../../api/client.js";
import { count } from "../../logic/format.js";
import { LABELS_HINT, labelPatch, labelsText, relabelling } from "../../logic/labels.js";
import { whyNoChange, whyNotAllowed } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";

/** @param {readonly Vm[]} vms @param {string} label @returns {Action} */
function powerAction(vms, label) {
  /** @param {Vm} vm @param {string} query */
  async function run(vm, query) {
    if (label === "Reboot" && vm.desired === "stopped") return "It is off, and stays off.";
    await power(vm, label, query);
    return vm.status.silent ? `Accepted; it takes effect when ${vm.node} is back.` : "Accepted.";
  }
  return { ...confirmed(vms, label, (query) => forEach(vms, label, (vm) => run(vm, query))), reason: whyNoPower(vms) };
}

/** @param {readonly Vm[]} vms */
function askForLabels(vms) {
  ask({
    title: `Label ${count(vms.length, "VM")}`,
    fields: [
      { name: "add", kind: "lines", label: "Labels to set", hint: LABELS_HINT },
      {
        name: "remove",
        kind: "lines",
        label: "Labels to remove",
        hint: "Their keys, or KEY=VALUE to remove only that value.",
      },
    ],
    submit: "Change labels",
    run({ add, remove }) {
      const after = relabelling(add, remove);
      /** @param {Vm} vm */
      const patchOf = (vm) => ({ labels: labelPatch(vm.labels, after(vm.labels)) });
      return unlessLosing(vms, patchOf, (confirmation) =>
        forEach(vms, "Label", async ({ id }) => {
          /** @type {Vm} */
          const vm = await read(`/vms/${id}`);
          const labels = labelPatch(vm.labels, after(vm.labels));
          if (Object.keys(labels).length) await changeVm(vm, { labels, ...confirmation(vm) });
          const all = labelsText(after(vm.labels), ", ");
          return `Labels ${Object.keys(labels).length ? "changed" : "unchanged"}. It has ${all.length > 200 ? count(Object.keys(after(vm.labels)).length, "label") : all || "none"}.`;
        }),
      );
    },
  });
}

/** @param {Vm} vm */
async function snapshot(vm) {
  return `Took ${(await send("POST", `/vms/${vm.id}/snapshots`)).name}.`;
}

/** @param {readonly Vm[]} vms @param {string} label @returns {Action} */
function protection(vms, label) {
  const run = (/** @type {Vm} */ vm) => changeVm(vm, { protected: label === "Protect" }).then(() => "Done.");
  return { label, reason: whyNoChange("vm"), run: () => forEach(vms, label, run) };
}

/** Narrow screens have `further` only in the menu `more`. @param {readonly Vm[]} vms @param {() => void} selectNone @param {() => void} selectAll */
export function bulkActions(vms, selectNone, selectAll) {
  const remove = async () => (await import("../../actions/delete-vms.js")).askToDelete(vms, selectNone);
  const backUp = async () => (await import("../../actions/backups/create.js")).askToBackUp(vms);
  /** @type {Action[]} */
  const further = [
    { label: "Snapshot", reason: whyNotAllowed("vm"), run: () => forEach(vms, "Snapshot", snapshot) },
    { label: "Label…", reason: whyNoChange("vm"), run: () => askForLabels(vms) },
    moveVms(vms, whyNoChange("vm")),
    { label: "Replicas…", run: async () => (await import("../../actions/replicas.js")).showReplicaMenu(vms) },
    { label: "Delete…", risk: true, reason: whyNoChange("vm"), run: remove },
  ];
  return {
    main: ["Start", "Stop", "Reboot"].map((label) => powerAction(vms, label)),
    further,
    more: {
      label: "More…",
      run: () =>
        ask({
          title: count(vms.length, "selected VM"),
          menu: () => [
            { label: "Select all listed VMs", run: selectAll },
            ...["Pause", "Resume"].map((label) => powerAction(vms, label)),
            ...["Protect", "Unprotect"].map((label) => protection(vms, label)),
            { label: "Back up…", reason: whyNoChange("backups"), run: backUp },
            ...further,
          ],
        }),
    },
  };
}

/** What will be different for some of the selected VMs. @param {readonly Vm[]} vms */
export function bulkNote(vms) {
  const silent = vms.filter((vm) => vm.status.silent);
  const who = silent.length === 1 ? `${silent[0].name} is on a silent node` : `${silent.length} are on silent nodes`;
  return whyNoChange("vm") || (silent.length ? `${who}. Changes take effect there when the node is back.` : "");
}
