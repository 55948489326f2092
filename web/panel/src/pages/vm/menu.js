// The menu of the rarer actions of a VM.
import { askToDelete } from "../../actions/delete-vms.js";
import { replicaActions } from "../../actions/replicas.js";
import { moveVms, power, whyNoPower, whyNotAtOwner } from "../../actions/vms.js";
import { send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { go } from "../../store/route.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { ask, optionsOf } from "../../ui/dialog.js";
import { editSettings, resize } from "./edit.js";
import { powerAction, whyDeleting } from "./power.js";

/** @param {Vm} vm */
function askToForceOff(vm) {
  ask({
    title: `Force ${vm.name} off?`,
    text: "This is like pulling the plug. The guest loses everything that it has not written to its disks.",
    submit: "Force off",
    risk: true,
    run: () => power(vm, "stop?grace=0"),
  });
}

/** @param {Vm} vm */
function askToRename(vm) {
  ask({
    title: `Rename ${vm.name}`,
    fields: [
      {
        name: "name",
        label: "New name",
        value: vm.name,
        required: true,
        hint: "Its name in the cluster's DNS changes too.",
      },
    ],
    submit: "Rename",
    run: async ({ name }) => putVm(await send("POST", `/vms/${vm.id}/rename`, { name })),
  });
}

/** @param {Vm} vm @param {string} [snapshot] */
export function askToCopy(vm, snapshot) {
  ask({
    title: snapshot ? `Copy the snapshot ${snapshot}` : `Copy ${vm.name}`,
    text: `The new VM gets copies of all disks and settings, and runs on ${vm.node}.`,
    fields: [
      { name: "to", label: "Name of the new VM", value: `${vm.name}-copy`, required: true },
      { name: "stopped", kind: "check", label: "Leave it stopped" },
    ],
    submit: "Copy",
    async run({ to, stopped }) {
      putVm(await send("POST", `/vms/${vm.id}/copy${query({ to, snapshot, stopped: stopped && "true" })}`));
      go(`/vms/${to}`);
    },
  });
}

/** @param {Vm} vm */
function askToRecreate(vm) {
  const names = store.templates.filter(({ versions }) => versions[0]?.format !== "iso").map(({ name }) => name);
  ask({
    title: `Recreate ${vm.name}?`,
    text: "Its root disk is replaced by a new one from the template. Its name, address and data disks stay.",
    fields: [
      { name: "template", kind: "select", label: "Template", options: optionsOf(names), value: vm.template.name },
    ],
    confirm: vm.name,
    submit: `Recreate ${vm.name}`,
    cancel: "Keep it",
    risk: true,
    run: async ({ template }) => putVm(await send("POST", `/vms/${vm.id}/reinit${query({ template })}`)),
  });
}

/** @param {Vm} vm @returns {Action[]} */
function entries(vm) {
  const whyNot = whyNoChange("vm") || whyDeleting(vm);
  const whyKept = whyNot || (vm.protected ? "It is protected. Remove the protection in its settings first." : "");
  const whyOff = vm.status.state === "stopped" ? "It is not running." : "";
  return [
    resize(vm),
    editSettings(vm),
    ...(vm.desired === "running" ? [powerAction(vm, "Pause", whyOff)] : []),
    { label: "Force off…", reason: whyNoPower([vm]) || whyOff, run: () => askToForceOff(vm) },
    { label: "Rename…", reason: whyNot, run: () => askToRename(vm) },
    { label: "Copy…", reason: whyNot || whyNotAtOwner(vm), run: () => askToCopy(vm) },
    moveVms([vm], whyNot || whyNotAtOwner(vm)),
    ...replicaActions([vm], whyNot),
    { label: "Recreate…", risk: true, reason: whyKept, run: () => askToRecreate(vm) },
    { label: "Delete…", risk: true, reason: whyKept, run: () => askToDelete([vm], () => go("/vms")) },
  ];
}

/** The entries follow the VM's state while the menu is open. @param {() => Vm} vm */
export function showMenu(vm) {
  ask({ title: vm().name, menu: () => entries(vm()) });
}
