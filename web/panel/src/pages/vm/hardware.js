// The hardware of a VM: disks, the CD drive, network cards, and the machine.
import { changeVm } from "../../actions/vms.js";
import { size, sizeInput } from "../../logic/format.js";
import { resource } from "../../store/resource.js";
import { store, whyNoChange } from "../../store/store.js";
import { ask, optionsOf } from "../../ui/dialog.js";
import { factList } from "../../ui/lists.js";
import { table } from "../../ui/table.js";
import { view } from "../../ui/view.js";
import { resize } from "./edit.js";
import html from "./hardware.html";

/** The root disk has an empty name. @typedef {{name: string, size?: number, pool: string}} Disk */

/** @param {Vm} vm */
const ownerOf = (vm) => store.nodes.find(({ name }) => name === vm.node);
/** @param {Vm} vm */
const poolsOf = (vm) => ownerOf(vm)?.pools.map(({ name }) => name) ?? [];

/** An action that opens a dialog. @param {string} label @param {Dialog} dialog @param {string} [obstacle] @returns {Action} */
const asking = (label, dialog, obstacle = "") => ({
  label,
  name: dialog.title,
  reason: whyNoChange("vm") || obstacle,
  run: () => ask(dialog),
});

/** @param {Vm} vm @returns {Disk[]} */
function disksOf(vm) {
  const pool = vm.pool ?? "default";
  return [
    { name: "", size: vm.disk, pool },
    ...Object.entries(vm.disks).map(([name, bytes]) => ({ name, size: bytes, pool: vm.disk_pools?.[name] ?? pool })),
  ];
}

/** @param {Vm} vm @param {Disk} disk */
function diskActions(vm, disk) {
  const { name } = disk;
  const title = name ? `the disk ${name}` : "the root disk";
  const otherPools = poolsOf(vm).filter((pool) => pool !== disk.pool);
  const grow = asking("Grow…", {
    title: `Grow ${title}`,
    fields: [
      {
        name: "size",
        label: "New size",
        value: sizeInput(disk.size),
        required: true,
        hint: "Disks cannot shrink again.",
      },
    ],
    submit: "Grow",
    run: (values) => changeVm(vm, name ? { disks: { [name]: values.size } } : { disk: values.size }),
  });
  const move = asking(
    "Move…",
    {
      title: `Move ${title}`,
      fields: [{ name: "pool", kind: "select", label: "New pool", options: optionsOf(otherPools) }],
      submit: "Move",
      run: ({ pool }) => changeVm(vm, name ? { disk_pools: { [name]: pool } } : { pool }),
    },
    otherPools.length ? "" : `${vm.node} has no other pool.`,
  );
  const remove = asking(
    "Delete…",
    {
      title: `Delete ${title}`,
      text: `All data on this disk of ${size(disk.size)} is deleted.`,
      confirm: name,
      submit: `Delete ${name}`,
      cancel: "Keep it",
      risk: true,
      run: () => changeVm(vm, { disks: { [name]: null } }),
    },
    vm.protected ? "The VM is protected." : "",
  );
  return name ? [grow, move, remove] : [grow, move];
}

/** @param {Vm} vm */
function addDisk(vm) {
  const pools = poolsOf(vm);
  /** @type {Field[]} */
  const poolField =
    pools.length > 1
      ? [{ name: "pool", kind: "select", label: "Pool", options: optionsOf(pools), value: vm.pool ?? "default" }]
      : [];
  return asking("Add a disk…", {
    title: "Add a disk",
    fields: [
      { name: "name", label: "Name", required: true, hint: "The guest finds it at /dev/disk/by-id/virtio-NAME." },
      { name: "size", label: "Size", value: "10G", required: true },
      ...poolField,
    ],
    submit: "Add the disk",
    run({ name, size: bytes, pool }) {
      // The same request would grow an existing disk.
      if (Object.hasOwn(vm.disks, name)) throw new Error(`the VM already has a disk ${name}`);
      return changeVm(vm, { disks: { [name]: bytes }, disk_pools: pool ? { [name]: pool } : undefined });
    },
  });
}

