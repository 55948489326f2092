// What the user has entered for a new VM, and the request that follows from it.
import { publicKeys } from "../../logic/keys.js";
import { parseLabels } from "../../logic/labels.js";

export const SIZES = [
  { id: "small", title: "Small", text: "1 CPU, 1 GiB, 10 GiB", cpus: 1, memory: "1G", disk: 10 },
  { id: "medium", title: "Medium", text: "2 CPUs, 4 GiB, 20 GiB", cpus: 2, memory: "4G", disk: 20 },
  { id: "large", title: "Large", text: "4 CPUs, 8 GiB, 40 GiB", cpus: 4, memory: "8G", disk: 40 },
];

export function emptyDraft() {
  return {
    name: "",
    template: "",
    size: "small",
    cpus: "1",
    memory: "1G",
    disk: "",
    keys: "",
    node: "",
    nodeLabels: "",
    spread: "",
    address: "",
    pool: "",
    cd: "",
    disks: /** @type {{name: string, size: string}[]} */ ([]),
    bridges: /** @type {string[]} */ ([]),
    labels: "",
    /** The cloud-config. */
    text: "",
    start: true,
  };
}

/**
 * Throws if the draft has a mistake that the server could not report.
 * @param {ReturnType<typeof emptyDraft>} draft @param {number} leastDisk the template's size in bytes
 * @returns {import("../../logic/recipe.js").VmRequest}
 */
export function requestOf(draft, leastDisk) {
  const preset = SIZES.find(({ id }) => id === draft.size);
  const keys = publicKeys(draft.keys);
  const labels = parseLabels(draft.labels);
  const disks = Object.fromEntries(draft.disks.map(({ name, size }) => [name.trim(), size.trim()]));
  if (Object.keys(disks).length < draft.disks.length) throw new Error("two disks have the same name");
  // Without a size, the server chooses one that is large enough for the template.
  const presetDisk = preset && preset.disk * 2 ** 30 >= leastDisk ? `${preset.disk}G` : "";
  return {
    name: draft.name.trim() || undefined,
    template: draft.template,
    cpus: preset?.cpus ?? Number(draft.cpus),
    memory: preset?.memory ?? draft.memory.trim(),
    disk: (preset ? presetDisk : draft.disk.trim()) || undefined,
    node: draft.node || undefined,
    node_labels: draft.nodeLabels.trim() || undefined,
    spread: draft.spread.trim() || undefined,
    address: draft.address.trim() || undefined,
    pool: draft.pool || undefined,
    cd: draft.cd || undefined,
    disks: draft.disks.length ? disks : undefined,
    bridges: draft.bridges.length ? [...draft.bridges] : undefined,
    labels: Object.keys(labels).length ? labels : undefined,
    ssh_keys: keys.length ? keys : undefined,
    user_data: draft.text.trim() ? draft.text : undefined,
    start: draft.start,
  };
}
