// The hardware of a VM: disks, the CD drive, network cards, and the machine.
import { exportDisk } from "../../actions/export-disk.js";
import { unlessLosing } from "../../actions/losses.js";
import { changeVm } from "../../actions/vms.js";
import { read, send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { cardsOf, hasClusterCard, withCards } from "../../logic/cards.js";
import { size, sizeInput, sizeValue } from "../../logic/format.js";
import { hasScope } from "../../logic/rights.js";
import { settingFact } from "../../logic/settings.js";
import { sizeIn, vlansOn } from "../../logic/splits.js";
import { isIso, NO_ISO } from "../../logic/templates.js";
import { resource } from "../../store/resource.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { ask, optionsOf } from "../../ui/dialog.js";
import { factList } from "../../ui/lists.js";
import { table } from "../../ui/table.js";
import { view } from "../../ui/view.js";
import { editSettings, resize } from "./edit.js";
import html from "./hardware.html";
import { bootFromCd } from "./menu.js";

const BRIDGE_MANUAL = "/usr/share/doc/waifud/network.md#making-a-bridge";

/** The root disk has an empty name. @typedef {{name: string, size?: number, pool: string}} Disk */

/** @param {Vm} vm */
const ownerOf = (vm) => store.nodes.find(({ name }) => name === vm.node);
/** @param {Vm} vm */
const poolsOf = (vm) => ownerOf(vm)?.pools.map(({ name }) => name) ?? [];

/** The name of the disk in a file of a node. @param {string} file */
const diskNameOf = (file) => /\.data\d+-([^.]+)/.exec(file)?.[1] ?? "";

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
        split: sizeIn("G"),
        required: true,
        hint: "+5 adds to it. Disks cannot shrink again.",
      },
    ],
    submit: "Grow",
    run(values) {
      const wanted = sizeValue(values.size, disk.size);
      return changeVm(vm, name ? { disks: { [name]: wanted } } : { disk: wanted });
    },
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
      text: `All data on this disk of ${size(disk.size)} is deleted. For a limited time, an admin can attach it again from “Unused disks”.`,
      confirm: name,
      submit: `Delete ${name}`,
      cancel: "Keep it",
      risk: true,
      run: () => changeVm(vm, { disks: { [name]: null } }),
    },
    vm.protected ? "The VM is protected." : "",
  );
  const detach = asking("Detach…", {
    title: `Detach ${title}`,
    text: "The guest loses the disk, so unmount it first. Its data is kept, and an admin can attach it again.",
    submit: `Detach ${name}`,
    run: async () => putVm(await send("POST", `/vms/${vm.id}/disks/${name}/detach`)),
  });
  // A data disk can be named root too. Backups call its file disk-root.
  const file = name === "root" ? "disk-root" : name || "root";
  const save = exportDisk(`${vm.name}-${file}`, `/vms/${vm.id}`, "operator", vm.node, name);
  return name ? [grow, move, save, detach, remove] : [grow, move, save];
}

/** @param {Vm} vm @returns {Action} */
function attachDisk(vm) {
  async function run() {
    /** @type {Api.HostDisks} */
    const { disks } = await read("/disks");
    const unused = disks.filter(({ node, standing }) => node === vm.node && standing === "unclaimed");
    if (!unused.length) throw new Error(`${vm.node} has no unused disk`);
    const options = unused.map((disk) => ({
      value: disk.file,
      label: `${diskNameOf(disk.file) || "root"} of ${disk.vm ?? "a deleted VM"}, ${size(disk.size)} used (${disk.file})`,
    }));
    ask({
      title: "Attach an unused disk",
      fields: [
        { name: "file", kind: "select", label: "Disk", options },
        {
          name: "disk",
          label: "Name",
          required: true,
          hint: "With virtio, the guest finds it at /dev/disk/by-id/virtio-NAME.",
        },
      ],
      submit: "Attach",
      async run({ file, disk }) {
        const target = query({ vm: vm.id, disk });
        const name = encodeURIComponent(file);
        putVm(await send("POST", `/disks/${vm.node}/${name}/attach${target}`, undefined, { vmId: vm.id }));
      },
    });
  }
  return { label: "Attach a disk…", reason: whyNoChange("admin"), run };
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
      {
        name: "name",
        label: "Name",
        required: true,
        hint: "With virtio, the guest finds it at /dev/disk/by-id/virtio-NAME.",
      },
      { name: "size", label: "Size", value: "10G", split: sizeIn("G"), required: true },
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
  const isos = store.templates.filter(isIso).map(({ name }) => name);
  return asking(
    "Insert a CD…",
    {
      title: "Insert a CD",
      fields: [{ name: "cd", kind: "select", label: "Image", options: optionsOf(isos) }],
      submit: "Insert",
      run: ({ cd }) => changeVm(vm, { cd }),
    },
    isos.length ? "" : NO_ISO,
  );
}

/** @param {Vm} vm */
function addCard(vm) {
  const bridges = ownerOf(vm)?.bridges ?? [];
  const hint = "Optional. The guest sees the tags of tagged VLANs.";
  return asking(
    "Add a card…",
    {
      title: "Add a card",
      fields: [
        { name: "bridge", kind: "select", label: "Bridge", options: optionsOf(bridges) },
        { name: "vlans", label: "VLANs", hint, split: vlansOn(["the bridge"]) },
      ],
      submit: "Add the card",
      run({ bridge, vlans }) {
        const patch = withCards(vm, [...cardsOf(vm), { bridge, vlans }]);
        return unlessLosing(
          [vm],
          () => patch,
          (confirmation) => changeVm(vm, { ...patch, ...confirmation(vm) }),
        );
      },
    },
    bridges.length ? "" : `${vm.node} offers no bridge. To make one, see ${BRIDGE_MANUAL} on that node.`,
  );
}

