// Dialogs that take a VM elsewhere: into a template, into a file for `apply`, or back to plain libvirt.
import { added, MAY_CLOSE, nameField, queued } from "../../actions/templates.js";
import { read, send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { sentence, sizeInput } from "../../logic/format.js";
import { ownInterval, ownValue } from "../../logic/origins.js";
import { asFile } from "../../logic/recipe.js";
import { putVm, store } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";

/** @param {Vm} vm @param {string} [snapshot] */
export function askForTemplate(vm, snapshot) {
  ask({
    title: `Make a template of ${snapshot ? `the snapshot ${snapshot}` : vm.name}`,
    text: `It gets a copy of the root disk, with all that is on it. ${MAY_CLOSE}`,
    fields: [
      nameField(vm.name),
      {
        name: "shared",
        kind: "check",
        label: "Share it with all teams",
        hint: `Otherwise, only those who can see ${vm.name} can use it.`,
      },
    ],
    submit: "Make the template",
    cancel: "Close",
    isQueued: true,
    run({ name, shared }) {
      const source = query({ vm: vm.id, snapshot, shared: shared && "true" });
      const template = encodeURIComponent(name);
      const make = () => send("POST", `/templates/${template}/from-vm${source}`, undefined, { vmId: vm.id });
      return queued(`Add ${name}`, () => make().then(added));
    },
  });
}

/** @param {Vm} vm */
export async function showFile(vm) {
  /** @type {Api.CloudInit} */
  const cloudInit = await read(`/vms/${vm.id}/cloud-init`);
  const versioned = (/** @type {Api.TemplateRef} */ { name, version }) => `${name}@${version}`;
  const settings = store.settings.filter((setting) => ownValue(setting, vm) !== setting.default);
  const all = {
    name: vm.name,
    template: vm.template.name && versioned(vm.template),
    cpus: vm.cpus,
    memory: sizeInput(vm.memory),
    memory_max: sizeInput(vm.memory_max),
    disk: sizeInput(vm.disk),
    disks: Object.fromEntries(Object.entries(vm.disks).map(([name, bytes]) => [name, sizeInput(bytes)])),
    disk_pools: vm.disk_pools,
    cd: vm.cd && versioned(vm.cd),
    bridges: vm.bridges,
    labels: vm.labels,
    ...Object.fromEntries(settings.map((setting) => [setting.name, ownValue(setting, vm)])),
    ...cloudInit,
  };
  const isEmpty = (/** @type {unknown} */ value) =>
    value == null || value === "" || (typeof value === "object" && !Object.keys(value).length);
  /** @type {Record<string, unknown>} */
  const fields = Object.fromEntries(Object.entries(all).filter(([, value]) => !isEmpty(value)));
  const every = ownInterval(vm);
  fields.replica_every = every && `${every}s`;
  const stack = vm.status.app ? " For the files of its stack too, use waifuctl export --with-user-data." : "";
  ask({
    title: `${vm.name} as a file`,
    text: `waifuctl apply creates or changes a VM from it. It describes the VM, and has none of its data.${stack}`,
    copies: [{ what: "file", text: asFile({ ...fields, start: vm.desired !== "stopped" }) }],
  });
}

/** @param {Vm} vm */
export async function askToRelease(vm) {
  /** @type {Api.Release} */
  const { domain, changes } = await send("POST", `/vms/${vm.id}/release?dry_run=true`);
  ask({
    title: `Release ${vm.name} to libvirt?`,
    text: [`It leaves the cluster, and becomes the domain ${domain} on ${vm.node}.`, ...changes.map(sentence)].join(
      " ",
    ),
    confirm: vm.name,
    submit: `Release ${vm.name}`,
    cancel: "Keep it",
    risk: true,
    run: async () => putVm((await send("POST", `/vms/${vm.id}/release`)).vm),
  });
}
