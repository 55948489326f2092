// Deleted VMs whose disks are still kept, and which can therefore be restored.
import Alpine from "@alpinejs/csp";
import { send } from "../../api/client.js";
import { age } from "../../logic/format.js";
import { missingRight } from "../../logic/rights.js";
import { resource } from "../../store/resource.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { table } from "../../ui/table.js";
import { view } from "../../ui/view.js";

const HTML = `<details class="part" @toggle="section.isOpen = $el.open">
  <summary class="soft">Recently deleted</summary>
  <p class="none-yet" :hidden="!whyHidden()" x-text="whyHidden()"></p>
  <div class="mild below" x-problem="disks.problem"></div>
  <div x-view="list"></div>
  <p class="none-yet" :hidden="!silent()" x-text="'Silent nodes are missing: ' + silent()"></p>
</details>`;

export const deletedVms = view(HTML, (life) => {
  const section = Alpine.reactive({ isOpen: false });
  const whyHidden = () =>
    Object.keys(store.session?.scope ?? {}).length ? missingRight(store.session, "operator") : "";
  // Every node must answer this request, so it is only sent while the section is open.
  /** @type {import("../../store/resource.js").Resource<{disks: HostDisk[], silent?: string[]}>} */
  const disks = resource(life, () => (section.isOpen && !whyHidden() ? "/disks" : ""));
  const list = table({
    caption: "Recently deleted VMs",
    empty: "No deleted VM can be restored.",
    rows() {
      const kept = disks.value?.disks.filter((disk) => disk.standing === "deleted" && disk.vm);
      return kept && [...new Map(kept.map((disk) => [disk.vm_id, disk])).values()];
    },
    key: (disk) => disk.vm_id,
    columns: [
      { title: "Name", cell: (disk) => disk.vm },
      { title: "Node", cell: (disk) => disk.node },
      { title: "Deleted", cell: (disk) => `${age(disk.deleted_at, store.now)} ago` },
    ],
    actions: ({ vm }) => [
      {
        label: "Restore",
        name: `Restore ${vm}`,
        reason: whyNoChange("operator"),
        run: async () => putVm(await send("POST", `/vms/${vm}/undelete`)),
      },
    ],
  });
  return { section, disks, list, whyHidden, silent: () => disks.value?.silent?.join(", ") ?? "" };
});
