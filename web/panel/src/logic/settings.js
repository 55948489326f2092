// The plain settings of a VM in words.
import { capitalized, word } from "./format.js";

/** @type {Record<string, string>} */
const NAMES = {
  cpus: "number of CPUs",
  cpu_model: "CPU model",
  cpu_features: "CPU features",
  multiqueue: "a queue for each CPU",
  generation_id: "generation ID",
  virtio_mem: "growth by virtio-mem",
  any_mac: "any MAC address on bridges",
  disk: "root disk",
  machine: "machine type",
  macs: "MAC addresses on bridges",
  memory_max: "maximum memory",
  ssh_keys: "SSH keys",
  user_data: "cloud-config",
  imds: "IMDS",
  advertise: "address",
  restart: "restart policy",
  os: "operating system",
  secure_boot: "Secure Boot",
  tpm: "TPM",
  nested: "nested virtualisation",
  disk_iops: "disk operations",
  net_rate: "network rate",
  vlans: "VLANs on bridges",
  drivers_cd: "CD with drivers",
  update_at: "time of updates",
  update_system: "updates of the system",
  cluster_card: "card in the cluster's network",
};

/** Where the name alone would not do as a label. @type {Record<string, string>} */
const LABELS = {
  node_labels: "Its node must have",
  spread: "Spread by",
  restart: "Restart it",
  autostart: "Start it when its node starts",
  protected: "Protect it from deletion",
  pool: "Pool of the root disk",
  max_loss: "Lose at most",
  backup_without: "Back up without",
  outside: "It may reach",
  also_reaches: "It also reaches VMs with",
  update_at: "Update it at",
  update_system: "Updates include the system",
};

/** @type {Record<string, string>} */
const VALUES = { on_failure: "After a crash", always: "Whenever it stops", bios: "BIOS", uefi: "UEFI" };

/** What a VM may reach, by the value of `outside`. */
export const OUTSIDE = { all: "Everything", internet: "Only the internet", none: "Nothing" };

/** A field of the API within a sentence. @param {string} field */
export const settingName = (field) => NAMES[field] ?? field.replaceAll("_", " ");

/** @param {string} name */
export const labelOf = (name) => LABELS[name] ?? capitalized(settingName(name));

/** @param {string} value */
export const choiceText = (value) =>
  VALUES[value] ?? (/^(never|manual|automatic|windows|other)$/.test(value) ? word(value) : value);

/** @param {Api.VmSetting} setting @param {object} vm */
export const valueIn = (setting, vm) => /** @type {Record<string, unknown>} */ (vm)[setting.name] ?? setting.default;

/** @param {Vm} vm @param {string} name */
export const hasDevice = (vm, name) => vm.devices?.split(",").includes(name) ?? false;

/** @param {Api.VmSetting} setting @param {object} vm @returns {[string, Cell]} */
export function settingFact(setting, vm) {
  const value = valueIn(setting, vm);
  const text = typeof value === "boolean" ? (value ? "Yes" : "No") : choiceText(String(value || ""));
  if (/^(cpu_features|further_addresses)$/.test(setting.name))
    return [labelOf(setting.name), text.replaceAll(",", ", ")];
  return [labelOf(setting.name), text && setting.name === "description" ? { text, class: "written" } : text];
}
