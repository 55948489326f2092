// What is below the list of VMs: deleted VMs, disks, and the way to all snapshots.
import { size } from "../../logic/format.js";
import { longTable } from "../../ui/long-table.js";
import { view } from "../../ui/view.js";
import { deletedVms } from "./deleted.js";
import { diskSection } from "./disk-section.js";
import { unusedDisks } from "./unused.js";

const HTML = `<div x-view="deletedVms"></div><div x-view="unusedDisks"></div><div x-view="usedDisks"></div>
<p class="part"><a href="/snapshots">Snapshots of all VMs, and their schedules</a></p>`;

const usedDisks = diskSection("Disks in use", "used", (rows) =>
  longTable({
    caption: "Disks in use",
    empty: "No VM has a disk yet.",
    rows,
    key: ({ node, pool, file }) => `${node} ${pool} ${file}`,
    columns: [
      { title: "File", cell: (disk) => disk.file },
      { title: "VM", isLabelled: true, cell: (disk) => disk.vm },
      { title: "Node", cell: (disk) => disk.node },
      { title: "Pool", cell: (disk) => disk.pool ?? "default" },
      { title: "Used", class: "num", cell: (disk) => size(disk.size) },
    ],
  }),
);

export const sections = view(HTML, () => ({ deletedVms, unusedDisks, usedDisks }));
