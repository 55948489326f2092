// The named devices of a node, and the dialogs that name them.
import { read, send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { hasDevice } from "../logic/settings.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { table } from "../ui/table.js";

/** @type {Record<string, string>} */
const KINDS = { pci: "PCI", usb: "USB", disk: "Disk", dir: "Directory" };

/** @param {string} node */
async function askForDevice(node) {
  /** @type {Api.FoundDevice[]} */
  const found = await read(`/nodes/${node}/devices`);
  const options = found.map(({ kind, id, description, name, obstacle }) => ({
    value: `${kind} ${id}`,
    label: `${KINDS[kind]} ${id}: ${description}${name ? ` (named ${name})` : obstacle ? " (not available)" : ""}`,
  }));
  ask({
    title: `Name a device of ${node}`,
    text: "VMs get it by this name, in their settings. Devices that are alike may have one name on several nodes.",
    fields: [
      { name: "name", label: "Name", required: true },
      { name: "device", kind: "select", label: "Device", options: [{ value: "", label: "A directory" }, ...options] },
      { name: "path", label: "Path of the directory" },
      { name: "replace", kind: "check", label: "Replace the device that has this name" },
    ],
    submit: "Name the device",
    run({ name, device, path, replace }) {
      const [kind, id] = device ? device.split(/ (.*)/) : ["dir", path];
      const choice = query({ kind, id, replace: replace && "true" });
      return send("POST", `/nodes/${node}/devices/${encodeURIComponent(name)}${choice}`);
    },
  });
}

/** @param {ClusterNode} node @returns {Action} */
export const addDevice = ({ name, alive }) => ({
  label: "Name a device…",
  reason: whyNoChange("admin") || (alive ? "" : `${name} does not answer.`),
  run: () => askForDevice(name),
});

/** @param {() => ClusterNode | undefined} node */
export function deviceTable(node) {
  /** @param {Api.Device} device */
  const holders = ({ name }) => store.vms.filter((vm) => vm.node === node()?.name && hasDevice(vm, name));
  return table({
    caption: "Devices",
    empty: "No device has a name, so VMs cannot get any.",
    rows: () => node()?.devices ?? [],
    key: (device) => device.name,
    columns: [
      { title: "Name", cell: (device) => device.name },
      { title: "Kind", class: "lead", cell: ({ kind }) => KINDS[kind] ?? kind },
      { title: "What", cell: (device) => ({ text: device.source, class: "clamp" }) },
      {
        title: "VMs",
        isLabelled: true,
        cell: (device) =>
          [
            ...holders(device).map(({ name }) => ({ text: name, href: `/vms/${name}` })),
            ...(device.has_hidden_vm ? ["(hidden)"] : []),
          ].map((cell, at) => [at ? ", " : "", cell]),
      },
    ],
    actions: (device) => [
      {
        label: "Forget",
        name: `Forget ${device.name}`,
        reason: whyNoChange("admin") || (holders(device).length ? "A VM has it." : ""),
        run: () => send("DELETE", `/nodes/${node()?.name}/devices/${device.name}`),
      },
    ],
  });
}
