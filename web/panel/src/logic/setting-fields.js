// The plain settings of a VM as fields: the group, the hint and the control of each.
import { choiceText, labelOf, OUTSIDE } from "./settings.js";
import { CLOCK_TIME, choices, listOf, macsOn, several, sizeIn, vlansOn, zonePicker } from "./splits.js";

/**
 * What the pickers offer.
 * @typedef {object} Offer
 * @property {readonly ClusterNode[]} nodes that the VM is on, or may go to
 * @property {readonly ClusterNode[]} hosts all
 * @property {readonly string[]} vms the names of the others
 * @property {readonly string[]} bridges of its cards
 * @property {readonly string[]} labels the keys of its labels
 * @property {boolean} [isApp]
 */

/** @typedef {[hint: string, control?: (offer: Offer) => Partial<Field>]} Row */

/** @param {string[]} values @param {Record<string, string>} [labels] @returns {Partial<Field>} */
const oneOf = (values, labels) => ({ kind: "select", options: choices(values, labels) });
/** @param {string[]} values @returns {Partial<Field>} */
const suggesting = (values) => ({ options: choices(values.filter(Boolean)) });
const rate = () => ({ split: sizeIn("M", "/s") });
/** Days without a time mean never. @type {Split} */
const OPTIONAL_TIME = { ...CLOCK_TIME, join: (values) => values[0] && CLOCK_TIME.join(values) };
/** Only apps have the settings of this group. */
const FOR_APPS = "Scheduled updates";
const FAILOVER = { default: "As the safety rules say", manual: "Manual, despite any rule", automatic: "Automatic" };

/** A setting with a few values, or one that is on or off, needs no control here. @type {Record<string, Record<string, Row>>} */
export const GROUPS = {
  "": {
    description: ["", () => ({ kind: "lines" })],
    protected: ["Nobody can then delete or recreate it, or delete one of its disks. It never expires."],
    outside: [
      "Rules of the firewall can still let it reach VMs. A VM with a card on a bridge cannot be limited.",
      () => oneOf(Object.keys(OUTSIDE), OUTSIDE),
    ],
    also_reaches: [
      "These labels count only for a VM that may reach only the internet.",
      () => ({ split: several("team=web") }),
    ],
    passive: [
      "Its labels then bring it no forwards and no access to other VMs. Firewall rules still apply. A copy is passive at first.",
    ],
  },
  [FOR_APPS]: {
    update_at: [
      "It then takes newer images, as with Update. The time is in the cluster's time zone; empty means never.",
      () => ({ split: OPTIONAL_TIME }),
    ],
    update_system: ["They then take the newest version of its template too, and restart the VM."],
  },
  "Starting and failover": {
    autostart: [""],
    restart: ["When the guest stops by itself."],
    start_after: [
      "It waits up to five minutes while one of these VMs is starting.",
      ({ vms }) => ({ split: listOf(vms) }),
    ],
    boot_order: [
      "Where the guest looks for a system, from the first to the last.",
      () => ({ split: listOf(["disk", "cd", "network"], { disk: "Disk", cd: "CD", network: "Network" }) }),
    ],
    failover: [
      "Automatic starts it elsewhere when its node is lost. That needs Ceph, NFS, or a replica, which loses the last writes.",
      () => oneOf(Object.keys(FAILOVER), FAILOVER),
    ],
    max_loss: [
      "An automatic failover that would lose more waits for a person. Empty follows the rules, or the replica's interval.",
      () => suggesting(["2m", "5m", "15m", "1h"]),
    ],
  },
  Placement: {
    node_labels: [
      "A change does not move the VM.",
      ({ hosts }) => ({
        split: listOf(hosts.flatMap(({ labels }) => Object.entries(labels).map((pair) => pair.join("=")))),
      }),
    ],
    spread: [
      "VMs with the same value of this label go to different nodes.",
      ({ labels }) => oneOf(["", ...labels], { "": "Nothing" }),
    ],
    pool: [
      "New data disks go there too. A change moves the root disk.",
      ({ nodes }) => oneOf(["default", ...nodes.flatMap(({ pools }) => pools.map(({ name }) => name))]),
    ],
  },
  "System and CPU": {
    os: ["Windows gets Hyper-V's interfaces and a clock in local time."],
    firmware: ["An installed system may not boot with the other one."],
    secure_boot: ["Needs UEFI. Starts only systems that are signed with Microsoft's keys."],
    tpm: ["Version 2.0. Its contents are kept while it is off."],
    time_zone: ["Of the guest's hardware clock. Linux expects UTC.", zonePicker],
    cpu_model: [
      "A baseline lets it move between unequal nodes; host shows all features of its node.",
      () => suggesting(["x86-64-v2", "x86-64-v3", "x86-64-v4", "host"]),
    ],
    cpu_features: [
      "Added to a baseline, if its node has them.",
      ({ nodes }) => ({
        split: listOf(nodes.flatMap(({ cpu_features = "" }) => cpu_features.split(",")).filter(Boolean)),
      }),
    ],
    nested: ["Lets the guest run VMs itself. It then sees its node's CPU."],
    machine: [
      "With a fixed type, it can move live between nodes with different versions of QEMU.",
      ({ hosts }) => suggesting([...hosts.map(({ machine = "" }) => machine), "newest"]),
    ],
    generation_id: ["Lets the guest notice a restore or a copy."],
  },
  "Devices and network": {
    devices: [
      "Name them on their node's page first.",
      ({ nodes }) => ({ split: listOf(nodes.flatMap(({ devices = [] }) => devices.map(({ name }) => name))) }),
    ],
    backup_without: [
      "Backups never have the host's disks and directories. Name those whose data you save in another way.",
      ({ nodes }) => ({ split: listOf(nodes.flatMap(({ devices = [] }) => devices.map(({ name }) => name))) }),
    ],
    disk_bus: ["virtio is the fastest. The others are for systems without its driver."],
    card_model: ["virtio is the fastest. The others are for systems without its driver."],
    multiqueue: ["For its virtio cards and disks."],
    virtio_mem: ["Without it, a guest that can grow may hold more of the host's memory than its size."],
    any_mac: ["For CARP, macvlan and VMs inside it."],
    further_addresses: [
      "In the cluster's network. VMs can share one, as keepalived does.",
      () => ({ split: several("Add an address") }),
    ],
    video_memory: ["A 4K screen needs 32M.", () => oneOf(["", "32M", "64M", "128M", "256M"], { "": "16M" })],
    cluster_card: ["Without it, no forward reaches the VM, and its name does not resolve."],
    vlans: [
      "For its cards on bridges. The guest sees the tags of tagged VLANs.",
      ({ bridges }) => ({ split: vlansOn(bridges) }),
    ],
    macs: ["For its cards on bridges.", ({ bridges }) => ({ split: macsOn(bridges) })],
  },
  Limits: {
    disk_rate: ["For all its disks together. Empty means no limit.", rate],
    disk_iops: ["Each second, for all its disks together. Empty means no limit.", () => ({ kind: "number" })],
    net_rate: ["For each card, in each direction. Empty means no limit.", rate],
  },
};