/** @param {Vm} vm @returns {Action} */
function changeCd(vm) {
  if (vm.cd) return { label: "Eject", reason: whyNoChange("vm"), run: () => changeVm(vm, { cd: null }) };
  const isos = store.templates.filter(({ versions }) => versions[0]?.format === "iso").map(({ name }) => name);
  return asking(
    "Insert a CD…",
    {
      title: "Insert a CD",
      fields: [{ name: "cd", kind: "select", label: "Image", options: optionsOf(isos) }],
      submit: "Insert",
      run: ({ cd }) => changeVm(vm, { cd }),
    },
    isos.length ? "" : "No template is an ISO image. Upload one on the page Templates.",
  );
}

/** @param {Vm} vm */
function addCard(vm) {
  const bridges = (ownerOf(vm)?.bridges ?? []).filter((bridge) => !vm.bridges.includes(bridge));
  return asking(
    "Add a card…",
    {
      title: "Add a card",
      fields: [{ name: "bridge", kind: "select", label: "Bridge", options: optionsOf(bridges) }],
      submit: "Add the card",
      run: ({ bridge }) => changeVm(vm, { bridges: [...vm.bridges, bridge] }),
    },
    bridges.length ? "" : `${vm.node} offers no further bridge.`,
  );
}

/** @param {Vm} vm @param {number} index of the bridge */
function removeCard(vm, index) {
  const others = (/** @type {string[]} */ all) => all.filter((_, position) => position !== index);
  return asking("Remove…", {
    title: `Remove the card on ${vm.bridges[index]}`,
    text: "The guest loses its connections through this card.",
    submit: "Remove the card",
    risk: true,
    // The MAC addresses are listed in the order of the bridges.
    run: () =>
      changeVm(vm, { bridges: others(vm.bridges), macs: vm.macs ? others(vm.macs.split(",")).join(",") : undefined }),
  });
}

/** @param {() => Vm} vm */
export function hardwareTab(vm) {
  return view(html, (life) => {
    /** @type {import("../../store/resource.js").Resource<{disks: {name?: string, pool: string}[], problem?: string}>} */
    const actual = resource(life, () => `/vms/${vm().id}/disks`, { seconds: 5 });
    /** @param {Disk} disk */
    function poolText({ name, pool }) {
      const now = actual.value?.disks.find((disk) => (disk.name ?? "") === name)?.pool ?? pool;
      return now === pool ? pool : `moving from ${now} to ${pool}`;
    }
    return {
      diskProblem: () => (actual.value?.problem ? { detail: actual.value.problem } : actual.problem),
      addDisk: () => addDisk(vm()),
      addCard: () => addCard(vm()),
      changeCd: () => changeCd(vm()),
      resize: () => resize(vm()),
      cd: () => vm().cd?.name ?? "The drive is empty.",
      disks: table({
        caption: "Disks",
        rows: () => disksOf(vm()),
        key: (disk) => disk.name,
        columns: [
          { title: "Name", cell: (disk) => disk.name || "root" },
          { title: "Pool", isLabelled: true, cell: poolText },
          { title: "Size", class: "num", cell: (disk) => size(disk.size) },
        ],
        actions: (disk) => diskActions(vm(), disk),
      }),
      cards: table({
        caption: "Network cards",
        rows: () => [-1, ...vm().bridges.keys()],
        key: (index) => index,
        columns: [
          { title: "Network", cell: (index) => vm().bridges[index] ?? "Cluster" },
          { title: "Address", cell: (index) => (index < 0 ? vm().ip : "set by that network") },
          { title: "MAC address", cell: (index) => (index < 0 ? vm().mac : vm().macs?.split(",")[index] || "auto") },
        ],
        actions: (index) => (index < 0 ? [] : [removeCard(vm(), index)]),
      }),
      machine: factList(() => [
        ["CPUs", vm().cpus],
        ["Memory", size(vm().memory)],
        ["Memory can grow to", size(vm().memory_max ?? vm().memory)],
        ["CPU model", vm().cpu_model],
        ["Machine type", vm().machine ?? "newest"],
        ["Firmware", vm().firmware?.toUpperCase()],
      ]),
    };
  });
}