/** @param {Vm} vm @param {number} index of the bridge */
function removeCard(vm, index) {
  const others = cardsOf(vm).filter((_, position) => position !== index);
  return asking("Remove…", {
    title: `Remove the card on ${vm.bridges[index]}`,
    text: "The guest loses its connections through this card.",
    submit: "Remove the card",
    risk: true,
    run: () => changeVm(vm, withCards(vm, others)),
  });
}

/** @param {Vm} vm @returns {Action[]} */
function clusterCardActions(vm) {
  if (!store.settings.some(({ name }) => name === "cluster_card")) return [];
  const has = hasClusterCard(vm);
  const verb = has ? "Remove" : "Add";
  const text = has
    ? "From its next start, no forward reaches the VM, and its name does not resolve. Its address stays reserved."
    : "The VM gets the card, with its reserved address, at its next start.";
  const run = () => changeVm(vm, { cluster_card: !has });
  return [
    asking(`${verb}…`, { title: `${verb} the cluster's card`, text, submit: `${verb} the card`, risk: has, run }),
  ];
}

/** @param {Vm} vm */
const upgrade = (vm) =>
  asking("Upgrade…", {
    title: "Upgrade the hardware",
    text: `From its next start, ${vm.name} has the CPU, the machine type, the queues, the generation ID and the growth of memory that a new VM would get. This replaces its CPU model ${vm.cpu_model}.`,
    submit: "Upgrade",
    run: () => changeVm(vm, { upgrade_hardware: true }),
  });

/** @param {() => Vm} vm */
export function hardwareTab(vm) {
  return view(html, (life) => {
    /** @type {import("../../store/resource.js").Resource<{disks: {name?: string, pool: string}[], problem?: string}>} */
    const actual = resource(life, () => `/vms/${vm().id}/disks`, { seconds: 5 });
    /** @type {import("../../store/resource.js").Resource<Api.HostDisks>} */
    const files = resource(life, () => (hasScope(store.session) ? "" : "/disks"), {
      seconds: 120,
      followsChanges: false,
    });
    /** @param {Disk} disk */
    const used = ({ name }) =>
      files.value?.disks.find(
        (file) =>
          file.vm_id === vm().id &&
          file.node === vm().node &&
          file.standing === "used" &&
          file.file.endsWith(".qcow2") &&
          diskNameOf(file.file) === name,
      )?.size;
    /** @param {Disk} disk */
    function poolText({ name, pool }) {
      const now = actual.value?.disks.find((disk) => (disk.name ?? "") === name)?.pool ?? pool;
      return now === pool ? pool : `moving from ${now} to ${pool}`;
    }
    const clusterAddress = () => (hasClusterCard(vm()) ? vm().ip : `no card; ${vm().ip} is reserved`);
    return {
      diskProblem: () => (actual.value?.problem ? { detail: actual.value.problem } : actual.problem),
      addDisk: () => addDisk(vm()),
      attachDisk: () => attachDisk(vm()),
      bootFromCd: () => bootFromCd(vm()),
      editSettings: () => editSettings(vm()),
      addCard: () => addCard(vm()),
      changeCd: () => changeCd(vm()),
      upgrade: () => upgrade(vm()),
      resize: () => resize(vm()),
      cd: () => vm().cd?.name ?? "The drive is empty.",
      disks: table({
        caption: "Disks",
        rows: () => disksOf(vm()),
        key: (disk) => disk.name,
        columns: [
          { title: "Name", cell: ({ name }) => (name === "root" ? "root (data disk)" : name || "root") },
          { title: "Pool", class: "pool", isLabelled: true, cell: poolText },
          { title: "Size", class: "num", cell: (disk) => size(disk.size) },
          { title: "Used", class: "num", isLabelled: true, cell: (disk) => size(used(disk)) },
        ],
        actions: (disk) => diskActions(vm(), disk),
      }),
      cards: table({
        caption: "Network cards",
        rows: () => [-1, ...vm().bridges.keys()],
        key: (index) => index,
        columns: [
          { title: "Network", cell: (index) => vm().bridges[index] ?? "Cluster" },
          { title: "VLANs", isLabelled: true, cell: (index) => cardsOf(vm())[index]?.vlans },
          { title: "Address", cell: (index) => (index < 0 ? clusterAddress() : "set by that network") },
          { title: "MAC address", cell: (index) => (index < 0 ? vm().mac : vm().bridge_macs?.[index]) },
        ],
        actions: (index) => (index < 0 ? clusterCardActions(vm()) : [removeCard(vm(), index)]),
      }),
      machine: factList(() => [
        ["CPUs", vm().cpus],
        ["Memory", size(vm().memory)],
        ["Memory can grow to", size(vm().memory_max ?? vm().memory)],
        ["Warning", vm().status.boot_warning ?? ""],
        ["CD with drivers", vm().drivers_cd?.name ?? ""],
        ...store.settings.filter(({ waits }) => waits).map((setting) => settingFact(setting, vm())),
      ]),
    };
  });
}