/** The text of a field for a value of the API. @param {unknown} value */
export const settingText = (value) => (value === true ? "yes" : String(value || ""));

/** @param {Api.VmSetting} setting @param {string} value @returns {Field} */
export function plainField({ name, choices: all, default: usual }, value) {
  const kind = typeof usual === "boolean" ? "check" : all.length ? "select" : "text";
  const options = all.length ? all.map((choice) => ({ value: choice, label: choiceText(choice) })) : undefined;
  return { name, label: labelOf(name), kind, options, value };
}

/**
 * A field that has nothing to show is left out, such as the VLANs of a VM without a card on a bridge.
 * @param {readonly Api.VmSetting[]} settings @param {(setting: Api.VmSetting) => string} textOf @param {Offer} offer
 * @returns {Field[]}
 */
export function settingFields(settings, textOf, offer) {
  const rows = Object.entries(GROUPS).flatMap(([group, all]) =>
    Object.entries(all).map(([name, row]) => ({ group, name, row })),
  );
  return rows.flatMap(({ group, name, row: [hint, control] }) => {
    const setting = settings.find((one) => one.name === name);
    if (!setting || (group === FOR_APPS && !offer.isApp)) return [];
    const value = textOf(setting);
    const field = { ...plainField(setting, value), group, hint, ...control?.(offer) };
    if (field.kind === "select" && !field.options?.some((option) => option.value === value))
      field.options?.push({ value, label: value });
    return field.split?.parts(field.split.values(value)).length === 0 ? [] : [field];
  });
}

/** What the API takes for a field's text. An empty text stands for the default. @param {Api.VmSetting} setting @param {string} text */
export function settingValue({ default: usual }, text) {
  if (typeof usual === "boolean") return Boolean(text);
  return typeof usual === "number" ? Number(text) : text || usual;
}
