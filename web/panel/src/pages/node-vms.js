// The VMs of a node, the replicas that it holds, and the progress of its evacuation.
import { count, size } from "../logic/format.js";
import { sortVms } from "../logic/order.js";
import { replicaText } from "../logic/replicas.js";
import { vmReason, vmState } from "../logic/states.js";
import { route } from "../store/route.js";
import { store } from "../store/store.js";
import { longTable } from "../ui/long-table.js";

/** @param {(vm: Vm) => string | undefined} nodeOf */
const vmsHere = (nodeOf) => store.vms.filter((vm) => nodeOf(vm) === route.parts[1]);

/** @param {Vm} vm */
const nameLink = ({ name }) => ({ text: name, href: `/vms/${name}` });

/** @returns {Piece} */
export function evacuationProgress() {
  const left = vmsHere((vm) => vm.node);
  const gone = vmsHere((vm) => vm.status.home).filter((vm) => !left.includes(vm)).length;
  const staying = store.nodes.find(({ name }) => name === route.parts[1])?.vms_staying ?? 0;
  const all = gone + left.length - staying;
  const text = `${gone} of ${count(all, "VM")} moved away${staying ? `, and ${staying} left here as asked` : ""}`;
  return { text, bar: { allocated: all ? gone / all : 1 }, class: "progress" };
}

export const vmTable = longTable({
  caption: "VMs",
  empty: "It has no VMs.",
  rows: () =>
    sortVms(
      vmsHere((vm) => vm.node),
      "name",
    ),
  key: (vm) => vm.id,
  columns: [
    { title: "Name", cell: nameLink },
    { title: "State", class: "lead", cell: vmState },
    { title: "CPUs", class: "num", isLabelled: true, cell: (vm) => vm.cpus },
    { title: "Memory", class: "num", cell: (vm) => size(vm.memory) },
    { title: "Details", cell: (vm) => (vm.status.silent ? "" : vmReason(vm)) },
  ],
});

export const replicaTable = longTable({
  caption: "Replicas",
  empty: "It holds no replicas.",
  rows: () => vmsHere((vm) => vm.status.replica?.node),
  key: (vm) => vm.id,
  columns: [
    { title: "Of", cell: nameLink },
    { title: "VM's node", isLabelled: true, cell: (vm) => vm.node },
    { title: "Replica", cell: ({ status }) => status.replica && replicaText(status.replica, store.now) },
  ],
});
