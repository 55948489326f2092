// The plain settings of a VM as fields and facts. The node lists them, so a new one needs nothing here.
import { capitalized, word } from "./format.js";

/** @type {Record<string, string>} */
const NAMES = {
  cpus: "number of CPUs",
  cpu_model: "CPU model",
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
};

/** @type {Record<string, string>} */
const VALUES = { on_failure: "After a crash", always: "Whenever it stops", bios: "BIOS", uefi: "UEFI" };

/** The others are folded away. */
const COMMON = ["description", "autostart", "protected", "restart", "boot_order"];

/** A field of the API within a sentence. @param {string} field */
export const settingName = (field) => NAMES[field] ?? field.replaceAll("_", " ");

/** @param {string} name */
const labelOf = (name) => LABELS[name] ?? capitalized(settingName(name));

/** @param {string} value */
const choiceText = (value) =>
  VALUES[value] ?? (/^(never|manual|automatic|windows|other)$/.test(value) ? word(value) : value);

/** @param {Api.VmSetting} setting @param {object} vm */
export const valueIn = (setting, vm) => /** @type {Record<string, unknown>} */ (vm)[setting.name] ?? setting.default;

/** @param {Vm} vm @param {string} name */
export const hasDevice = (vm, name) => vm.devices?.split(",").includes(name) ?? false;

/** @param {Api.VmSetting} setting @param {unknown} value @returns {Field} */
export function settingField({ name, help, choices, default: usual }, value) {
  const field = { name, label: labelOf(name), hint: help.replaceAll("`", ""), isRare: !COMMON.includes(name) };
  if (typeof usual === "boolean") return { ...field, kind: "check", hint: "", value: value ? "yes" : "" };
  const options = choices.map((choice) => ({ value: choice, label: choiceText(choice) }));
  const plain = typeof usual === "number" ? "number" : "text";
  const kind = options.length ? "select" : name === "description" ? "lines" : plain;
  return { ...field, kind, options, value: String(value) };
}

/** What the API takes for a field's text. An empty text stands for the default. @param {Api.VmSetting} setting @param {string} text */
export function settingValue({ default: usual }, text) {
  if (typeof usual === "boolean") return Boolean(text);
  return typeof usual === "number" ? Number(text) : text || usual;
}

/** @param {Api.VmSetting} setting @param {object} vm @returns {[string, Cell]} */
export function settingFact(setting, vm) {
  const value = valueIn(setting, vm);
  const text = typeof value === "boolean" ? (value ? "Yes" : "No") : choiceText(String(value));
  return [labelOf(setting.name), text && setting.name === "description" ? { text, class: "written" } : text];
}
