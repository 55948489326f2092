// The servers of pools and backup targets, whose ports are closed to VMs, and the exceptions.
import { send } from "../api/client.js";
import { shortened } from "../logic/firewall.js";
import { labelsText, parseLabels } from "../logic/labels.js";
import { resource } from "../store/resource.js";
import { whyNoChange } from "../store/store.js";
import { ask, optionsOf } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";

const HTML = `<section class="part" :hidden="!isUsed()">
  <div class="bar"><h2>Servers of the storage</h2><button class="btn end" x-action="add()"></button></div>
  <p class="soft" x-text="summary()"></p>
  <div x-view="list"></div>
</section>`;

/** @typedef {Api.StorageException & {storage: string}} Row */

/** @param {Row} row */
const clientOf = ({ labels, vm, vms }) => (labels ? labelsText(labels, ", ") : (vms[0] ?? vm ?? ""));

/** @param {Api.NetStorage[]} all */
const askToOpen = (all) =>
  ask({
    title: "Open a server for VMs",
    text: "The server cannot tell these VMs from their hosts, so they can use everything that the hosts can use there.",
    fields: [
      { name: "storage", kind: "select", label: "Server", options: optionsOf(all.map(({ storage }) => storage)) },
      { name: "labels", label: "For VMs with the labels", required: true, hint: "Such as app=media,env=prod." },
    ],
    submit: "Open it",
    run: ({ storage, labels }) => send("POST", "/net/storage", { storage, open: true, labels: parseLabels(labels) }),
  });

/** @param {Row} row */
const askToClose = (row) =>
  ask({
    title: `Close ${row.storage} for ${clientOf(row)}?`,
    text: "What these VMs have mounted from there stops answering.",
    submit: "Close it",
    cancel: "Keep it open",
    risk: true,
    run: () => send("POST", "/net/storage", { storage: row.storage, open: false, labels: row.labels, vm: row.vm }),
  });

export const storageSection = view(HTML, (life) => {
  /** @type {import("../store/resource.js").Resource<Api.NetStorage[]>} */
  const all = resource(life, () => "/net/storage");
  const addresses = () => all.value?.flatMap(({ addresses }) => addresses).join(", ");
  return {
    isUsed: () => !!all.value?.length,
    summary: () => (addresses() ? `The NFS or Ceph ports of ${addresses()} are closed to VMs.` : ""),
    add: () => ({ label: "Open a server…", reason: whyNoChange("admin"), run: () => askToOpen(all.value ?? []) }),
    list: table({
      caption: "Exceptions for the servers of the storage",
      empty: "There are no exceptions.",
      rows: () => all.value?.flatMap(({ storage, exceptions }) => exceptions.map((one) => ({ storage, ...one }))),
      key: (row) => `${row.storage} ${row.vm ?? clientOf(row)}`,
      columns: [
        { title: "Server", cell: ({ storage }) => storage },
        {
          title: "Open for",
          isLabelled: true,
          cell: (row) =>
            row.labels
              ? [`VMs with ${clientOf(row)}: `, row.vms.length ? shortened(row.vms, ", ") : "none yet"]
              : `${clientOf(row)}, which was connected when the ports were closed`,
        },
      ],
      actions: (row) => [
        {
          label: "Close…",
          name: `Close ${row.storage} for ${clientOf(row)}`,
          reason: whyNoChange("admin"),
          run: () => askToClose(row),
        },
      ],
    }),
  };
});
