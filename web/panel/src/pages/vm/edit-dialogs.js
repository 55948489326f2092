// The dialogs that resize a VM and edit its settings. They send only the fields that the user has changed.

import { isOnCeph } from "../../actions/failover.js";
import { changeVm, power } from "../../actions/vms.js";
import { read } from "../../api/client.js";
import { sizeInput } from "../../logic/format.js";
import { labelPatch, labelsText, parseLabels } from "../../logic/labels.js";
import { enqueue } from "../../store/queue.js";
import { ask, optionsOf } from "../../ui/dialog.js";
import { RESTART_POLICIES } from "./edit.js";

/** How often the owner is asked whether it has applied a change, a second apart. */
const POLLS_MAX = 120;

/** @type {Field} */
const WHEN = {
  name: "when",
  kind: "select",
  label: "If the running guest cannot apply it",
  options: [
    { value: "later", label: "Apply it at the next start" },
    { value: "now", label: "Apply it now, with a reboot" },
  ],
};

/** @type {Field} */
const FAILOVER = {
  name: "failover",
  kind: "select",
  label: "Failover",
  options: [
    { value: "manual", label: "Manual" },
    { value: "automatic", label: "Automatic" },
  ],
  hint: "If automatic, another node starts the VM when its node is lost. That needs three nodes that vote.",
};

/** Only the owner knows whether the guest could apply a change. @param {Vm} changed */
async function rebootIfNeeded(changed) {
  for (let poll = 0; poll < POLLS_MAX; poll++) {
    /** @type {Vm} */
    const vm = await read(`/vms/${changed.id}`);
    if (!vm.status.pending) {
      if (!vm.status.waits?.length) return "Applied without a reboot.";
      await power(vm, "reboot");
      return "It is being rebooted to apply the change.";
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
  throw new Error(`${changed.node} has not applied the change yet, so the VM was not rebooted`);
}

/**
 * @param {Vm} vm
 * @param {{title: string, submit: string, fields: Field[]}} dialog
 * @param {Record<string, (text: string) => unknown>} parsers for the fields whose values in the API are not texts
 */
function askToEdit(vm, { fields, ...dialog }, parsers) {
  /** @param {Record<string, string>} values */
  async function run(values) {
    const edited = fields.filter(({ name, value = "" }) => values[name] !== value.trim());
    if (!edited.length) return;
    const patch = Object.fromEntries(
      edited.map(({ name }) => [name, parsers[name] ? parsers[name](values[name]) : values[name]]),
    );
    const changed = await changeVm(vm, patch);
    if (values.when === "now") enqueue(`Apply changes to ${vm.name}`, () => rebootIfNeeded(changed));
  }
  const all = vm.desired === "running" ? [...fields, WHEN] : fields;
  ask({ ...dialog, fields: all, run });
}

/** @param {Vm} vm */
export function askToResize(vm) {
  const limit = vm.memory_max ? ` It can grow to ${sizeInput(vm.memory_max)} while the guest runs.` : "";
  /** @type {Field[]} */
  const fields = [
    { name: "cpus", kind: "number", label: "CPUs", value: String(vm.cpus ?? ""), required: true },
    {
      name: "memory",
      label: "Memory",
      value: sizeInput(vm.memory),
      required: true,
      hint: `For example 512M or 4G.${limit}`,
    },
    {
      name: "disk",
      label: "Root disk",
      value: sizeInput(vm.disk),
      required: true,
      hint: "Disks can grow, but not shrink.",
    },
  ];
  askToEdit(vm, { title: `Resize ${vm.name}`, submit: "Resize", fields }, { cpus: Number });
}

/** @param {Vm} vm */
export function askForSettings(vm) {
  /** @type {Field[]} */
  const fields = [
    { name: "description", kind: "lines", label: "Description", value: vm.description },
    {
      name: "labels",
      kind: "lines",
      label: "Labels",
      value: labelsText(vm.labels),
      hint: "One KEY=VALUE on each line.",
    },
    {
      name: "node_labels",
      label: "Its node must have",
      value: vm.node_labels,
      hint: "For example disk=nvme,room=a. A change does not move the VM.",
    },
    {
      name: "spread",
      label: "Spread by",
      value: vm.spread,
      hint: "The key of a label. VMs with the same value go to different nodes.",
    },
    {
      name: "restart",
      kind: "select",
      label: "Restart it",
      options: RESTART_POLICIES,
      value: vm.restart ?? "on_failure",
    },
    ...(vm.failover || isOnCeph(vm) ? [{ ...FAILOVER, value: vm.failover ?? "manual" }] : []),
    {
      name: "firmware",
      kind: "select",
      label: "Firmware",
      options: optionsOf(["bios", "uefi"]),
      value: vm.firmware ?? "bios",
    },
    {
      name: "autostart",
      kind: "check",
      label: "Start it when its node starts",
      value: vm.autostart === false ? "" : "yes",
    },
    { name: "protected", kind: "check", label: "Protect it from deletion", value: vm.protected ? "yes" : "" },
  ];
  const parsers = {
    labels: (/** @type {string} */ text) => labelPatch(vm.labels, parseLabels(text)),
    autostart: Boolean,
    protected: Boolean,
  };
  askToEdit(vm, { title: `Settings of ${vm.name}`, submit: "Save", fields }, parsers);
}
