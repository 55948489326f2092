// What the user has entered for a new VM, and the request that follows from it.
import { publicKeys } from "../../logic/keys.js";
import { labelsText, parseLabels, words } from "../../logic/labels.js";
import { withPassword } from "../../logic/password.js";
import { settingValue } from "../../logic/setting-fields.js";
import { inGib } from "../../logic/splits.js";

export const SIZES = [
  { id: "usual", title: "Default", text: "What its system needs", disk: 0 },
  { id: "medium", title: "Medium", text: "2 CPUs, 4 GiB, 20 GiB", cpus: 2, memory: "4G", disk: 20 },
  { id: "large", title: "Large", text: "4 CPUs, 8 GiB, 40 GiB", cpus: 4, memory: "8G", disk: 40 },
];

export function emptyDraft() {
  return {
    name: "",
    template: "",
    version: "",
    count: "1",
    size: "usual",
    cpus: "",
    memory: "",
    disk: "",
    keys: "",
    password: "",
    /** The hash of the password; empty while it is computed. */
    hash: "",
    /** The texts of the plain settings that the user has changed. */
    settings: /** @type {Record<string, string>} */ ({}),
    memoryMax: "",
    expires: "",
    network: "",
    datasource: "no_cloud",
    imds: "any",
    node: "",
    nodeLabels: "",
    spread: "",
    address: "",
    forwards: "",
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
 * @param {readonly Api.VmSetting[]} settings @param {Record<string, string>} [usual] what the cluster gives unasked
 * @returns {import("../../logic/recipe.js").VmRequest}
 */
export function requestOf(draft, leastDisk, settings, usual = {}) {
  const preset = SIZES.find(({ id }) => id === draft.size);
  const keys = publicKeys(draft.keys);
  const labels = parseLabels(draft.labels);
  if (!preset && !/^\s*\d*\s*$/.test(draft.cpus)) throw new Error("the number of CPUs must be a whole number");
  const forwards = words(draft.forwards);
  const disks = Object.fromEntries(draft.disks.map(({ name, size }) => [name.trim(), inGib(size)]));
  if (Object.keys(disks).length < draft.disks.length) throw new Error("two disks have the same name");
  // Without a size, the server chooses one that is large enough for the template.
  const presetDisk = preset?.disk && preset.disk * 2 ** 30 >= leastDisk ? `${preset.disk}G` : "";
  const text = withPassword(draft.text, draft.password, draft.hash);
  const changed = settings
    .filter(({ name }) => name in draft.settings)
    .flatMap((setting) => {
      const given = draft.settings[setting.name].trim();
      const value = settingValue(setting, given);
      const isUsual = value === setting.default && given === (usual[setting.name] ?? given);
      return isUsual ? [] : [[setting.name, value]];
    });
  return {
    name: draft.name.trim() || undefined,
    template: draft.template + (draft.version && `@${draft.version.slice(0, 12)}`),
    cpus: preset ? preset.cpus : draft.cpus.trim() ? Number(draft.cpus) : undefined,
    memory: preset ? preset.memory : inGib(draft.memory) || undefined,
    disk: (preset ? presetDisk : inGib(draft.disk)) || undefined,
    node: draft.node || undefined,
    node_labels: labelsText(parseLabels(draft.nodeLabels), ",") || undefined,
    spread: draft.spread.trim() || undefined,
    address: draft.address.trim() || undefined,
    pool: draft.pool || undefined,
    cd: draft.cd || undefined,
    disks: draft.disks.length ? disks : undefined,
    bridges: draft.bridges.length ? [...draft.bridges] : undefined,
    forwards: forwards.length ? forwards : undefined,
    labels: Object.keys(labels).length ? labels : undefined,
    ssh_keys: keys.length ? keys : undefined,
    memory_max: draft.memoryMax.trim() || undefined,
    ...Object.fromEntries(changed),
    expires: draft.expires.trim() || undefined,
    datasource: draft.datasource === "no_cloud" ? undefined : draft.datasource,
    imds: draft.imds === "any" ? undefined : draft.imds,
    network_config: draft.network.trim() ? draft.network : undefined,
    user_data: text.trim() ? text : undefined,
    start: draft.start,
  };
}
