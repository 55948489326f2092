// The dialogs that resize a VM, and edit its settings and its expiry. They send only the fields that the user has changed.

import { canFailOver } from "../../actions/failover.js";
import { unlessLosing } from "../../actions/losses.js";
import { changeVm, power } from "../../actions/vms.js";
import { read } from "../../api/client.js";
import { EXPIRES, expiryText } from "../../logic/expiry.js";
import { sizeInput, sizeValue } from "../../logic/format.js";
import { LABELS_HINT, labelPatch, labelsText, parseLabels } from "../../logic/labels.js";
import { ownValue } from "../../logic/origins.js";
import { settingFields, settingText, settingValue } from "../../logic/setting-fields.js";
import { sizeIn } from "../../logic/splits.js";
import { enqueue } from "../../store/queue.js";
import { hosts, store } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";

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

/** Only the owner knows whether the guest could apply a change. @param {Vm} changed */
async function rebootIfNeeded(changed) {
  for (let poll = 0; poll < POLLS_MAX; poll++) {
    /** @type {Vm} */
    const vm = await read(`/vms/${changed.id}`);
    if (!vm.status.pending) {
      if (!vm.status.waits?.length) return "Applied without a reboot.";
      await power(vm, "Reboot");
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
    await unlessLosing(
      [vm],
      () => patch,
      async (confirmation) => {
        const changed = await changeVm(vm, { ...patch, ...confirmation(vm) });
        if (values.when === "now") enqueue(`Apply changes to ${vm.name}`, () => rebootIfNeeded(changed));
      },
    );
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
      split: sizeIn("G"),
      required: true,
      hint: `+1 adds to it.${limit}`,
    },
    {
      name: "disk",
      label: "Root disk",
      value: sizeInput(vm.disk),
      split: sizeIn("G"),
      required: true,
      hint: "Disks can grow, but not shrink. +5 adds to it.",
    },
    {
      name: "memory_max",
      label: "Memory can grow to",
      value: sizeInput(vm.memory_max),
      split: sizeIn("G"),
      hint: "While the guest runs. This much is allocated. Empty means its memory.",
      isRare: true,
    },
  ];
  askToEdit(
    vm,
    { title: `Resize ${vm.name}`, submit: "Resize", fields },
    {
      cpus: Number,
      memory: (text) => sizeValue(text, vm.memory),
      disk: (text) => sizeValue(text, vm.disk),
      memory_max: (text) => sizeValue(text, vm.memory_max ?? vm.memory) || null,
    },
  );
}

/** @param {Vm} vm */
export function askForSettings(vm) {
  const fields = settingFields(store.settings, (setting) => settingText(ownValue(setting, vm)), {
    nodes: hosts().filter(({ name }) => name === vm.node),
    hosts: hosts(),
    vms: store.vms.map(({ name }) => name).filter((name) => name !== vm.name),
    bridges: vm.bridges,
    labels: Object.keys(vm.labels),
    isApp: Boolean(vm.status.app),
  });
  for (const field of fields) if (["failover", "max_loss"].includes(field.name) && canFailOver(vm)) field.group = "";
  fields.splice(1, 0, {
    name: "labels",
    kind: "lines",
    label: "Labels",
    value: labelsText(vm.labels),
    hint: LABELS_HINT,
  });
  /** @type {Record<string, (text: string) => unknown>} */
  const parsers = { labels: (text) => labelPatch(vm.labels, parseLabels(text)) };
  for (const setting of store.settings) parsers[setting.name] = (text) => settingValue(setting, text);
  askToEdit(vm, { title: `Settings of ${vm.name}`, submit: "Save", fields }, parsers);
}

/** @param {Vm} vm */
export function askForExpiry(vm) {
  const plus = vm.expires_at ? " +2h adds to the time that is left." : "";
  const hint = `The VM is deleted after this time, counted from now: 90m, 2h, 7d, or never.${plus}`;
  ask({
    title: `Expiry of ${vm.name}`,
    text: expiryText(vm, store.now),
    fields: [{ ...EXPIRES, required: true, hint }],
    submit: "Save",
    run: ({ expires }) => changeVm(vm, { expires }),
  });
}

/** Sets what waits for the next start to what the running guest has. @param {Vm} vm */
export async function takeBack(vm) {
  const isPlain = (/** @type {string} */ field) => store.settings.some(({ name }) => name === field);
  const changes = vm.status.changes ?? [];
  const possible = changes.filter(({ field }) => isPlain(field) || /^(cpus|memory|memory_max)$/.test(field));
  if (!possible.length) throw new Error("changes of disks, cards and cloud-init cannot be taken back here");
  /** @param {{field: string, now: string}} change */
  function present({ field, now }) {
    const usual = store.settings.find(({ name }) => name === field)?.default;
    if (now === "none") return usual ?? now;
    return typeof usual === "boolean" ? now === "true" : field === "cpus" ? Number(now) : now;
  }
  await changeVm(vm, Object.fromEntries(possible.map((change) => [change.field, present(change)])));
}
