// Deleted VMs whose disks are still kept, and which can therefore be undeleted.
import { problemOf, send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { age } from "../../logic/format.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";
import { table } from "../../ui/table.js";
import { diskSection } from "./disk-section.js";

/** @param {Api.HostDisk} disk */
async function undelete({ vm, vm_id }) {
  /** @param {Record<string, string>} values */
  const run = async ({ as }) => putVm(await send("POST", `/vms/${vm_id}/undelete${query({ as })}`));
  try {
    await run({});
  } catch (error) {
    if (problemOf(error).code !== "name_taken") throw error;
    ask({
      title: `Undelete ${vm} under another name`,
      text: `Another VM is now called ${vm}.`,
      fields: [{ name: "as", label: "New name", value: `${vm}-restored`, required: true }],
      submit: "Undelete",
      run,
    });
  }
}

export const deletedVms = diskSection("Recently deleted", "deleted", (disks) =>
  table({
    caption: "Recently deleted VMs",
    empty: "No deleted VM can be undeleted.",
    rows() {
      const kept = disks()?.filter((disk) => disk.vm);
      kept?.sort((a, b) => Date.parse(b.deleted_at ?? "") - Date.parse(a.deleted_at ?? ""));
      return kept && [...new Map(kept.map((disk) => [disk.vm_id, disk])).values()];
    },
    key: (disk) => disk.vm_id,
    columns: [
      { title: "Name", cell: (disk) => disk.vm },
      { title: "Node", cell: (disk) => disk.node },
      { title: "Deleted", cell: (disk) => `${age(disk.deleted_at, store.now)} ago` },
    ],
    actions: (disk) => [
      { label: "Undelete", name: `Undelete ${disk.vm}`, reason: whyNoChange("backups"), run: () => undelete(disk) },
    ],
  }),
);
