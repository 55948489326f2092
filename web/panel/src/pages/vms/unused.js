// Disks that no VM uses. An admin attaches, exports or deletes them.
import { exportDisk } from "../../actions/export-disk.js";
import { send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { duration, sentence, size } from "../../logic/format.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";
import { table } from "../../ui/table.js";
import { diskSection } from "./disk-section.js";

/** @param {Api.HostDisk} disk @returns {Action[]} */
function diskActions({ node, file, vm_id, size: bytes }) {
  const name = encodeURIComponent(file);
  const reason = whyNoChange("admin");
  const vms = store.vms.filter((vm) => vm.node === node && vm.phase !== "deleting");
  /** @type {Dialog} */
  const attach = {
    title: "Attach the disk",
    text: `Only a VM on ${node} can use it.`,
    lines: [[file, size(bytes)]],
    fields: [
      {
        name: "vm",
        kind: "select",
        label: "VM",
        value: vm_id,
        options: vms.map((vm) => ({ value: vm.id, label: vm.name })),
      },
      { name: "disk", label: "Name", required: true, hint: "The guest finds it at /dev/disk/by-id/virtio-NAME." },
    ],
    submit: "Attach",
    run: async (values) =>
      putVm(await send("POST", `/disks/${node}/${name}/attach${query(values)}`, undefined, { vmId: values.vm })),
  };
  /** @type {Dialog} */
  const copy = {
    title: "Make a VM of the disk",
    text: `The new VM is stopped, on ${node}, and boots from a copy. The disk stays as it is.`,
    lines: [[file, size(bytes)]],
    fields: [{ name: "to", label: "Name", required: true }],
    submit: "Create",
    run: async (values) => putVm(await send("POST", `/disks/${node}/${name}/copy${query(values)}`)),
  };
  /** @type {Dialog} */
  const remove = {
    title: "Delete the disk?",
    text: `All its data on ${node} is erased. This cannot be undone.`,
    lines: [[file, size(bytes)]],
    confirm: "delete",
    submit: "Delete the disk",
    cancel: "Keep it",
    risk: true,
    run: () => send("DELETE", `/disks/${node}/${name}`),
  };
  const whyNoVm = vms.length ? "" : `${node} has no VM.`;
  return [
    { label: "Attach…", name: `Attach ${file}`, reason: reason || whyNoVm, run: () => ask(attach) },
    { label: "Make a VM…", name: `Make a VM of ${file}`, reason, run: () => ask(copy) },
    exportDisk(file.replace(/\.qcow2$/, ""), `/disks/${node}/${name}`, "admin", node),
    { label: "Delete…", name: `Delete ${file}`, reason, run: () => ask(remove) },
  ];
}

/** @param {Api.HostDisk} disk */
function reasonOf({ why, kept_seconds }) {
  const limit = typeof kept_seconds === "number" ? ` It is erased within ${duration(kept_seconds * 1000)}.` : "";
  return why && sentence(why) + limit;
}

export const unusedDisks = diskSection("Unused disks", "unclaimed", (rows) =>
  table({
    caption: "Unused disks",
    empty: "There are no unused disks.",
    rows,
    key: ({ node, pool, file }) => `${node} ${pool} ${file}`,
    columns: [
      { title: "File", cell: (disk) => disk.file },
      { title: "Last VM", isLabelled: true, cell: (disk) => disk.vm },
      { title: "Node", cell: (disk) => disk.node },
      { title: "Size", class: "num", cell: (disk) => size(disk.size) },
      { title: "Reason", class: "soft", cell: reasonOf },
    ],
    actions: diskActions,
  }),
);
